package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"dfs/internal/cli"
)

// A group is workloads that build on each other, in order, in a folder of their own.
type group struct {
	name  string
	start func(ctx context.Context, b *bench) (any, error) // what the steps share; nil: nothing
	steps []step
	extra bool // it runs only if --only names it, because it takes minutes on most systems
}

// A step is one workload. Its fn does the work and returns how much it did.
type step struct {
	name  string
	unit  string // what is counted, per second; "s" is the time itself, where less is better
	cold  bool   // wants empty caches
	doing action
	check action // runs afterwards, and its time does not count; may be nil
}

// action does some work, and returns how much.
type action = func(ctx context.Context, b *bench, shared any) (float64, error)

// bench is what a step may use.
type bench struct {
	options
	dir     string // of the group, on the system that is measured
	scratch string // on the local disk
}

func (b *bench) path(name string) string { return filepath.Join(b.dir, name) }

func groups() []group { return slices.Concat(oneMountGroups(), trainingGroups(), sharedGroups()) }

func oneMountGroups() []group {
	return slices.Concat(streamGroups(), fileGroups(), treeGroups(), sqliteGroups(), pastGroups())
}

// selection checks --only: names of groups and of workloads.
// Without names it selects those for one mount, or with several mounts the shared ones.
func selection(only []string, several bool) (map[string]bool, error) {
	selected := map[string]bool{}
	for _, g := range groups() {
		shared := slices.ContainsFunc(sharedGroups(), func(o group) bool { return o.name == g.name })
		for _, s := range g.steps {
			if len(only) == 0 && shared == several && !g.extra || slices.Contains(only, g.name) || slices.Contains(only, s.name) {
				if shared && !several {
					return nil, cli.Usagef("%s needs several mounts: name the same folder on each", s.name)
				}
				selected[s.name] = true
			}
		}
	}
	for _, name := range only {
		if !slices.ContainsFunc(groups(), func(g group) bool {
			return g.name == name || slices.ContainsFunc(g.steps, func(s step) bool { return s.name == name })
		}) {
			return nil, cli.Usagef("--only: no workload %q; bench list lists them", name)
		}
	}
	return selected, nil
}

// run runs the selected workloads. The report names a workload that fails, which ends its group but not the
// others.
func run(ctx context.Context, folder string, selected map[string]bool, o options) (*report, error) {
	dir, err := os.MkdirTemp(folder, "bench-")
	if err != nil {
		return nil, err
	}
	defer os.RemoveAll(dir)
	scratch, err := os.MkdirTemp("", "dfs-bench-")
	if err != nil {
		return nil, err
	}
	defer os.RemoveAll(scratch)
	r := newReport(folder, o)
	for _, g := range groups() {
		last := -1
		for i, s := range g.steps {
			if selected[s.name] {
				last = i
			}
		}
		if last < 0 {
			continue
		}
		b := &bench{options: o, dir: filepath.Join(dir, g.name), scratch: scratch}
		if err := b.runGroup(ctx, g, last, selected, r); err != nil {
			return nil, err
		}
	}
	return r, nil
}

// runGroup runs the steps up to the last selected one, and reports the selected ones. The error says that it
// was interrupted.
func (b *bench) runGroup(ctx context.Context, g group, last int, selected map[string]bool, r *report) error {
	err := os.Mkdir(b.dir, 0o755)
	var shared any
	if err == nil && g.start != nil {
		shared, err = g.start(ctx, b)
	}
	for _, s := range g.steps[:last+1] {
		if ctx.Err() != nil {
			return ctx.Err()
		}
		if err != nil {
			r.fail(s, fmt.Errorf("not run: %w", err))
			continue
		}
		fmt.Fprintf(b.progress, "%-20s ", s.name)
		var work float64
		var took time.Duration
		if err = shell(ctx, "--before", b.before); err == nil {
			err = b.quiesce(ctx, s.cold)
		}
		var before, after counts
		if err == nil {
			before, err = readCounts(ctx, b.metrics)
		}
		if err == nil {
			took, err = timed(func() error {
				var err error
				work, err = s.doing(ctx, b, shared)
				return err
			})
		}
		if err == nil {
			after, err = readCounts(ctx, b.metrics)
		}
		if err == nil && s.check != nil {
			_, err = s.check(ctx, b, shared)
		}
		if err != nil {
			fmt.Fprintln(b.progress, "failed:", err)
			r.fail(s, err)
			continue
		}
		value := r.add(s, work, took, after.since(before, work), selected[s.name])
		fmt.Fprintf(b.progress, "%10s %s\n", number(value), unitText(s.unit))
	}
	return os.RemoveAll(b.dir)
}

// shell runs the command of a flag, if there is one.
func shell(ctx context.Context, flag, command string) error {
	if command == "" {
		return nil
	}
	if out, err := exec.CommandContext(ctx, "sh", "-c", command).CombinedOutput(); err != nil {
		return fmt.Errorf("%s: %w: %s", flag, err, strings.TrimSpace(string(out)))
	}
	return nil
}

// quiesce waits until earlier work is written back. With cold it also empties the kernel's caches and, by a new mount,
// those of the file system's client.
func (b *bench) quiesce(ctx context.Context, cold bool) error {
	unix.Sync()
	if !cold {
		return nil
	}
	if err := shell(ctx, "--remount", b.remount); err != nil {
		return err
	}
	if err := os.WriteFile("/proc/sys/vm/drop_caches", []byte("3"), 0o200); err != nil {
		if errors.Is(err, os.ErrPermission) {
			return errors.New("needs root, to empty the kernel's caches")
		}
		return err
	}
	return nil
}
