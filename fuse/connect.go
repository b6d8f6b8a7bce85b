package fuse

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strings"

	"golang.org/x/sys/unix"

	"dfs/fuse/internal/device"
)

// Connect mounts without serving: as root by mount(2), else by fusermount3. The file is the
// connection to the kernel. The mount stays as long as a process has it open.
func Connect(cfg Config) (*os.File, error) {
	cfg.inherit()
	f, err := connectSelf(cfg)
	if errors.Is(err, unix.EPERM) {
		f, err = connectHelper(cfg)
	}
	return f, explain(cfg.Mountpoint, err)
}

var mountFlags = map[string]struct {
	set  uintptr
	flag uintptr
}{
	"nodev": {unix.MS_NODEV, unix.MS_NODEV}, "dev": {0, unix.MS_NODEV},
	"nosuid": {unix.MS_NOSUID, unix.MS_NOSUID}, "suid": {0, unix.MS_NOSUID},
	"noexec": {unix.MS_NOEXEC, unix.MS_NOEXEC}, "exec": {0, unix.MS_NOEXEC},
	"nosymfollow": {unix.MS_NOSYMFOLLOW, unix.MS_NOSYMFOLLOW}, "symfollow": {0, unix.MS_NOSYMFOLLOW},
	"sync": {unix.MS_SYNCHRONOUS, unix.MS_SYNCHRONOUS}, "async": {0, unix.MS_SYNCHRONOUS},
	"dirsync": {unix.MS_DIRSYNC, unix.MS_DIRSYNC},
}

func (cfg *Config) source() string {
	if cfg.Source == "" {
		return "dfs"
	}
	return cfg.Source
}

// flags returns those of mount(2). rest has the options without a flag, for the kernel to read.
func (cfg *Config) flags() (flags uintptr, rest string) {
	flags = unix.MS_NOSUID | unix.MS_NODEV
	for _, o := range cfg.Options {
		m, ok := mountFlags[o]
		if !ok {
			rest += "," + o
		}
		flags = flags&^m.flag | m.set
	}
	if cfg.ReadOnly {
		flags |= unix.MS_RDONLY
	}
	return flags, rest
}

func connectSelf(cfg Config) (*os.File, error) {
	if os.Geteuid() != 0 {
		return nil, unix.EPERM
	}
	f, err := os.OpenFile("/dev/fuse", os.O_RDWR, 0)
	if err != nil {
		return nil, err
	}
	flags, rest := cfg.flags()
	data := fmt.Sprintf("fd=%d,rootmode=40000,user_id=%d,group_id=%d,max_read=%d,default_permissions", f.Fd(), os.Geteuid(), os.Getegid(), device.WriteBytes)
	if cfg.AllowOther {
		data += ",allow_other"
	}
	data += rest
	if err := unix.Mount(cfg.source(), cfg.Mountpoint, "fuse.dfs", flags, data); err != nil {
		f.Close()
		return nil, err
	}
	return f, nil
}

func connectHelper(cfg Config) (*os.File, error) {
	bin, err := exec.LookPath("fusermount3")
	if err != nil {
		return nil, err
	}
	pair, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return nil, err
	}
	theirs := os.NewFile(uintptr(pair[1]), "fusermount3")
	defer theirs.Close()
	defer unix.Close(pair[0])
	escape := strings.NewReplacer(`\`, `\\`, ",", `\,`)
	opts := append([]string{"default_permissions", "subtype=dfs", "fsname=" + escape.Replace(cfg.source()), fmt.Sprintf("max_read=%d", device.WriteBytes)}, cfg.Options...)
	if cfg.AllowOther {
		opts = append(opts, "allow_other")
	}
	if cfg.ReadOnly {
		opts = append(opts, "ro")
	}
	cmd := exec.Command(bin, "-o", strings.Join(opts, ","), "--", cfg.Mountpoint)
	cmd.Env = append(os.Environ(), "_FUSE_COMMFD=3")
	cmd.ExtraFiles = []*os.File{theirs}
	if out, err := cmd.CombinedOutput(); err != nil {
		return nil, fmt.Errorf("%w: %s", err, strings.TrimSpace(string(out)))
	}
	fd, err := receiveFD(pair[0])
	if err != nil {
		return nil, fmt.Errorf("fusermount3 gave no connection: %w", err)
	}
	return os.NewFile(uintptr(fd), "/dev/fuse"), nil
}

// receiveFD reads one message with a descriptor from a socket of this machine.
func receiveFD(socket int) (int, error) {
	var buf [1]byte
	oob := make([]byte, unix.CmsgSpace(4))
	_, n, _, _, err := unix.Recvmsg(socket, buf[:], oob, unix.MSG_CMSG_CLOEXEC)
	if err != nil {
		return -1, err
	}
	return DescriptorOf(oob[:n])
}

// DescriptorOf returns the descriptor that came with a message.
func DescriptorOf(oob []byte) (int, error) {
	msgs, err := unix.ParseSocketControlMessage(oob)
	if err != nil {
		return -1, err
	}
	if len(msgs) != 1 {
		return -1, errors.New("the message has no descriptor")
	}
	fds, err := unix.ParseUnixRights(&msgs[0])
	if err != nil {
		return -1, err
	}
	if len(fds) != 1 {
		return -1, fmt.Errorf("the message has %d descriptors", len(fds))
	}
	return fds[0], nil
}
