package main

import (
	"bytes"
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"runtime"
	"runtime/debug"
	"strconv"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"dfs/fuse"

	"golang.org/x/sys/unix"
)

// Two processes serve a mount. The worker answers the kernel. The supervisor keeps a copy of the
// connection to the kernel and of the takeover state. When the worker dies, the supervisor starts
// another one with them, so the mount and its open files stay. The supervisor does little else, so
// that it has no reason to fail. See docs/takeover.md.
const (
	workerEnv = "DFS_MOUNT_WORKER" // a workerState

	fdControl  = 3 // the worker's end of the socket to the supervisor
	fdTakeover = 4
	fdNext     = 5 // the connection, for a worker that takes a mount over; else the pipe of readyFD

	replaceCode = 75 // a worker's exit code: start another, from the program that is now at this path
	remountCode = 76 // a worker's exit code: it cannot take over, so mount again

	soonDead    = time.Second // a worker that dies sooner has done no work
	deathsFree  = 2           // of such workers in a row that are replaced at once
	deathsMax   = 12          // after which the supervisor gives up
	deathsPause = 200 * time.Millisecond
)

// Messages from the worker: one byte.
const (
	sayMounted = 'm' // with the connection
	sayReady   = 'r'
	sayNotify  = 'n' // with a number and a message for the connection; the answer is the same without the message
	sayUstat   = 'u' // with a number and a device to call ustat(2) on; the answer is the same without the device
)

const (
	sayHead   = 1 + 8    // the byte and the number
	notifyMax = 16 << 10 // bytes of a message for the connection

	writersMax = 32 // threads that write such messages at the same time without delay
)

// errReplace says that the worker leaves the mount to another one.
var errReplace = errors.New("another process serves the mount from here on")

// workerState is what a worker cannot find out by itself: to look at the mount point it would have
// to ask the mount, which it serves.
type workerState struct {
	Mountpoint, LogFile, PidFile, DiskCache string
	Device                                  bool // there is a connection to take over
	Notifies                                bool // the supervisor writes messages into the connection
	Ustat                                   bool // the supervisor calls ustat(2)
	Crash                                   int  // descriptor of the file for the worker's crash report; 0: none
	NotifyMax                               int  // bytes of such a message, which may be several notifications; 0: one of 256 bytes
	NamesFD                                 int  // the descriptor of the log of names; 0: there is none
	KeysFD                                  int  // the descriptor of the file with the mount's certificates; 0: there is none
}

// worker is the worker's side of the supervisor.
type worker struct {
	state    workerState
	control  *os.File
	takeover *fuse.TakeoverState
	device   *os.File // nil: not mounted yet
	keys     *os.File // see keysFile; nil: an older supervisor has none

	mu    sync.Mutex
	asked map[uint64]chan struct{} // +checklocks:mu — closed when the message is written
	last  uint64                   // +checklocks:mu — number of a message
}

// asWorker finds out whether this process is a worker; nil when it is not.
func asWorker() (*worker, error) {
	text := os.Getenv(workerEnv)
	if text == "" {
		return nil, nil
	}
	os.Unsetenv(workerEnv)
	w := &worker{control: os.NewFile(fdControl, "supervisor"), asked: map[uint64]chan struct{}{}}
	unix.CloseOnExec(fdControl)
	unix.CloseOnExec(fdTakeover)
	if err := json.Unmarshal([]byte(text), &w.state); err != nil {
		return nil, fmt.Errorf("%s: %w", workerEnv, err)
	}
	if w.state.Crash != 0 {
		f := os.NewFile(uintptr(w.state.Crash), "crash")
		if err := debug.SetCrashOutput(f, debug.CrashOptions{}); err != nil {
			return nil, fmt.Errorf("crash output: %w", err)
		}
		f.Close() // the runtime has a copy
	}
	if w.state.Device {
		unix.CloseOnExec(fdNext)
		w.device = os.NewFile(fdNext, "/dev/fuse")
	}
	if w.state.KeysFD != 0 {
		unix.CloseOnExec(w.state.KeysFD)
		w.keys = os.NewFile(uintptr(w.state.KeysFD), "keys")
	}
	var err error
	if w.takeover, err = fuse.OpenTakeoverState(os.NewFile(fdTakeover, "takeover")); err == nil && w.state.NamesFD != 0 {
		unix.CloseOnExec(w.state.NamesFD)
		err = w.takeover.KeepNames(os.NewFile(uintptr(w.state.NamesFD), "names"))
	}
	return w, err
}

