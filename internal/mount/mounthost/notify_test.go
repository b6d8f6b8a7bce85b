package mounthost

import (
	"bytes"
	"fmt"
	"os"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"dfs/test/cluster"
)

// A pod has a read-only bind mount of the volume, and another node writes.
func TestPodsGetEventsThroughEachEndOfHostOrKeeper(t *testing.T) {
	for name, old := range map[string]bool{"this kernel": false, "before Linux 6.9": true} {
		t.Run(name, func(t *testing.T) {
			n := startNode(t, cluster.Options{}, role{OldKernel: old})
			other, spec, pod := n.mount("other"), n.spec("volume"), t.TempDir()
			spec.Options = []string{"notify=/"}
			check(t, os.MkdirAll(spec.Mountpoint, 0o755))
			n.host.do("mount", spec)
			check(t, unix.Mount(spec.Mountpoint, pod, "", unix.MS_BIND, ""))
			defer unix.Unmount(pod, unix.MNT_DETACH)
			check(t, unix.Mount("", pod, "", unix.MS_BIND|unix.MS_REMOUNT|unix.MS_RDONLY, ""))
			fd, err := unix.InotifyInit1(unix.IN_NONBLOCK | unix.IN_CLOEXEC)
			check(t, err)
			events := os.NewFile(uintptr(fd), "inotify")
			defer events.Close()
			_, err = unix.InotifyAddWatch(fd, pod, unix.IN_CLOSE_WRITE)
			check(t, err)

			for i, disturb := range n.disturbances() {
				name := fmt.Sprint("file", i)
				for range 20 {
					check(t, os.WriteFile(other+"/kept", nil, 0o644))
					check(t, os.Remove(other+"/kept"))
				}
				check(t, os.WriteFile(other+"/kept", []byte(name), 0o644))
				check(t, holds(pod+"/kept", []byte(name))) // sends the changes on their way
				disturb()
				check(t, os.WriteFile(other+"/"+name, nil, 0o644))
				check(t, events.SetReadDeadline(time.Now().Add(patience)))
				for buf := make([]byte, 4096); !bytes.Contains(buf, []byte(name)); {
					_, err := events.Read(buf)
					check(t, err)
				}
				check(t, holds(other+"/kept", []byte(name)))
			}
			check(t, unix.Unmount(pod, 0))
			n.host.do("unmount", spec)
		})
	}
}
