package cluster

import (
	"context"
	"path/filepath"

	"dfs/auth"
)

type chunkServer struct {
	daemon
	dirs []string
}

func (c *chunkServer) run(ctx context.Context, more []string) error {
	if err := c.check(c.dirs...); err != nil {
		return err
	}
	args := []string{"--name", c.node}
	for _, dir := range c.dirs {
		args = append(args, "--dir", dir)
		c.keyFiles = append(c.keyFiles, filepath.Join(dir, "certificate.pem"))
	}
	joined, _ := clustersOf(c.dirs) // the server reports a broken disk
	var token *auth.Token
	err := c.until(ctx, "a token", func(ctx context.Context) (err error) {
		ctx, cancel := context.WithTimeout(ctx, kubernetesTimeout)
		defer cancel()
		if token, err = c.token(ctx, "chunk"); len(joined) > 0 { // it needs one only after a change of the authority
			return nil
		}
		return err
	})
	if err != nil {
		return err
	}
	return c.start(ctx, append(args, more...), "DFS_MASTERS="+c.join(token), func(context.Context) {})
}
