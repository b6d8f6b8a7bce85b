package e2e

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
)

// Clusters have the shape of the packages: the daemons run as an ordinary user, and mounts join by a token.

var asRoot = flag.Bool("root", false, "run the daemons as root, and mount without tokens")

// daemonUser is the user and the group of the daemons, as with 'scripts/cluster up --installed'.
const daemonUser = 64242

// asDaemonUser returns a command line that runs a daemon as its user, and gives that user the daemon's folders.
// It leaves other command lines as they are.
func asDaemonUser(line []string) ([]string, error) {
	at := slices.IndexFunc(line, func(word string) bool {
		return filepath.Base(word) == "dfs-master" || filepath.Base(word) == "dfs-chunk"
	})
	if at < 0 || *asRoot {
		return line, nil
	}
	err := openAbove(line[at])
	for i, word := range line {
		if word == "--dir" {
			for dir := range strings.SplitSeq(line[i+1], ",") {
				err = errors.Join(err, giveToDaemon(dir))
			}
		}
	}
	id := strconv.Itoa(daemonUser)
	// The kernel forgets Pdeathsig when the user changes.
	return slices.Concat(line[:at], []string{"setpriv", "--reuid", id, "--regid", id, "--clear-groups", "--pdeathsig", "keep"}, line[at:]), err
}

// giveToDaemon gives a folder to the daemons' user, or lets that user make it. It leaves a folder that the user has already
// as it is: a command that root runs there must not leave files of root.
func giveToDaemon(dir string) error {
	if err := errors.Join(os.MkdirAll(filepath.Dir(dir), 0o755), openAbove(dir)); err != nil {
		return err
	}
	info, err := os.Stat(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return errors.Join(os.Chown(filepath.Dir(dir), -1, daemonUser), os.Chmod(filepath.Dir(dir), 0o775))
	}
	if err != nil || info.Sys().(*syscall.Stat_t).Uid == daemonUser {
		return err
	}
	return filepath.WalkDir(dir, func(path string, _ fs.DirEntry, err error) error {
		return errors.Join(err, os.Lchown(path, daemonUser, daemonUser))
	})
}

// openAbove lets all users pass the temporary folders above a path. Those of package testing are closed.
func openAbove(path string) error {
	for dir := filepath.Dir(path); strings.HasPrefix(dir, filepath.Clean(os.TempDir())+"/"); dir = filepath.Dir(dir) {
		info, err := os.Stat(dir)
		if err == nil && info.Mode()&0o011 != 0o011 {
			err = os.Chmod(dir, info.Mode()|0o011)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// makeMountToken gets the token by which the mounts of a healthy cluster join. Root makes it on the host of a master.
func (c *cluster) makeMountToken() error {
	ctx, cancel := context.WithTimeout(context.Background(), healthyTimeout)
	defer cancel()
	line := c.line(c.masters[0].name, []string{"dfs", "--masters", strings.Join(c.addrs, ","), "--timeout", healthyTimeout.String(), "auth", "token", "--role", "mount"})
	var stderr strings.Builder
	cmd := exec.CommandContext(ctx, line[0], line[1:]...)
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		return fmt.Errorf("dfs auth token: %w: %s", err, &stderr)
	}
	c.mountToken = strings.TrimSpace(string(out))
	return nil
}