// say sends a message, and f's descriptor when it is not nil.
func (w *worker) say(what byte, f *os.File) error {
	var rights []byte
	if f != nil {
		rights = unix.UnixRights(int(f.Fd()))
	}
	if err := unix.Sendmsg(int(w.control.Fd()), []byte{what}, rights, nil, unix.MSG_NOSIGNAL); err != nil {
		return fmt.Errorf("the supervisor does not answer: %w", err)
	}
	return nil
}

// notify has the supervisor write a message into the connection to the kernel. The writing thread may
// wait until this process has answered a request. It cannot be killed meanwhile, and neither can its
// process, so it must not be a thread of this one.
func (w *worker) notify(ctx context.Context, msg []byte) { w.ask(ctx, sayNotify, msg) }

// ustat has the supervisor call ustat(2), which returns when the worker has answered the kernel.
func (w *worker) ustat(ctx context.Context, device uint32) {
	w.ask(ctx, sayUstat, binary.NativeEndian.AppendUint32(nil, device))
}

// ask sends a message with a number, and waits for the answer.
func (w *worker) ask(ctx context.Context, what byte, msg []byte) {
	done := make(chan struct{})
	w.mu.Lock()
	w.last++
	number := w.last
	w.asked[number] = done
	w.mu.Unlock()
	defer func() {
		w.mu.Lock()
		defer w.mu.Unlock()
		delete(w.asked, number)
	}()
	text := binary.NativeEndian.AppendUint64([]byte{what}, number)
	if err := unix.Sendmsg(int(w.control.Fd()), append(text, msg...), nil, nil, unix.MSG_NOSIGNAL); err != nil {
		return // the supervisor has ended, and the mount will too
	}
	select {
	case <-done:
	case <-ctx.Done():
	}
}

// listen hears the supervisor's answers, and returns when it has ended.
func (w *worker) listen() {
	var b [sayHead]byte
	for {
		n, err := w.control.Read(b[:])
		if n == 0 || err != nil {
			return
		}
		if n < sayHead {
			continue
		}
		number := binary.NativeEndian.Uint64(b[1:])
		w.mu.Lock()
		if done := w.asked[number]; done != nil {
			close(done)
			delete(w.asked, number)
		}
		w.mu.Unlock()
	}
}

// crashMax is how much of a crash report the log shows, in bytes.
const crashMax = 16 << 10

// crashFile makes a file in memory for a worker's crash report.
func crashFile() (*os.File, error) {
	fd, err := unix.MemfdCreate("crash", unix.MFD_CLOEXEC)
	if err != nil {
		return nil, err
	}
	return os.NewFile(uintptr(fd), "crash"), nil
}

// lastWords reads the crash report of a worker; it is empty if the worker was killed.
func lastWords(crash *os.File) string {
	text, err := io.ReadAll(io.NewSectionReader(crash, 0, crashMax))
	if err != nil {
		return ""
	}
	return string(text)
}

// supervisor starts workers, and replaces them.
type supervisor struct {
	opts     *options
	logger   *slog.Logger
	exe      string
	takeover *os.File
	names    *os.File // which the kernel has, for the takeover
	keys     *os.File // see keysFile
	ready    *os.File // for the first worker
	device   *os.File // nil: not mounted yet
	crashed  string   // the crash report of the last worker
	served   bool     // some worker was ready
	serving  bool     // the current worker is ready
	quiet    func()   // closes the terminal
	signals  chan os.Signal
	ending   bool // a signal asked the mount to end

	notifying atomic.Int64 // messages being written into the connection, and calls of ustat(2)
}

// link is the supervisor's end of the socket to a worker.
type link struct {
	socket int
	mu     sync.Mutex
	closed bool // +checklocks:mu
}

func (l *link) close() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.closed = true
	unix.Close(l.socket)
}

// answer reports to the worker that its message was written, if the worker still lives.
func (l *link) answer(head []byte) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if !l.closed {
		_ = unix.Sendmsg(l.socket, head, nil, nil, unix.MSG_NOSIGNAL)
	}
}

