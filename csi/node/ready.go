package node

import (
	"context"
	"fmt"
	"strings"
	"time"

	"dfs"
	"dfs/internal/wait"
	"dfs/rpc"
)

const (
	readyAgain   = 500 * time.Millisecond
	readyTimeout = 5 * time.Second
)

// becomeReady tells Kubernetes when this plugin can serve, because Kubernetes then ends the older one. If that one ends
// earlier, this plugin serves as well as it can.
func (s *service) becomeReady(ctx context.Context) {
	said := ""
	for pause := time.Duration(0); wait.For(ctx, pause); pause = readyAgain {
		err := s.reachesMasters(ctx)
		if err == nil {
			err = s.host.Unprepared()
		}
		if err == nil {
			err = s.cfg.Ready()
		}
		if err == nil {
			return
		}
		if why := err.Error(); why != said && ctx.Err() == nil {
			said = why
			s.logger.Warn("the plugin is not ready", "why", said)
		}
	}
}

// reachesMasters returns nil if the node has a certificate, and a master of that cluster answers.
func (s *service) reachesMasters(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, readyTimeout)
	defer cancel()
	if err := s.keys.await(ctx); err != nil {
		return err
	}
	addrs := s.masters.all()
	answers := make(chan dfs.ClusterID, len(addrs))
	for _, addr := range addrs {
		go func() { answers <- rpc.ClusterAt(ctx, nil, addr) }() // the loop below waits for it
	}
	err := fmt.Errorf("no master of this node's cluster answers at %s", strings.Join(addrs, ","))
	for range addrs {
		if id := <-answers; id != 0 && s.keys.ring.Of(id) != nil {
			err = nil
			cancel()
		}
	}
	return err
}
