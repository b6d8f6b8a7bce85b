package main

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strings"

	"golang.org/x/sys/unix"

	"dfs"
	"dfs/internal/cli"
)

// umountHelper does what umount(8) leaves to a helper: FOLDER [-flnrv] [-N NAMESPACE] [-t TYPE]. It has the mount write
// everything back, then lets umount(8) go on. That works where the mount cannot hold an unmount back by itself, as on arm64.
func umountHelper(args []string) error {
	folder, rest, waits, err := umountArgs(args)
	if err != nil {
		return err
	}
	if waits {
		// The mount bounds the wait. A dead mount, an older one and another user's refuse at once, with other errors.
		if _, err := unix.Getxattr(folder, dfs.XattrWriteBack, nil); errors.Is(err, unix.EIO) {
			fmt.Fprintf(os.Stderr, "umount: %q: some bytes are not on the servers yet: keep this machine on until dfs-mount has ended, and read its log\n", folder)
		}
	}
	umount, err := exec.LookPath("umount")
	if err != nil {
		umount = "/bin/umount" // umount(8) may give its helper no PATH
	}
	line := append(append([]string{"umount", "--internal-only", "--no-canonicalize"}, rest...), "--", folder)
	return fmt.Errorf("run %s: %w", umount, unix.Exec(umount, line, os.Environ()))
}

// umountArgs returns the folder, and the flags for umount(8). waits is false if the admin wants no wait, or means a
// folder that this process cannot see.
func umountArgs(args []string) (folder string, flags []string, waits bool, err error) {
	waits = true
	for i := 0; i < len(args); i++ {
		switch arg := args[i]; {
		case arg == "-t" || arg == "-N":
			if i++; i == len(args) {
				return "", nil, false, cli.Usagef("%s: wants a value", arg)
			}
			if arg == "-N" {
				flags, waits = append(flags, arg, args[i]), false
			}
		case strings.HasPrefix(arg, "-") && strings.Trim(arg[1:], "flnrv") == "":
			flags, waits = append(flags, arg), waits && !strings.ContainsAny(arg, "fl")
		case strings.HasPrefix(arg, "-") || folder != "":
			return "", nil, false, cli.Usagef("%q: want FOLDER [-flnrv] [-N NAMESPACE] [-t TYPE], as umount(8) gives them", arg)
		default:
			folder = arg
		}
	}
	if folder == "" {
		return "", nil, false, cli.Usagef("want the folder to unmount")
	}
	return folder, flags, waits, nil
}
