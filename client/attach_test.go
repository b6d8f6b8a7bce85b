package client

import (
	"context"
	"slices"
	"testing"
	"time"

	"dfs"
	"dfs/proto/metapb"
)

// A hypervisor that pauses a virtual machine stops its clocks, too. By them the client's leases are
// valid afterwards, though the leader has ended the session long ago.
func TestRevokedLeasesAreNotUsed(t *testing.T) {
	const term, ino = 3, dfs.Ino(7)
	now := int64(1e9)
	fs := &FS{cfg: Config{Clock: func() int64 { return now }}, beating: make(chan struct{}, 1), inodes: map[dfs.Ino]*inode{}}
	fs.leases = newLeases(fs)
	l := fs.leases
	none := []*metapb.Lease{{}}
	before := l.requestTime() // requested before the client has attached, and replied to after that
	attach := func() {
		t.Helper()
		l.attach(term, now+int64(5*time.Second), l.requestTime(), nil)
		l.cacheLeases(l.requestTime(), []*metapb.Lease{{Ino: uint64(ino), Serial: term<<termShift + 1}})
		if !l.leased(ino) {
			t.Fatal("the client has no lease")
		}
	}
	attach()
	l.cacheLeases(before, none)
	if !l.leased(ino) {
		t.Error("an answer of before the client has come to the leader ends its leases")
	}

	l.cacheLeases(l.requestTime(), none)
	if l.leased(ino) {
		t.Error("the client answers from memory although the leader has said that it has no leases")
	}
	select {
	case <-fs.beating:
	default:
		t.Error("no heartbeat is sent to find out what has become of the session")
	}
	l.renew(term, now+int64(5*time.Second)) // by a heartbeat whose reply is from before the pause
	if l.leased(ino) || l.attachedTo(term) {
		t.Error("an answer of before the pause makes the leases good again")
	}
	attach()
}

// forgetful is a kernel that reports in which folders it has to look names up again.
type forgetful struct{ folders chan dfs.Ino }

func (k forgetful) Invalidate([]dfs.Ino, bool)                       {}
func (k forgetful) DropPages(context.Context, dfs.Ino, int64, int64) {}
func (k forgetful) ExpireNames(_ context.Context, folder dfs.Ino, _ []string) {
	k.folders <- folder
}

// The kernel counts the time of names by a clock that stood still, too.
func TestKernelForgetsNamesWithTheLeases(t *testing.T) {
	const term, folder, kept = 3, dfs.Ino(7), dfs.Ino(8)
	now := int64(1e9)
	for _, x := range []struct {
		name string
		drop func(fs *FS)
		want []dfs.Ino
	}{
		{"the session has expired", func(fs *FS) { fs.leases.invalidateAll() }, []dfs.Ino{folder, kept}},
		{"the leader keeps one lease, and grants another one later", func(fs *FS) {
			again := []*metapb.Lease{{Ino: uint64(kept), Serial: term<<termShift + 1}}
			fs.leases.attach(term, now+int64(5*time.Second), fs.leases.requestTime(), again)
			fs.leases.cacheLeases(fs.leases.requestTime(), []*metapb.Lease{{Ino: uint64(folder), Serial: term<<termShift + 2}})
			fs.expireUncovered(again)
		}, []dfs.Ino{folder}},
	} {
		t.Run(x.name, func(t *testing.T) {
			fs := &FS{ctx: t.Context(), cfg: Config{Clock: func() int64 { return now }}, beating: make(chan struct{}, 1), inodes: map[dfs.Ino]*inode{}}
			fs.leases = newLeases(fs)
			kernel := forgetful{make(chan dfs.Ino, 10)}
			fs.SetInvalidator(kernel)
			for _, ino := range []dfs.Ino{folder, kept} {
				fs.names.add(now, ino, "name", nameTime, false)
			}
			x.drop(fs)
			fs.wg.Wait()
			close(kernel.folders)
			var got []dfs.Ino
			for ino := range kernel.folders {
				got = append(got, ino)
			}
			slices.Sort(got)
			if !slices.Equal(got, x.want) {
				t.Errorf("the kernel forgets the names in %v, want %v", got, x.want)
			}
		})
	}
}

// A thread that gets no processor takes a name over late, and the kernel counts its time from then.
func TestRecallExpiresNamesThatALateThreadMayHaveTaken(t *testing.T) {
	const folder = dfs.Ino(7)
	for late, want := range map[time.Duration]int{2 * time.Second: 1, time.Minute: 0} {
		now := int64(time.Hour)
		fs := &FS{ctx: t.Context(), cfg: Config{Clock: func() int64 { return now }}}
		fs.leases = newLeases(fs)
		kernel := forgetful{make(chan dfs.Ino, 1)}
		fs.SetInvalidator(kernel)
		fs.names.add(now, folder, "name", nameTimeShared, false)
		now += int64(nameTimeShared + late)
		if fs.expireNames(folder); len(kernel.folders) != want {
			t.Errorf("%v after the name's time: %d expiries, want %d", late, len(kernel.folders), want)
		}
	}
}