// supervise starts a worker, which mounts, and replaces it until the mount is gone.
func supervise(ctx context.Context, opts *options, stderr io.Writer, ready *os.File, quiet func()) error {
	exe, err := os.Executable()
	if err != nil {
		return err
	}
	for _, path := range []*string{&opts.logFile, &opts.pidFile, &opts.diskCache, &opts.mountpoint} {
		if *path == "" {
			continue
		}
		if *path, err = filepath.Abs(*path); err != nil {
			return err
		}
	}
	if opts.mountpoint, err = filepath.EvalSymlinks(opts.mountpoint); err != nil {
		return fmt.Errorf("mountpoint: %w", err)
	}
	// The working folder may be below the mountpoint. A look-up of it would ask the mount.
	if err := os.Chdir("/"); err != nil {
		return err
	}
	logger, closeLog, err := openLog(opts, stderr)
	if err != nil {
		return err
	}
	defer closeLog()
	// Threads that write into the connection may block. Other goroutines must not wait until the
	// runtime notices.
	runtime.GOMAXPROCS(writersMax)
	s := &supervisor{opts: opts, logger: logger, exe: exe, ready: ready, quiet: quiet, signals: make(chan os.Signal, 4)}
	if err := s.remember(); err != nil {
		return err
	}
	defer func() { s.takeover.Close(); s.names.Close() }()
	if s.keys, err = keysFile(); err != nil {
		return err
	}
	defer s.keys.Close()
	signal.Notify(s.signals, syscall.SIGINT, syscall.SIGTERM, syscall.SIGHUP)
	defer signal.Stop(s.signals)
	deaths := 0
	for {
		start := time.Now()
		err := s.run(ctx)
		var exit *exec.ExitError
		switch {
		case err == nil:
			return nil
		case !errors.As(err, &exit) || !s.served && exit.Exited():
			s.detach() // in case it has mounted
			return err // the worker has printed why
		case !s.served || s.ending || s.gone():
			s.detach()
			return err
		}
		if exit.ExitCode() == replaceCode {
			logger.Info("replacing the process that serves the mount", "mountpoint", opts.mountpoint)
			deaths = 0
			continue
		}
		// Kills of a worker that served do not count. A crash counts: the kernel sends the request
		// that caused it again.
		killed := s.serving && exit.Sys().(syscall.WaitStatus).Signal() == syscall.SIGKILL
		if exit.ExitCode() == remountCode {
			if err := s.renew(); err != nil {
				return err
			}
		}
		if deaths++; killed || time.Since(start) > soonDead {
			deaths = 0
		}
		logger.Error("the process that serves the mount has died: starting another one", "mountpoint", opts.mountpoint, "how", exit.String(), "words", s.crashed)
		if deaths >= deathsMax {
			s.detach()
			err := fmt.Errorf("%s is unmounted: the process that serves it died %d times in a row, right after its start (%s)", opts.mountpoint, deaths, exit)
			logger.Error("the supervisor gives up", "err", err)
			return err
		}
		if deaths > deathsFree && !s.pause(time.Duration(deaths-deathsFree)*deathsPause) {
			s.detach()
			return nil
		}
	}
}

// renew unmounts and drops the takeover state, so that the next worker mounts again. Open files
// fail; new opens find the new mount.
func (s *supervisor) renew() error {
	s.logger.Error("the mount cannot be taken over: mounting again; open files on it fail", "mountpoint", s.opts.mountpoint)
	s.detach()
	s.device.Close()
	s.takeover.Close()
	s.names.Close()
	s.device = nil
	return s.remember()
}

// remember makes the takeover state that workers share.
func (s *supervisor) remember() (err error) {
	if s.takeover, err = fuse.NewTakeoverState(); err == nil {
		s.names, err = fuse.NewNamesLog()
	}
	return err
}

// pause waits; false when a signal says that the mount is to end.
func (s *supervisor) pause(d time.Duration) bool {
	timer := time.NewTimer(d)
	defer timer.Stop()
	for {
		select {
		case <-timer.C:
			return true
		case sig := <-s.signals:
			if sig != syscall.SIGHUP {
				return false
			}
		}
	}
}

// gone reports whether the mount was unmounted.
func (s *supervisor) gone() bool {
	fds := []unix.PollFd{{Fd: int32(s.device.Fd())}}
	n, err := unix.Poll(fds, 0)
	return err == nil && n == 1 && fds[0].Revents&unix.POLLERR != 0
}

// detach unmounts, because no worker will serve the mount.
func (s *supervisor) detach() {
	if s.opts.pidFile != "" {
		_ = os.Remove(s.opts.pidFile)
	}
	if s.device == nil || s.gone() {
		return
	}
	detach := fuse.Detach
	if s.notifying.Load() > 0 {
		// These writes wait for answers that no worker will give, and this process could not
		// end before them.
		detach = fuse.Abort
	}
	if err := detach(s.opts.mountpoint); err != nil {
		s.logger.Error("the mount could not be detached: remove it by hand", "err", err, "command", "fusermount3 -uz "+s.opts.mountpoint)
	}
}

