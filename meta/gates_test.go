package meta_test

import (
	"slices"
	"testing"

	"dfs"
	. "dfs/meta"
	"dfs/meta/row"
)

func TestWhoEntersAnOldFolder(t *testing.T) {
	const home, project, public, vault, box, alice, bob = 16, 17, 18, 19, 20, 5, 6
	chmod := func(ino dfs.Ino, mode uint32) Op { return &SetAttr{Ino: ino, Mode: &mode} }
	move := &Rename{Parent: home, Name: "project", NewParent: public, NewName: "project"}
	remove := &Rmdir{Parent: home, Name: "project"}
	hide := []Op{
		&Create{Parent: public, Name: "vault", Ino: vault, Mode: dfs.TypeDir | 0o700}, &Create{Parent: vault, Name: "box", Ino: box, Mode: dfs.TypeDir | 0o755},
		&Rename{Parent: home, Name: "project", NewParent: box, NewName: "project"}, &Rmdir{Parent: box, Name: "project"},
	}
	removeVault := []Op{&Rmdir{Parent: vault, Name: "box"}, &Rmdir{Parent: public, Name: "vault"}}
	removeMoved := &Rmdir{Parent: public, Name: "project"}
	for name, c := range map[string]struct {
		home                 uint32
		since                []Op
		enters, lists, stays bool // bob; the orphan
		guarded              bool
		level                uint32 // that it needs
	}{
		"nothing has changed":        {home: 0o755, enters: true, lists: true},
		"a mount below a closed one": {home: 0o700, enters: true, lists: true},
		"moved out of a closed one":  {home: 0o700, since: []Op{move}, guarded: true},
		"moved between open ones":    {home: 0o755, since: []Op{move}, enters: true, lists: true},
		"moved into a closed one":    {home: 0o755, since: []Op{move, chmod(public, 0o700)}, guarded: true},
		"the one above was opened":   {home: 0o700, since: []Op{chmod(home, 0o711)}, guarded: true},
		"closed":                     {home: 0o755, since: []Op{chmod(project, 0o700)}, guarded: true},
		"closed for listing":         {home: 0o755, since: []Op{chmod(project, 0o711)}, enters: true, guarded: true},
		"another group":              {home: 0o755, since: []Op{&SetAttr{Ino: project, GID: new(uint32(9))}}, enters: true, lists: true},
		"removed":                    {home: 0o755, since: []Op{remove}, enters: true, lists: true},
		"closed, then removed":       {home: 0o755, since: []Op{chmod(project, 0o700), remove}, stays: true, guarded: true},
		"moved, then removed":        {home: 0o755, since: []Op{move, removeMoved}, enters: true, lists: true},
		"hidden, then removed":       {home: 0o755, since: hide, stays: true, guarded: true},
		"removed with what hides it": {home: 0o755, since: slices.Concat(hide, removeVault), stays: true, guarded: true, level: 9},
		"removed, then laid open":    {home: 0o755, since: append(slices.Clone(hide), chmod(vault, 0o755)), enters: true, lists: true},
	} {
		t.Run(name, func(t *testing.T) {
			b := newBench(t)
			if c.level != 0 {
				b.own(&SetLevel{Level: c.level})
			}
			b.do(chmod(dfs.RootIno, 0o777))
			b.cred = dfs.Cred{UID: alice, GID: alice, Groups: []uint32{9}}
			b.do(&Create{Parent: dfs.RootIno, Name: "home", Ino: home, Mode: dfs.TypeDir | c.home})
			b.do(&Create{Parent: home, Name: "project", Ino: project, Mode: dfs.TypeDir | 0o755})
			b.do(&Create{Parent: dfs.RootIno, Name: "public", Ino: public, Mode: dfs.TypeDir | 0o755})
			number := b.own(&PutSnapshot{Name: "s"}).Token
			for _, op := range c.since {
				b.do(op)
			}
			reap := func() (left []dfs.Ino) {
				for _, ino := range []dfs.Ino{vault, box, project} {
					if free, _ := b.view().Reapable(ino); free {
						b.own(&Reap{Inodes: []dfs.Ino{ino}})
					}
				}
				left, _ = b.view().Orphans(0, 10)
				return left
			}
			if left := reap(); (len(left) > 0) != c.stays {
				t.Errorf("orphans that stay: %v", left)
			}
			old := dfs.Ino(project).In(row.SlotOf(number))
			for uid, want := range map[uint32][2]bool{alice: {true, true}, bob: {c.enters, c.lists}} {
				_, enter := b.view().Lookup(dfs.Cred{UID: uid, GID: uid}, old, ".")
				_, list := b.view().ReadDir(dfs.Cred{UID: uid, GID: uid}, old, 0, 1, false)
				if got := [2]bool{enter == nil, list == nil}; got != want {
					t.Errorf("user %d enters: %v; lists: %v; want %v", uid, enter, list, want)
				}
			}
			a, err := b.view().GetAttr(old)
			if err != nil || a.OldMode() != dfs.TypeDir|0o755 || (a.Flags&dfs.FlagGuarded != 0) != c.guarded || !c.lists && a.Mode&0o004 != 0 {
				t.Errorf("mode %o, once %o, flags %x: %v", a.Mode, a.OldMode(), a.Flags, err)
			}
			if c.stays {
				b.own(&RemoveSnapshot{Number: number})
				b.own(&Sweep{})
				if left := reap(); len(left) > 0 {
					t.Errorf("the folders %v outlive the snapshot", left)
				}
			}
			b.check()
		})
	}
}

