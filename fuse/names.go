package fuse

import (
	"context"
	"encoding/binary"
	"errors"
	"os"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"

	"dfs"
	"dfs/client"
	"dfs/fuse/internal/caller"
	"dfs/fuse/internal/view"
)

// The kernel uses a name without a request as long as it was allowed to. Before another client
// changes the folder, this package expires its names one by one: the kernel looks each up again
// before its next use. If the name leads to the same inode, the kernel keeps it, with mounts below
// it and open files. (The connection's epoch would invalidate all names at once, but the kernel
// would then remove the mounts below them.)
//
// The kernel expires a name under the folder's lock. It takes over most replies about names under
// the same lock. The exception is a reply about a name that it already has: see takers.
var _ client.NameInvalidator = (*fileSystem)(nil)

const (
	notifyInvalEntry = 3
	expireOnly       = 1  // FUSE_EXPIRE_ONLY
	expireMinor      = 38 // of protocol 7: Linux 6.2

	directMax = 16 << 10 // most bytes of notifications that one thread writes
)

// ExpireNames implements client.NameInvalidator.
func (fs *fileSystem) ExpireNames(ctx context.Context, folder dfs.Ino, names []string) {
	fs.replies.Wait(ctx, folder)
	defer fs.client.Rates().Unblock()() // a request that waits for a rate limit may hold the folder's lock
	most := fs.notifyMax                // 0: a message is one notification
	if fs.notify == nil {
		most = directMax
	}
	var msg []byte
	for i, name := range names {
		msg = appendExpiry(msg, fs.node(folder), name)
		if i+1 == len(names) || len(msg)+expiryLen(names[i+1]) > most {
			if fs.writeNotifications(ctx, msg); ctx.Err() != nil {
				return
			}
			msg = nil
		}
	}
}

func expiryLen(name string) int { return notifyHeaderLen + 16 + len(name) + 1 }

// appendExpiry appends the notification that expires a name.
func appendExpiry(msg []byte, folder uint64, name string) []byte {
	msg = binary.NativeEndian.AppendUint32(msg, uint32(expiryLen(name)))
	msg = binary.NativeEndian.AppendUint32(msg, notifyInvalEntry)
	msg = binary.NativeEndian.AppendUint64(msg, 0)
	msg = binary.NativeEndian.AppendUint64(msg, folder)
	msg = binary.NativeEndian.AppendUint32(msg, uint32(len(name)))
	msg = binary.NativeEndian.AppendUint32(msg, expireOnly)
	return append(append(msg, name...), 0)
}

// writeNotifications writes notifications into the connection, one after the other. It returns when
// that is done, or when ctx ends. The writing thread may have to wait until this process has
// replied to a request. So another process writes, if there is one. It reports false if there is no
// connection.
func (fs *fileSystem) writeNotifications(ctx context.Context, msg []byte) bool {
	if fs.notify != nil {
		fs.notify(ctx, msg)
		return true
	}
	k := &fs.kernel
	k.mu.Lock()
	device := k.device
	k.mu.Unlock()
	if device == nil {
		return false
	}
	done := make(chan struct{})
	go func() { // ends when the kernel has the replies that it waits for, or with the connection
		defer close(done)
		conn, err := device.SyscallConn() // not device.Write, which would lock out all other writers
		if err == nil {
			err = conn.Control(func(fd uintptr) { WriteNotifications(int(fd), msg) })
		}
		if err != nil && !errors.Is(err, os.ErrClosed) {
			fs.logger.Warn("the kernel has refused an invalidation: programs may see old attributes or names for some seconds", "err", err)
		}
	}()
	select {
	case <-done:
	case <-ctx.Done():
	}
	return true
}

// WriteNotifications writes one or more notifications into a connection. It ignores the error that
// the kernel does not know what a notification is about.
func WriteNotifications(device int, msg []byte) {
	for len(msg) >= notifyHeaderLen {
		n := int(binary.NativeEndian.Uint32(msg))
		if n < notifyHeaderLen || n > len(msg) {
			return
		}
		if isGrowth(msg[:n]) {
			writeGrowth(device, msg[:n])
		} else {
			_, _ = unix.Write(device, msg[:n])
		}
		msg = msg[n:]
	}
}

// keepName sets how long the kernel may use a name without a request. ino is what the name leads
// to, 0 if it is absent. again is the request if the kernel may have the name already, else nil.
func (fs *fileSystem) keepName(out *gofuse.EntryOut, node uint64, name string, ino dfs.Ino, lease uint64, again *gofuse.InHeader) {
	if isStandIn(node) {
		return // no recall would expire the name
	}
	folder := fs.ino(node)
	if folder.InSnapshot() && ino != 0 && fs.restrict&dfs.SquashRoot == 0 { // the kernel would let a squashed root pass
		out.SetEntryTimeout(max(snapshotKeep, out.AttrTimeout()))
		return
	}
	if !fs.kernel.names.Load() || again != nil && !caller.IsVisible(again.Pid) { // the thread is in another pid namespace, so the mount cannot see when it has taken the reply over
		return
	}
	if fs.trust(folder) == view.Changed {
		return // each user must pass the check in Lookup
	}
	if again != nil {
		fs.replies.Add(again.Pid, again.Unique, folder) // before TellName, so that ExpireNames finds it
	}
	t := fs.client.TellName(folder, name, ino, lease)
	if t > 0 && fs.state != nil && fs.state.names != nil && !fs.state.names.Add(fs.client.Clock(), t, folder, name, out.Mode&dfs.TypeMask == dfs.TypeDir) {
		t = 0
	}
	if t > 0 {
		out.SetEntryTimeout(t)
	} else if again != nil {
		fs.replies.Remove(again.Pid)
	}
}

// nameMoved says that the kernel will use another name as it uses this one.
func (fs *fileSystem) nameMoved(folder dfs.Ino, name string, newFolder dfs.Ino, newName string, lease uint64) {
	if valid := fs.client.NameMoved(folder, name, newFolder, newName, lease); valid > 0 && fs.state != nil && fs.state.names != nil {
		fs.state.names.Add(fs.client.Clock(), valid, newFolder, newName, true)
	}
}