// run starts a worker and waits until it has ended.
func (s *supervisor) run(ctx context.Context) error {
	s.serving = false
	pair, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_SEQPACKET|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return err
	}
	theirs, ours := os.NewFile(uintptr(pair[0]), "worker"), &link{socket: pair[1]}
	defer ours.close()
	defer theirs.Close()
	crash, err := crashFile()
	if err != nil {
		return err
	}
	defer crash.Close()
	files := []*os.File{theirs, s.takeover}
	switch {
	case s.device != nil:
		files = append(files, s.device)
	case s.ready != nil:
		files = append(files, s.ready)
	}
	files = append(files, s.names, crash, s.keys)
	state, err := json.Marshal(workerState{
		Mountpoint: s.opts.mountpoint, LogFile: s.opts.logFile, PidFile: s.opts.pidFile, DiskCache: s.opts.diskCache,
		Device: s.device != nil, Notifies: true, Ustat: true, NotifyMax: notifyMax,
		NamesFD: fdControl + len(files) - 3, Crash: fdControl + len(files) - 2, KeysFD: fdControl + len(files) - 1,
	})
	if err != nil {
		return err
	}
	cmd := again(s.exe, s.opts)
	cmd.Env = append(cmd.Env, workerEnv+"="+string(state))
	cmd.Stdin, cmd.Stdout, cmd.Stderr = os.Stdin, os.Stdout, os.Stderr
	cmd.ExtraFiles = files
	if s.device == nil && s.ready != nil {
		cmd.Env = append(cmd.Env, readyFD+"="+strconv.Itoa(fdNext))
	}
	// In a group of its own: Ctrl-C is passed on, once.
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	if err := cmd.Start(); err != nil {
		return err
	}
	theirs.Close()
	if s.ready != nil {
		s.ready.Close()
		s.ready = nil
	}
	heard, done := make(chan struct{}), make(chan error, 1)
	go func() { // ends with the worker, and run waits for it
		defer close(heard)
		s.listen(ours)
	}()
	go func() { done <- cmd.Wait() }() // ends with the worker, and run waits for it
	for {
		select {
		case err := <-done:
			<-heard
			s.crashed = lastWords(crash)
			return err
		case sig := <-s.signals:
			s.ending = s.ending || sig != syscall.SIGHUP
			_ = cmd.Process.Signal(sig)
		case <-ctx.Done():
			s.ending = true
			_ = cmd.Process.Signal(syscall.SIGTERM)
			ctx = context.WithoutCancel(ctx)
		}
	}
}

// callUstat calls ustat(2), which returns at once where there is none. No signal reaches the thread
// meanwhile: Go's runtime sends them to threads that run for long, and one would end the call, and
// with it the hold on unmounts.
//
// The thread gives up its files first. If both processes of the mount are killed, the kernel then
// closes the connection, which ends the call. With the connection open in a thread that waits for
// it, neither would ever end.
func callUstat(device int) {
	done := make(chan struct{})
	go func() { // ends when the worker has answered the kernel, or the connection is ended
		defer close(done)
		runtime.LockOSThread() // for good: the thread ends with this function, and serves nothing else
		var all unix.Sigset_t
		for i := range all.Val {
			all.Val[i] = ^all.Val[i]
		}
		_ = unix.PthreadSigmask(unix.SIG_SETMASK, &all, nil)
		if unix.Unshare(unix.CLONE_FILES) == nil {
			_ = unix.CloseRange(0, math.MaxUint32, 0)
		}
		_ = unix.Ustat(device, &unix.Ustat_t{})
	}()
	<-done
}

// listen reads the messages of a worker until it has ended.
func (s *supervisor) listen(worker *link) {
	buf := make([]byte, sayHead+notifyMax)
	for {
		oob := make([]byte, unix.CmsgSpace(4))
		n, oobn, _, _, err := unix.Recvmsg(worker.socket, buf, oob, unix.MSG_CMSG_CLOEXEC)
		if errors.Is(err, unix.EINTR) {
			continue
		}
		if err != nil || n == 0 {
			return
		}
		switch buf[0] {
		case sayMounted:
			if fd, err := fuse.DescriptorOf(oob[:oobn]); err == nil {
				s.device = os.NewFile(uintptr(fd), "/dev/fuse")
			}
		case sayReady:
			if !s.served {
				s.quiet()
			}
			s.served, s.serving = true, true
		case sayNotify:
			if s.device == nil || n < sayHead {
				continue
			}
			s.notifying.Add(1)
			device, msg := int(s.device.Fd()), bytes.Clone(buf[:n])
			go func() { // ends when the kernel has answers, or the connection is ended
				fuse.WriteNotifications(device, msg[sayHead:])
				s.notifying.Add(-1)
				worker.answer(msg[:sayHead])
			}()
		case sayUstat:
			if n < sayHead+4 {
				continue
			}
			s.notifying.Add(1)
			device, head := int(binary.NativeEndian.Uint32(buf[sayHead:])), bytes.Clone(buf[:sayHead])
			go func() { // ends when the worker has answered the kernel, or the connection is ended
				callUstat(device)
				s.notifying.Add(-1)
				worker.answer(head)
			}()
		}
	}
}
