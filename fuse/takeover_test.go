package fuse

import (
	"encoding/binary"
	"errors"
	"log/slog"
	"os"
	"testing"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"

	"dfs/fuse/internal/device"
)

// kernel is how a version of Linux begins a connection.
type kernel struct {
	name  string
	minor uint32 // of protocol 7
	flags uint64 // all that it offers
	body  int    // bytes of INIT behind its header
}

// Linux 5.17 was the first with more than 32 flags, and bit 30 says that there are more.
const (
	initBodyNow  = 64
	initFlagsExt = 1 << 30
)

// upTo is the flags from the first one to that of a number.
func upTo(last int) uint64 { return 1<<(last+1) - 1 }

var kernels = []kernel{
	{"5.4", 31, upTo(25), initBodyMin},
	{"5.10", 32, upTo(27), initBodyMin},
	{"5.14", 34, upTo(29), initBodyMin},
	{"5.15", 34, upTo(29), initBodyMin},
	{"5.16", 35, upTo(29), initBodyMin},
	{"5.17", 36, upTo(33) | initFlagsExt, initBodyNow},
	{"6.1", 37, upTo(33) | initFlagsExt, initBodyNow},
	{"6.2", 38, upTo(35) | initFlagsExt, initBodyNow},
	{"6.6", 39, upTo(36) | initFlagsExt, initBodyNow},
	{"6.9", 40, upTo(39) | initFlagsExt, initBodyNow},
	{"6.12", 41, upTo(40) | initFlagsExt, initBodyNow},
	{"6.18", 45, upTo(42) | initFlagsExt, initBodyNow},
}

// init is the first message of the connection.
func (k kernel) init() []byte {
	const opInit = 26
	msg := make([]byte, device.InHeaderLen+k.body)
	binary.NativeEndian.PutUint32(msg, uint32(len(msg)))
	binary.NativeEndian.PutUint32(msg[4:], opInit)
	binary.NativeEndian.PutUint64(msg[8:], 2)
	body := msg[device.InHeaderLen:]
	for i, v := range []uint32{7, k.minor, 128 << 10, uint32(k.flags), uint32(k.flags >> 32)} {
		if 4*i < len(body) {
			binary.NativeEndian.PutUint32(body[4*i:], v)
		}
	}
	return msg
}

// connect makes a connection whose other end is played by the test.
func connect(t *testing.T) (device *os.File, kernel int) {
	t.Helper()
	pair, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_SEQPACKET|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		t.Fatal(err)
	}
	device = os.NewFile(uintptr(pair[0]), "/dev/fuse")
	t.Cleanup(func() {
		device.Close()
		unix.Close(pair[1])
	})
	return device, pair[1]
}

func TestEveryKernelsFirstMessageIsAnswered(t *testing.T) {
	for _, k := range kernels {
		t.Run(k.name, func(t *testing.T) {
			memory, err := NewTakeoverState()
			if err != nil {
				t.Fatal(err)
			}
			defer memory.Close()
			l, err := OpenTakeoverState(memory)
			if err != nil {
				t.Fatal(err)
			}
			conn, other := connect(t)
			if _, err := unix.Write(other, k.init()); err != nil {
				t.Fatal(err)
			}
			if _, err := attachTo(testFS(t), conn, l, mountOptions(Config{Logger: slog.New(slog.DiscardHandler)})); err != nil {
				t.Fatalf("the mount is not served: %v", err)
			}
			reply := make([]byte, 4096)
			n, err := unix.Read(other, reply)
			if err != nil {
				t.Fatal(err)
			}
			if status := int32(binary.NativeEndian.Uint32(reply[4:])); status != 0 || n != device.OutHeaderLen+64 {
				t.Fatalf("the answer has status %d and %d bytes", status, n)
			}
			body := reply[device.OutHeaderLen:]
			word := func(i int) uint32 { return binary.NativeEndian.Uint32(body[4*i:]) }
			if major, minor := word(0), word(1); major != 7 || minor > k.minor {
				t.Errorf("it speaks 7.%d and is answered in %d.%d", k.minor, major, minor)
			}
			flags := uint64(word(3)) | uint64(word(8))<<32
			if more := flags &^ k.flags &^ initFlagsExt; more != 0 { // what says that there are more flags is always set
				t.Errorf("it is to do what it cannot: flags %#x", more)
			}
			const needed = gofuse.CAP_ATOMIC_O_TRUNC | gofuse.CAP_DONT_MASK | gofuse.CAP_AUTO_INVAL_DATA | gofuse.CAP_POSIX_ACL |
				gofuse.CAP_MAX_PAGES | gofuse.CAP_NO_OPENDIR_SUPPORT | gofuse.CAP_POSIX_LOCKS | gofuse.CAP_FLOCK_LOCKS
			if missing := needed &^ flags; missing != 0 {
				t.Errorf("it can do what it is not asked for: flags %#x", missing)
			}

			// The process that serves the mount dies, and another one begins with what this one has left.
			fs := testFS(t)
			again, err := attachTo(fs, conn, l, mountOptions(Config{Logger: slog.New(slog.DiscardHandler)}))
			if err != nil {
				t.Fatalf("the next process cannot serve the mount: %v", err)
			}
			fs.kernel.server = again
			if k.minor < resendMinor {
				if err := fs.takeOver(t.Context(), nil, nil, nil); !errors.Is(err, ErrTakeover) {
					t.Errorf("requests without a reply are lost, and the mount goes on: %v", err)
				}
			}
		})
	}
}

func TestMessageThatIsCutShortIsRefused(t *testing.T) {
	memory, err := NewTakeoverState()
	if err != nil {
		t.Fatal(err)
	}
	defer memory.Close()
	l, err := OpenTakeoverState(memory)
	if err != nil {
		t.Fatal(err)
	}
	conn, other := connect(t)
	if _, err := unix.Write(other, kernels[0].init()[:device.InHeaderLen+initBodyMin-1]); err != nil {
		t.Fatal(err)
	}
	if _, err := attachTo(testFS(t), conn, l, mountOptions(Config{Logger: slog.New(slog.DiscardHandler)})); err == nil {
		t.Error("a message without the kernel's flags is taken for one")
	}
}