// Whoever comes through the old parent of a folder has not passed the folders which that parent has left.
func TestOldParentIsNoWayAroundAPrivateFolder(t *testing.T) {
	const team, shared, secret, bob = 16, 17, 18, 6
	keep := &Rename{Parent: shared, Name: "secret", NewParent: team, NewName: "secret"}
	publish := &Rename{Parent: team, Name: "shared", NewParent: dfs.RootIno, NewName: "shared"}
	shut := &SetAttr{Ino: team, Mode: new(uint32(0o700))}
	for name, c := range map[string]struct {
		since  []Op
		enters bool
	}{
		"it stays in a private folder": {since: []Op{keep, shut, publish}},
		"and is removed there":         {since: []Op{keep, shut, publish, &Rmdir{Parent: team, Name: "secret"}}},
		"it stays in an open folder":   {since: []Op{keep, publish}, enters: true},
		"it moves with its parent":     {since: []Op{shut, publish}, enters: true},
	} {
		t.Run(name, func(t *testing.T) {
			b := newBench(t)
			b.do(&Create{Parent: dfs.RootIno, Name: "team", Ino: team, Mode: dfs.TypeDir | 0o755})
			b.do(&Create{Parent: team, Name: "shared", Ino: shared, Mode: dfs.TypeDir | 0o755})
			b.do(&Create{Parent: shared, Name: "secret", Ino: secret, Mode: dfs.TypeDir | 0o755})
			slot := row.SlotOf(b.own(&PutSnapshot{Name: "s"}).Token)
			for _, op := range c.since {
				b.do(op)
			}
			if free, _ := b.view().Reapable(secret); free {
				b.own(&Reap{Inodes: []dfs.Ino{secret}})
			}
			cred := dfs.Cred{UID: bob, GID: bob}
			a, err := b.view().Lookup(cred, dfs.Ino(shared).In(slot), "secret")
			if err != nil {
				t.Fatal(err)
			}
			if _, err = b.view().ReadDir(cred, a.Ino, 0, 1, false); (err == nil) != c.enters || (a.Mode&0o005 != 0) != c.enters {
				t.Errorf("another user sees the mode %o, and a listing says: %v", a.Mode, err)
			}
			b.check()
		})
	}
}
