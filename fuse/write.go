package fuse

import (
	"errors"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"

	"dfs"
	"dfs/client"
	"dfs/fuse/internal/caller"
	"dfs/fuse/internal/device"
	"dfs/internal/receipt"
)

// Write passes bytes to the client, which copies them before it returns: data is the reader's buffer,
// and the next request uses it again.
func (fs *fileSystem) Write(cancel <-chan struct{}, input *gofuse.WriteIn, data []byte) (written uint32, status gofuse.Status) {
	r := fs.begin(opWrite, cancel, &input.InHeader)
	defer r.end(&status)
	h := fs.file(input.Fh)
	if h == nil {
		return 0, gofuse.EBADF
	}
	defer func() {
		if int(written) < len(data) && input.WriteFlags&gofuse.WRITE_CACHE == 0 && input.Flags&unix.O_DIRECT == 0 && !h.direct {
			fs.client.OpenFiles().Refuse(h.Ino(), int64(input.Offset)+int64(written), int64(input.Offset)+int64(len(data)))
		}
	}()
	if input.WriteFlags&gofuse.WRITE_KILL_SUIDGID != 0 {
		if err := fs.killSetgidOnce(r, &input.InHeader, h); err != nil {
			return 0, r.status(err)
		}
	}
	var n int
	var err error
	if input.WriteFlags&gofuse.WRITE_CACHE != 0 {
		n, err = h.WriteMapped(r, data, int64(input.Offset))
	} else if input.Flags&unix.O_APPEND != 0 { // any other write may run twice: the lease stays until its call has ended
		err = r.withReceipt(func(mine *receipt.Receipt) error {
			if input.Flags&unix.O_DIRECT != 0 || h.direct {
				mine.KeepAsPart()
			}
			n, err = fs.writeRest(r, h, *input, data, int(mine.Result()))
			return err
		})
	} else {
		n, err = fs.writePart(r, h, input, data)
	}
	if errors.Is(err, caller.ErrYields) {
		defer fs.readers.Linger()()
		<-fs.base.Done() // the kernel sends the request again to the next process
	}
	if n > 0 {
		r.facts.Written = n
		fs.markDirty(h)
		return uint32(n), gofuse.OK // a short write: the next write reports the error
	}
	return 0, r.status(err)
}

// writeRest writes a request of which an earlier process may have written some bytes. They may not be durable yet.
func (fs *fileSystem) writeRest(r *request, h *fileHandle, input gofuse.WriteIn, data []byte, done int) (n int, err error) {
	if input.Offset += uint64(done); done < len(data) {
		n, err = fs.writePart(r, h, &input, data[done:])
		if err != nil {
			return 0, err
		}
		return done + n, nil
	}
	if r.receipt.Store(nil); input.WriteFlags&gofuse.WRITE_KILL_SUIDGID != 0 {
		err = fs.killSetID(r, &input.InHeader, h)
	}
	if err == nil && (input.Flags|fs.openFlags)&unix.O_DSYNC != 0 {
		err = h.Fsync(r, true)
	}
	if err != nil {
		return 0, err
	}
	return done, nil
}

// writePart writes one request of a system call. The flags are those of the request, because fcntl(2) changes them
// after the open.
func (fs *fileSystem) writePart(r *request, h *fileHandle, input *gofuse.WriteIn, data []byte) (n int, err error) {
	w := client.WriteOptions{
		Append:   input.Flags&unix.O_APPEND != 0,
		Direct:   input.Flags&unix.O_DIRECT != 0 || h.direct,
		KillSuid: input.WriteFlags&gofuse.WRITE_KILL_SUIDGID != 0 || fs.restrict&dfs.SquashRoot != 0,
		GoesOn:   h.calls.GoesOn,
	}
	w.Sync = w.Direct && input.Flags&unix.O_DSYNC != 0 // after other writes the kernel sends FSYNC
	unique, _ := device.UniqueOf(input.Unique)
	p := caller.WritePart{Unique: unique, Thread: input.Pid, Off: int64(input.Offset), Len: int64(len(data)), Unordered: w.Append && w.Direct}
	w.Length = p.CallLength
	write := func(overtaken int64) (int, error) {
		continues, err := h.calls.Arrive(p)
		if err != nil {
			return 0, err
		}
		w.Begins, w.Overtaken = !continues, overtaken
		var n int
		fs.views.Write(h.Ino(), p.Thread, func() uint64 {
			if !w.Direct && fs.mayBeCleared(h.Ino(), input.Offset, data) {
				err = dfs.Errno(unix.EINTR) // most programs write again
				return 0
			}
			if n, err = h.WriteWith(r, data, p.Off, w); n == 0 {
				return 0
			}
			return input.Offset + uint64(n)
		})
		return n, err
	}
	if p.Unordered {
		n, err = h.appends.inOrder(p, h.KnownSize, write)
	} else {
		n, err = write(0)
	}
	if w.Direct && n < len(data) {
		h.rollbacks.Expect(p.Thread)
	}
	return n, err
}
