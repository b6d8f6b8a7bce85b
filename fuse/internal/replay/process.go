package replay

import (
	"context"
	"encoding/gob"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"dfs/fuse/internal/caller"
	"dfs/internal/wait"
)

// The calls need a process of their own. No signal ends a thread that waits for a reply of the mount, so if that thread were
// the mount's, a crash would leave a process that can neither end nor answer.

// process is a running child.
type process struct {
	cmd     *exec.Cmd
	socket  *os.File
	orders  *gob.Encoder
	answers *gob.Decoder
}

const (
	orderMax = 2 * time.Minute // then the child counts as stuck. Its lookups may wait for the leader
	endMax   = time.Second     // for a killed child to end. It may wait for a folder's lock
)

// check reports why this process cannot replay.
func check() error {
	const needed = 1<<unix.CAP_DAC_OVERRIDE | 1<<unix.CAP_DAC_READ_SEARCH | 1<<unix.CAP_FOWNER | 1<<unix.CAP_SYS_ADMIN
	var have [2]unix.CapUserData
	err := unix.Capget(&unix.CapUserHeader{Version: unix.LINUX_CAPABILITY_VERSION_3}, &have[0])
	if err != nil || have[0].Effective&needed != needed || os.Geteuid() != 0 {
		return errors.New("needs root, with the capabilities SYS_ADMIN, DAC_OVERRIDE, DAC_READ_SEARCH and FOWNER: mount as root, or use 'dfs watch'")
	}
	if _, err := caller.ThreadOf(uint32(os.Getpid())); err != nil {
		return fmt.Errorf("needs the /proc of its own pid namespace: %w", err)
	}
	return nil
}

// startChild starts a child, unless there is one. State has room for one, so the last must have ended.
func (r *Replayer) startChild(ctx context.Context) error {
	if r.process != nil && r.child.Load().MayRun() {
		return nil
	}
	if !r.endChild() {
		return fmt.Errorf("the last child, with the thread %d, has not ended", r.child.Load().ID)
	}
	pair, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return fmt.Errorf("no socket for a child: %w", err)
	}
	_ = unix.SetNonblock(pair[0], true) // for deadlines
	ours, theirs := os.NewFile(uintptr(pair[0]), childName), os.NewFile(uintptr(pair[1]), childName)
	cmd := &exec.Cmd{
		Path: caller.OwnProgram, Args: []string{childName}, Env: []string{"GOMAXPROCS=1"}, Dir: "/", Stdin: theirs,
		SysProcAttr: &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL},
	}
	err = cmd.Start()
	if theirs.Close(); err != nil {
		ours.Close()
		return fmt.Errorf("cannot start a child: %w", err)
	}
	go func() { _ = cmd.Wait() }() // ends with the child, which may outlast this mount by one call
	r.process = &process{cmd: cmd, socket: ours, orders: gob.NewEncoder(ours), answers: gob.NewDecoder(ours)}
	var thread caller.Thread
	id, err := r.process.exchange(ctx, nil)
	if err == nil {
		thread, err = caller.ThreadOf(id)
	}
	if err != nil {
		r.endChild()
		return fmt.Errorf("the child does not start: %w", err)
	}
	r.cfg.State.SetChild(thread) // before its first order
	r.child.Store(&thread)
	return nil
}

// endChild kills the child, and reports whether it has ended. That may also be the child of an earlier process.
func (r *Replayer) endChild() bool {
	if p := r.process; p != nil {
		_ = p.cmd.Process.Kill()
		p.socket.Close()
		r.process, r.folder = nil, 0
	}
	child, end := r.child.Load(), time.Now().Add(endMax)
	if child == nil {
		return true
	}
	for pause := range wait.Backoff(100*time.Microsecond, 20*time.Millisecond) {
		if !child.MayRun() {
			break
		} else if time.Now().After(end) {
			return false
		}
		time.Sleep(pause)
	}
	r.child.Store(nil)
	r.cfg.State.SetChild(caller.Thread{})
	return true
}

// exchange sends an order, unless it is nil, and returns the next answer.
func (p *process) exchange(ctx context.Context, o *order) (answer uint32, err error) {
	_ = p.socket.SetDeadline(time.Now().Add(orderMax))
	defer context.AfterFunc(ctx, func() { _ = p.socket.SetDeadline(time.Now()) })()
	if o != nil {
		err = p.orders.Encode(o)
	}
	if err == nil {
		err = p.answers.Decode(&answer)
	}
	return answer, err
}

// errNoChild says that the child has not answered. It is gone then.
var errNoChild = errors.New("the child that repeats the changes has failed")

// run has the child make the call of a script. The result is nil, the call's unix.Errno, or errNoChild.
func (r *Replayer) run(ctx context.Context, s *script) error {
	defer r.gate.open()
	if r.process == nil {
		return errNoChild
	}
	r.script.Store(s)
	answer, err := r.process.exchange(ctx, &s.order)
	if r.script.Store(nil); err != nil {
		r.endChild()
		return fmt.Errorf("%w: %s", errNoChild, err.Error()) // an errno of the socket must not pass for that of the call
	} else if answer != 0 {
		return unix.Errno(answer)
	}
	return nil
}
