package main

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"dfs"
	"dfs/internal/cli"
	"dfs/internal/text"
)

// versionsView is the schema of `dfs log -o json`.
type versionsView struct {
	Schema   string        `json:"schema"` // dfs.versions/v1
	Versions []fileVersion `json:"versions"`
}

// fileVersion is one state of a path. The newest comes first.
type fileVersion struct {
	Path     string     `json:"path"`                 // where a program reads it
	Exact    []byte     `json:"path_bytes,omitempty"` // when it is not UTF-8
	Snapshot string     `json:"snapshot,omitempty"`   // the newest one that has it; missing: the present
	Modified *time.Time `json:"modified,omitempty"`   // missing: there was nothing at the path
	Size     int64      `json:"size"`

	stat syscall.Stat_t
}

func newLog(g *global) *cobra.Command {
	return &cobra.Command{
		Use:   "log PATH",
		Short: "List the versions of a file that snapshots have",
		Long: `Lists the versions of a file on a mount, the newest first. The file need not exist today.
Any user can run this for a folder that the user may read.`,
		Example: "  dfs log /mnt/dfs/site/index.html",
		Args:    cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			list, err := g.versions(cmd.Context(), args[0])
			if err != nil {
				return err
			}
			t := table{columns: []string{"PATH", "MODIFIED", "SIZE"}}
			for _, v := range list {
				row := []string{v.Path, "missing", "-"}
				if v.Modified != nil {
					row[1], row[2] = timeText(*v.Modified), text.Bytes(uint64(v.Size))
				}
				t.rows = append(t.rows, row)
			}
			return g.emit(cmd, versionsView{"dfs.versions/v1", list}, t, nil)
		},
	}
}

// versions reads a path in each snapshot through the mount, so the user's rights hold.
func (g *global) versions(ctx context.Context, path string) ([]fileVersion, error) {
	folder, rest, err := g.deepest(ctx, path)
	if err != nil {
		return nil, err
	}
	snapshots, err := g.snapshotsByMount(ctx, folder)
	if err != nil {
		return nil, err
	}
	now, err := versionAt(filepath.Join(folder, rest), "")
	list := []fileVersion{now}
	for _, s := range slices.Backward(snapshots) {
		if err = errors.Join(err, ctx.Err()); err != nil {
			return nil, err
		}
		var v fileVersion
		v, err = versionAt(pathIn(s.Name, folder, rest, g.mount.Point), s.Name)
		last := &list[len(list)-1].stat
		if dfs.Ino(v.stat.Ino).Real() != dfs.Ino(last.Ino).Real() || v.stat.Mtim != last.Mtim || v.stat.Size != last.Size {
			list = append(list, v)
		}
	}
	if list[len(list)-1].Modified == nil {
		list = list[:len(list)-1] // the file did not exist yet
	}
	if len(list) == 0 && err == nil {
		err = fmt.Errorf("%s: %w, and no snapshot has it: see 'dfs trash list'", path, dfs.ENOENT)
	}
	return list, err
}

// pathIn returns the path in a snapshot, through the deepest folder that the snapshot has.
func pathIn(snapshot, folder, rest, mountpoint string) string {
	for {
		old := filepath.Join(snapshotsIn(folder), snapshot)
		if _, err := os.Lstat(old); err == nil || folder == mountpoint || folder == "/" {
			return filepath.Join(old, rest)
		}
		folder, rest = filepath.Dir(folder), filepath.Join(filepath.Base(folder), rest)
	}
}

func versionAt(path, snapshot string) (fileVersion, error) {
	v := fileVersion{Path: path, Exact: cli.Bytes(path), Snapshot: snapshot}
	switch err := syscall.Lstat(path, &v.stat); {
	case err == nil:
		v.Modified, v.Size = new(time.Unix(v.stat.Mtim.Unix()).UTC()), v.stat.Size
	case errors.Is(err, syscall.EINTR):
		return versionAt(path, snapshot)
	case !errors.Is(err, fs.ErrNotExist) && !errors.Is(err, fs.ErrPermission) && !errors.Is(err, syscall.ENOTDIR) && !errors.Is(err, syscall.ESTALE):
		return v, &fs.PathError{Op: "stat", Path: path, Err: err}
	}
	return v, nil
}
