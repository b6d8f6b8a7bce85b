package cluster

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"dfs"
	"dfs/client"
	"dfs/internal/disk"
	"dfs/meta/masterdir"
	metaserver "dfs/meta/server"
)

// copyMasters copies the disks of all masters, as a hypervisor does.
func (c *Cluster) copyMasters() (disks []disk.FS) {
	for _, m := range c.masters {
		disks = append(disks, m.fs.(*disk.Mem).Kill())
	}
	return disks
}

// swapMasters exchanges the disks of the stopped masters with others.
func (c *Cluster) swapMasters(disks []disk.FS) {
	for i, m := range c.masters {
		m.fs, disks[i] = disks[i], m.fs
	}
}

func (c *Cluster) opensNoSession(t *testing.T) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 8*time.Second)
	defer cancel()
	if fs, err := client.Dial(ctx, c.clientConfig(8*time.Second)); err == nil {
		t.Errorf("a session has got numbers from old metadata (%v)", fs.Close())
	}
}

func TestMastersOnOldFoldersDestroyNothing(t *testing.T) {
	for name, x := range map[string]struct {
		o    Options
		open bool // the writer's session is in the copy, so only marks tell
	}{
		"at once after a new session": {Options{Masters: 1}, false},
		"open session":                {Options{Masters: 1}, true},
		"three with certificates":     {Options{Security: metaserver.SecurityOffered}, true},
	} {
		t.Run(name, func(t *testing.T) {
			guarded(t, x.o, func(t *testing.T, c *Cluster) {
				if x.o.Security != metaserver.SecurityNone {
					c.certified(1)
				}
				masters, disks := c.daemonNames()[:len(c.masters)], c.copyMasters()
				c.briefly(t, func(u user) {
					if x.open {
						disks = c.copyMasters()
						defer time.Sleep(3 * time.Second)
					}
					u.writeFile("/new", content(1, 5000))
				})
				c.whileOff(masters, func() { c.swapMasters(disks) })
				c.opensNoSession(t)
				for range 3 { // each election makes the log longer
					c.whileOff(masters, func() {})
					c.awaitStatus("METADATA_OLD: master master-.* chunk server chunk-")
				}
				c.whileOff(masters, func() { c.swapMasters(disks) })
				c.briefly(t, func(u user) {
					u.reads("/new", content(1, 5000))
					u.writeFile("/later", content(2, 5000))
				})
				c.awaitStatus("^(OPEN_TO_ALL.*)?$")
			})
		})
	}
}

// The master works on without chunk servers, until its log is longer than the one that they know.
func TestOldFolderIsFoundByServersThatStartLate(t *testing.T) {
	guarded(t, Options{Masters: 1}, func(t *testing.T, c *Cluster) {
		all, disks := c.daemonNames(), c.copyMasters()
		c.briefly(t, func(u user) { u.writeFile("/new", content(1, 5000)) })
		time.Sleep(3 * time.Second)
		c.whileOff(all[1:], func() {
			c.whileOff(all[:1], func() { c.swapMasters(disks) })
			for i := range 10 {
				c.briefly(t, func(u user) { u.mkdir(dfs.RootIno, fmt.Sprint(i)) })
			}
			c.awaitStatus("DELETIONS_STOPPED: .*chunk-1")
			c.whileOff(all[:1], func() {})
			c.reasons()
		})
		c.awaitStatus("METADATA_OLD")
		c.opensNoSession(t)
		c.whileOff(all[:1], func() { c.swapMasters(disks) })
		c.briefly(t, func(u user) { u.reads("/new", content(1, 5000)) })
		c.awaitStatus("^$")
	})
}

func TestRecoveryAcceptsAnOldFolder(t *testing.T) {
	guarded(t, Options{Masters: 1}, func(t *testing.T, c *Cluster) {
		c.briefly(t, func(u user) { u.writeFile("/old", content(1, 5000)) })
		m, disks := c.masters[0], c.copyMasters()
		c.briefly(t, func(u user) { u.writeFile("/lost", content(2, 5000)) })
		time.Sleep(3 * time.Second)
		c.whileOff([]string{m.name}, func() { c.swapMasters(disks) })
		c.awaitStatus("METADATA_OLD: .*dfs master recover")
		c.whileOff([]string{m.name}, func() {
			s, err := masterdir.OpenSurvivor(m.fs, m.dir)
			c.ok(err)
			c.ok(errors.Join(errorOf(s.Recover(time.Hour, "test")), s.Close()))
		})
		c.briefly(t, func(u user) {
			u.reads("/old", content(1, 5000))
			u.writeFile("/later", content(3, 5000))
			time.Sleep(5 * time.Second)
			is(u, "fragments, with those of the lost file", c.fragments(), 9)
		})
		c.WaitHealthy()
	})
}
