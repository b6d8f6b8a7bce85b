package client

import (
	"context"
	"time"

	"dfs"
	"dfs/internal/activity"
)

// This file decides when the client asks for a turn on a folder.

// wishTime is how long after a change in a folder the client asks for a turn as soon as it needs the folder again.
const wishTime = time.Second

// wishes is the folders in which programs are likely to change names again.
type wishes [4]struct {
	folder dfs.Ino
	at     time.Time
}

// add notes a change in a folder. It replaces the oldest wish.
func (w *wishes) add(folder dfs.Ino) {
	oldest := 0
	for i := range w {
		if w[i].folder == folder {
			oldest = i
			break
		}
		if w[i].at.Before(w[oldest].at) {
			oldest = i
		}
	}
	w[oldest].folder, w[oldest].at = folder, time.Now()
}

func (w *wishes) has(folder dfs.Ino) bool {
	for i := range w {
		if w[i].folder == folder {
			return time.Since(w[i].at) < wishTime
		}
	}
	return false
}

func (w *wishes) end(folder dfs.Ino) {
	for i := range w {
		if w[i].folder == folder {
			w[i].at = time.Time{}
		}
	}
}

// wantsFolder reports whether programs are likely to change names in a folder.
func (a *advisor) wantsFolder(folder dfs.Ino) bool {
	return a.wishes.has(folder) && useFolderTurns.on()
}

// aboutToChange notes a change of names that lacks the lease. A turn pays if more changes follow: in a streak, and when a
// program makes and opens a file.
func (a *advisor) aboutToChange(folder dfs.Ino, opens bool) {
	if opens || a.streak.goesOn() {
		a.wishes.add(folder)
	}
}

// wantsTurn reports whether the client should wait for the exclusive lease on a folder.
//
// A request that waits may hold the folder's lock in the kernel. So the kernel must have no names of the folder: the
// client would need that lock to return the lease to the clients before it in the queue.
//
// +checklocks:fs.leases.mu
func (fs *FS) wantsTurn(folder dfs.Ino) bool {
	l := fs.leases
	if !fs.advice.wantsFolder(folder) || !l.takesTurns.Load() || !l.valid() || l.changing(folder) {
		return false
	}
	n := l.entry(folder)
	return (n == nil || !n.writes() || n.recalled()) && !fs.kernel.hasNames(folder)
}

// awaitTurn gets the exclusive lease on a folder, if the client wants a turn. It reports whether the caller should look
// into the cache again.
func (fs *FS) awaitTurn(ctx context.Context, folder dfs.Ino) bool {
	l := fs.leases
	l.mu.Lock()
	if n := l.entry(folder); n != nil && n.recalled() {
		fs.advice.Used(folder)
	}
	if !fs.wantsTurn(folder) {
		l.mu.Unlock()
		return false
	}
	defer fs.life.activity.Wait(ctx, activity.Leader).End()
	ctx, cancel := context.WithTimeout(ctx, prefetchWait)
	defer cancel()
	// The last turn must be over, and one request serves all programs.
	for n := l.entry(folder); (n != nil && n.recalled() || l.acquiring[folder] > 0) && l.waitLocked(ctx) == nil; {
		n = l.entry(folder)
	}
	asks := ctx.Err() == nil && fs.wantsTurn(folder)
	if asks {
		l.acquiring[folder]++
	}
	l.mu.Unlock()
	if asks {
		defer l.endAcquiring(folder)
		_, _, _ = fs.askAttr(ctx, folder, true) // the caller's own request meets the same error
	}
	return true
}

// inTurn tries to change names of a folder in memory. If that fails, it may wait for a turn and try again.
func (fs *FS) inTurn(ctx context.Context, cred dfs.Cred, folder dfs.Ino, opens bool, try func() bool) bool {
	return keepPace(ctx, fs, folder) && (try() || fs.awaitTurnToChange(ctx, cred, folder, opens) && try())
}

// keepPace waits for room in the change queue and for inode numbers, in a folder with turns. Else the leader would make the next change.
// The end of the turn could then cost the client one cached name, and without all names it can make no new one in memory.
// It reports false if the leader takes too long.
func keepPace(ctx context.Context, fs *FS, folder dfs.Ino) bool {
	s := fs.link.current.Load()
	inos := s.awaitedInos()
	if inos == nil && !fs.changes.crowded() {
		return true
	}
	l := fs.leases
	l.mu.Lock()
	turns := fs.advice.hasTurns(folder)
	l.mu.Unlock()
	if !turns {
		return true
	}
	defer fs.holdTurn(folder)()
	defer fs.life.activity.Wait(ctx, activity.Leader).End()
	ctx, cancel := context.WithTimeout(ctx, prefetchWait)
	defer cancel()
	return (inos == nil || fs.link.awaitInos(ctx, s, inos) == nil) && fs.changes.awaitRoom(ctx) == nil
}

// awaitTurnToChange is awaitTurn before a change of names. Without a turn, the leader makes the change.
func (fs *FS) awaitTurnToChange(ctx context.Context, cred dfs.Cred, folder dfs.Ino, opens bool) bool {
	fs.polling.End(folder)
	if !fs.mayChangeHere(cred) || folder.IsHidden() {
		return false
	}
	l := fs.leases
	l.mu.Lock()
	fs.advice.aboutToChange(folder, opens)
	l.mu.Unlock()
	return fs.awaitTurn(ctx, folder)
}
