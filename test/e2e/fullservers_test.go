package e2e

import (
	"fmt"
	"testing"
)

func TestProgramsHearOfWhatFullServersLose(t *testing.T) {
	t.Parallel() // it mostly waits
	var disks []string
	c := newCluster(t, options{masters: 1, chunkArgs: smallReserve(), chunkDir: func(i int) string {
		disks = append(disks, smallDisk(t, fmt.Sprint("chunk-", i+1), 64<<20))
		return disks[i]
	}})
	c.do(t, "snapshot", "schedule", "off")
	here, there := c.mount(t, "op-timeout=5s"), c.mount(t)
	command(t, here.dir, "python3", "-c", `
import errno, mmap, os, subprocess, sys, time
from typing import Callable
def refused(call: Callable[..., object], *args: object) -> bool:
    try: call(*args)
    except OSError as e: return e.errno == errno.ENOSPC
    return False
mapped, written = [os.open(name, os.O_RDWR | os.O_CREAT) for name in ("mapped", "written")]
os.ftruncate(mapped, 1 << 20)
memory = mmap.mmap(mapped, 0)
os.fsync(mapped)
for disk in sys.argv[2:]: subprocess.run(["cp", "/dev/zero", disk + "/filler"])
os.write(written, b"x" * 500000)
while not refused(os.pwrite, written, b"x", 0): time.sleep(0.1)
memory[:5] = b"store"
assert refused(memory.flush), "msync"
assert os.stat(sys.argv[1] + "/written").st_size == 0
subprocess.run(["true"])
subprocess.run(["true"], pass_fds=[written])
assert refused(os.close, written), "close after a child's exec and exit"
for disk in sys.argv[2:]: os.remove(disk + "/filler")
`, there.dir, disks[0], disks[1], disks[2])
}
