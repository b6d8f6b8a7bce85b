package mounthost

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"dfs/client"
	"dfs/fuse"
	"dfs/internal/mount/supervisor"
)

// The tests run this program again, as keeper and as host. A starter makes these processes: a child of the test would close
// the test's open files, and wait for a mount that only it can serve.
const roleEnv = "DFS_TEST_ROLE"

// role is what a process is to do.
type role struct {
	Name, Dir string
	Masters   []string
	OldKernel bool
	Memory    int64
}

// order is a call of a host, and answer its result.
type (
	order struct {
		Verb string
		Spec Spec
	}
	answer struct {
		Pid          int
		Err, Trouble string
		Has, Lossy   bool
	}
)

func TestMain(m *testing.M) {
	if fuse.RunReplayer() {
		return
	}
	var r role
	if json.Unmarshal([]byte(os.Getenv(roleEnv)), &r) != nil {
		os.Exit(m.Run())
	}
	if err := r.play(); err != nil {
		fmt.Fprintln(os.Stderr, r.Name+":", err)
		os.Exit(1)
	}
}

func (r role) command() *exec.Cmd {
	text, _ := json.Marshal(r)
	cmd := exec.Command(os.Args[0])
	cmd.Env, cmd.Stderr = append(os.Environ(), roleEnv+"="+string(text)), os.Stderr
	return cmd
}

func (r role) play() error {
	if r.Name == "starter" {
		for in := json.NewDecoder(os.Stdin); in.Decode(&r) == nil; {
			cmd := r.command()
			if r.Name == "keeper" {
				cmd.SysProcAttr = &syscall.SysProcAttr{Unshareflags: syscall.CLONE_NEWNS}
			}
			if err := cmd.Start(); err != nil {
				return err
			}
			go func() { _ = cmd.Wait() }()
		}
		return nil
	}
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()
	test, err := net.Dial("unix", filepath.Join(r.Dir, "test.sock"))
	if err != nil {
		return err
	}
	out := json.NewEncoder(test)
	_ = out.Encode(answer{Pid: os.Getpid()})
	orders := make(chan order)
	go func() {
		for in := json.NewDecoder(test); ; {
			var o order
			if in.Decode(&o) != nil {
				_ = syscall.Kill(os.Getpid(), syscall.SIGKILL) // the test has ended
			}
			orders <- o
		}
	}()
	logger := slog.New(slog.NewTextHandler(os.Stderr, nil)).With("role", r.Name, "pid", os.Getpid())
	socket := filepath.Join(r.Dir, "keeper.sock")
	if r.Name == "keeper" {
		points, _ := filepath.Glob(filepath.Join(r.Dir, "mnt", "*"))
		for _, p := range points {
			_ = syscall.Unmount(p, syscall.MNT_DETACH) // as in a pod, the keeper sees no mount
		}
		return supervisor.Keep(ctx, socket, logger)
	}
	h, err := Start(ctx, Config{
		Keeper: socket, Dir: r.Dir, Logger: logger, Memory: r.Memory, oldKernel: r.OldKernel, fencedFor: time.Second,
		Dial: func(ctx context.Context, spec Spec, cfg client.Config) (*client.FS, error) {
			if _, err := os.Stat(filepath.Join(r.Dir, "stuck-"+spec.ID)); err == nil {
				return nil, errors.New("the test keeps the masters away")
			}
			if _, err := os.Stat(filepath.Join(r.Dir, "fenced-"+spec.ID)); err == nil {
				return nil, client.ErrNotAdmitted
			}
			cfg.Masters = r.Masters
			return client.Dial(ctx, cfg)
		},
	})
	if err != nil {
		return err
	}
	for {
		select {
		case o := <-orders:
			_ = out.Encode(o.carryOut(ctx, h))
		case <-ctx.Done():
			last, cancel := context.WithTimeout(context.Background(), time.Minute)
			defer cancel()
			return h.HandOver(last)
		}
	}
}

func (o order) carryOut(ctx context.Context, h *Host) (a answer) {
	var err error
	switch o.Verb {
	case "serving":
		<-h.Serving()
	case "prepared":
		err = h.Unprepared()
	case "mount":
		err = h.Mount(ctx, o.Spec)
	case "unmount":
		err = h.Unmount(ctx, o.Spec.ID)
	}
	if err != nil {
		a.Err = strings.TrimSpace(err.Error())
	}
	m, has := h.Get(o.Spec.ID)
	a.Has, a.Trouble, a.Lossy = has, m.Trouble, m.Lossy
	return a
}
