package cluster

import (
	"encoding/json"
	"os"
	"path/filepath"
	"slices"

	"dfs/internal/disk"
	"dfs/internal/mountinfo"
)

// The kubelet creates a missing folder, and in a pod each folder is a mount point. So a daemon cannot see by itself that the
// node has not mounted a disk, and would format the empty folder on the system disk.

// mountsFile remembers for each folder how many names lay between the top of its file system and the folder.
// With a disk on /srv/b, the folder /srv/b/chunk has the depth 1. Without that disk it has the depth 3.
func (d *daemon) mountsFile() string { return filepath.Join(d.stateDir, d.kind.component+".json") }

// inspectDisks returns the folders that have lost their disk, and those on the file system of the kubelet.
// identity is the file that each folder in use has.
func (d *daemon) inspectDisks(table []mountinfo.Mount, dirs []string, identity string) (unmounted, system []string) {
	if d.stateDir == "" {
		return nil, nil
	}
	at := func(dir string) (m mountinfo.Mount) {
		if i := slices.IndexFunc(table, func(m mountinfo.Mount) bool { return m.Point == dir }); i >= 0 {
			m = table[i]
		}
		return m
	}
	last, next := map[string]int{}, map[string]int{}
	if text, err := os.ReadFile(d.mountsFile()); err == nil {
		_ = json.Unmarshal(text, &last) // a damaged file is as good as none
	}
	for _, dir := range dirs {
		m, depth := at(dir), 0
		for root := m.Root; len(root) > 1; root = filepath.Dir(root) {
			depth++
		}
		if was, known := last[dir]; known && depth > was {
			if _, err := os.Stat(filepath.Join(dir, identity)); err != nil {
				unmounted, depth = append(unmounted, dir), was
			}
		}
		if next[dir] = depth; m.Device != "" && m.Device == at(filepath.Dir(d.zoneFile)).Device { // that is an emptyDir
			system = append(system, dir)
		}
	}
	text, err := json.Marshal(next)
	if err == nil {
		err = disk.Replace(d.mountsFile(), text, nil)
	}
	if err != nil {
		d.logger.Warn("the mount points of the disks cannot be noted", "err", err)
	}
	if len(unmounted) > 0 {
		d.logger.Error("the node has not mounted a disk: mount it, and delete this pod. To use the folder without a disk of its own, remove this file on the node", "folders", unmounted, "file", d.mountsFile())
	}
	return unmounted, system
}
