package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/spf13/cobra"

	"dfs"
	"dfs/internal/cli"
	"dfs/proto/adminpb"
)

// This file finds paths that need not exist today.

// rootFlag adds --root to a command with a path.
func rootFlag(cmd *cobra.Command, fromRoot *bool) {
	cmd.Flags().BoolVar(fromRoot, "root", false, "PATH starts at the root of dfs, so no mount is needed")
}

// deepest splits a path on a mount into the deepest folder that exists, and the rest.
func (g *environment) deepest(ctx context.Context, path string) (folder, rest string, err error) {
	folder, err = filepath.Abs(path)
	if err != nil {
		return "", "", err
	}
	for {
		info, err := os.Lstat(folder)
		if (rest != "" || leadsInto(path)) && err == nil { // symlinks on the way count
			info, err = os.Stat(folder)
		}
		if err == nil && info.IsDir() {
			break
		}
		if errors.Is(err, os.ErrPermission) || ctx.Err() != nil {
			return "", "", errors.Join(err, ctx.Err())
		}
		folder, rest = filepath.Dir(folder), filepath.Join(filepath.Base(folder), rest)
	}
	if folder, err = filepath.EvalSymlinks(folder); err != nil {
		return "", "", err
	}
	if _, err := mountAt(folder, path); err != nil {
		return "", "", err
	}
	return folder, rest, nil
}

// place finds the target of a command about old versions.
func (g *environment) place(ctx context.Context, path string, fromRoot bool) (*adminpb.Target, error) {
	if fromRoot {
		return &adminpb.Target{Path: []byte(path)}, nil
	}
	folder, rest, err := g.deepest(ctx, path)
	if err != nil {
		return nil, err
	}
	t, err := g.resolve(ctx, folder, false)
	if err == nil && t.ino.IsHidden() {
		err = cli.Usagef("%s is in a snapshot or in the trash: name the path as it is outside of them", path)
	}
	return &adminpb.Target{Folder: uint64(t.ino), Path: []byte(rest)}, err
}

// realFolder returns the inode of a folder of today, on a mount or from the root of the file system.
func (g *environment) realFolder(ctx context.Context, path string, fromRoot bool) (uint64, error) {
	if real, err := filepath.EvalSymlinks(path); err == nil && !fromRoot {
		path = real
	}
	r, err := g.askWhere(ctx, path, fromRoot, 0, 1)
	if err != nil {
		return 0, err
	}
	if r.Mode&dfs.TypeMask != dfs.TypeDir || dfs.Ino(r.Ino).IsHidden() {
		return 0, cli.Usagef("%s: want a folder outside of snapshots and the trash", path)
	}
	return r.Ino, nil
}

// byMount explains why a command that works through a mount only has failed.
func byMount(path string, err error) error {
	if errors.Is(err, errNotByMount) {
		return fmt.Errorf("%s: dfs-mount or the masters are of an older version: update them", path)
	}
	return err
}

// hiddenIn returns the hidden folder of a folder by its long name. Older mounts know only the short one.
func hiddenIn(folder, long, short string) string {
	if _, err := os.Lstat(filepath.Join(folder, long)); errors.Is(err, os.ErrNotExist) {
		return filepath.Join(folder, short)
	}
	return filepath.Join(folder, long)
}

func snapshotsIn(folder string) string {
	return hiddenIn(folder, dfs.SnapshotsLongName, dfs.SnapshotsName)
}
func trashIn(folder string) string { return hiddenIn(folder, dfs.TrashLongName, dfs.TrashName) }
