package fuse

import (
	"dfs"
)

// inherit adds the restrictions of the client, which its certificate may have. The kernel must know each of them: it
// checks permissions by itself, and lets root do everything.
func (cfg *Config) inherit() {
	if cfg.FS != nil {
		cfg.Restrict |= cfg.FS.Restrictions()
		cfg.ReadOnly = cfg.ReadOnly || cfg.FS.Restrictions()&dfs.ReadOnly != 0
	}
}
