package node

import (
	"context"
	"encoding/json"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"dfs/internal/disk"
	"dfs/internal/wait"
)

const resolveEvery = 15 * time.Second

// addresses keeps what the names of the masters have last stood for, in a file of the node. So a plugin that starts while
// DNS is down still takes the mounts over. An outdated address is harmless, because a master has to show its certificate.
type addresses struct {
	file  string
	names []string // HOST:PORT

	mu   sync.Mutex
	last map[string][]string // +checklocks:mu — by name
}

func openAddresses(stateDir string, names []string) *addresses {
	file, kept, last := filepath.Join(stateDir, "masters.json"), map[string][]string{}, map[string][]string{}
	if text, err := os.ReadFile(file); err == nil && json.Unmarshal(text, &kept) == nil {
		for _, name := range names { // those of other names would hide a mistake in these
			last[name] = kept[name]
		}
	}
	return &addresses{file: file, names: names, last: last}
}

// all returns the names, and their last addresses.
func (a *addresses) all() []string {
	a.mu.Lock()
	defer a.mu.Unlock()
	all := slices.Clone(a.names)
	for _, name := range a.names {
		all = append(all, a.last[name]...)
	}
	return all
}

func (a *addresses) run(ctx context.Context, logger *slog.Logger) {
	for pause := time.Duration(0); wait.For(ctx, pause); pause = resolveEvery {
		for _, name := range a.names {
			host, port, err := net.SplitHostPort(name)
			if err != nil || net.ParseIP(host) != nil {
				continue
			}
			found, err := net.DefaultResolver.LookupHost(ctx, host)
			if err != nil {
				continue
			}
			for i, ip := range found {
				found[i] = net.JoinHostPort(ip, port)
			}
			if err := a.note(name, found); err != nil {
				logger.Warn("the addresses of the masters cannot be kept: the next plugin needs DNS", "err", err)
			}
		}
	}
}

func (a *addresses) note(name string, found []string) error {
	slices.Sort(found)
	a.mu.Lock()
	same := slices.Equal(a.last[name], found)
	a.last[name] = found
	text, err := json.Marshal(a.last)
	a.mu.Unlock()
	if err != nil || same {
		return err
	}
	return disk.Replace(a.file, text, nil)
}
