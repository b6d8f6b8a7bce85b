package e2e

import (
	"bytes"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"

	"dfs/test/calls"
)

var (
	callsSeed = flag.Uint64("calls.seed", 1, "first seed of the random program")
	callsFor  = flag.Duration("calls.for", 0, "run the random program with further seeds for so long; with -full an hour")
)

// ext4 returns an empty folder on ext4. If the temporary folder is on another file system, it makes one in a file.
func ext4(t *testing.T) string {
	t.Helper()
	dir := t.TempDir()
	var st unix.Statfs_t
	if must(t, unix.Statfs(dir, &st)); st.Type == unix.EXT4_SUPER_MAGIC {
		return dir
	}
	image, mnt := filepath.Join(dir, "image"), filepath.Join(dir, "mnt")
	mkdir(t, mnt)
	command(t, dir, tool(t, "mkfs.ext4", "e2fsprogs"), "-q", "-b", "4096", image, "512M")
	command(t, dir, "mount", "-o", "loop", image, mnt)
	t.Cleanup(func() { must(t, umount(mnt, time.Minute)) })
	return mnt
}

// onTwoMounts makes a folder for the test, and returns it on two mounts of the shared cluster.
func onTwoMounts(t *testing.T) (a, b string) {
	t.Helper()
	a = folder(t)
	return a, filepath.Join(shared.get(t).mount(t).dir, filepath.Base(a))
}

func judged(t *testing.T) calls.Folders {
	t.Helper()
	a, b := onTwoMounts(t)
	return calls.Folders{A: a, B: b, Judge: ext4(t), Stuck: logStacks(t, filepath.Dir(a), filepath.Dir(b))}
}

// largeCells is the cells of the table that get large sizes.
func largeCells() calls.Share {
	if *full {
		return calls.Share{Of: 1}
	}
	return calls.Share{Of: 11}
}

func TestAllWaysToWriteAgreeWithExt4(t *testing.T) {
	t.Parallel()
	calls.OneWriter(t, judged(t), largeCells())
}

func TestAllWaysToWriteFromTwoMountsAtOnce(t *testing.T) {
	t.Parallel()
	calls.TwoWriters(t, judged(t), largeCells())
}

func TestCallsChangeTheSameTimesAsOnExt4(t *testing.T) {
	t.Parallel()
	calls.Times(t, judged(t))
}

// A recall drops all pages but those that requests have locked. With large folios, Linux would lock their neighbours too,
// and the recall would wait for them: client.pageBytes then has to be the size of a folio.
func TestKernelCachesSinglePages(t *testing.T) {
	t.Parallel()
	const pages, dropped = 512, 301
	size, path := os.Getpagesize(), filepath.Join(folder(t), "f")
	must(t, writeSynced(path, random(pages*size, 1)))
	f, err := os.Open(path)
	must(t, err)
	defer f.Close()
	mem, err := unix.Mmap(int(f.Fd()), 0, pages*size, unix.PROT_READ, unix.MAP_SHARED)
	must(t, err)
	defer func() { must(t, unix.Munmap(mem)) }()
	must(t, eventually(10*time.Second, "one page to go alone", func() error {
		_, err := f.ReadAt(make([]byte, pages*size), 0)
		must(t, errors.Join(err, unix.Fadvise(int(f.Fd()), int64(dropped*size), int64(size), unix.FADV_DONTNEED)))
		var cached [3]byte
		_, _, errno := unix.Syscall(unix.SYS_MINCORE, uintptr(unsafe.Pointer(&mem[(dropped-1)*size])), uintptr(3*size), uintptr(unsafe.Pointer(&cached)))
		if errno != 0 || cached != [3]byte{1, 0, 1} {
			return fmt.Errorf("cached around it: %v, errno %d", cached, errno)
		}
		return nil
	}))
}

func TestRandomProgramAgreesWithExt4(t *testing.T) {
	t.Parallel()
	const steps = 3000
	f, end := judged(t), time.Now().Add(*callsFor)
	if *full && *callsFor == 0 {
		end = end.Add(time.Hour)
	}
	seed := *callsSeed
	for ; seed == *callsSeed || time.Now().Before(end); seed++ {
		calls.Random(t, f, seed, steps)
	}
	t.Logf("seeds %d to %d, with %d steps each", *callsSeed, seed-1, steps)
}

// The kernel cuts a line that crosses a page. No other mount's line may come between the parts.
func TestAppendedLinesAreWhole(t *testing.T) {
	t.Parallel()
	a, b := onTwoMounts(t)
	for _, kind := range []string{"writev", "io_uring"} {
		t.Run(kind, func(t *testing.T) { calls.Appends(t, calls.Folders{A: a, B: b}, kind, 3000, 100) })
	}
}

// A mount in a container sees none of the programs outside.
func TestAppendedLinesOfUnseenProgramsAreWhole(t *testing.T) {
	t.Parallel()
	c := shared.get(t)
	var dirs [2]string
	for i := range dirs {
		dirs[i] = filepath.Join(c.unseeingMount(t).dir, t.Name())
	}
	mkdir(t, dirs[0])
	f := calls.Folders{A: dirs[0], B: dirs[1], Judge: ext4(t)}
	t.Run("lines", func(t *testing.T) { calls.Appends(t, f, "write", 3000, 100) })
	t.Run("MiBs", func(t *testing.T) { calls.Appends(t, f, "write", 2<<20+5, 4) })
	t.Run("table", func(t *testing.T) { calls.OneWriter(t, f, largeCells()) })
	t.Run("random", func(t *testing.T) { calls.Random(t, f, *callsSeed, 500) })
}

// unseeingMount is a mount whose processes have a pid namespace of their own.
func (c *cluster) unseeingMount(t *testing.T, options ...string) *mount {
	t.Helper()
	name := fmt.Sprintf("mount-%d", c.begun.Add(1))
	dir := filepath.Join(c.dir, name)
	mkdir(t, dir)
	m := &mount{process: c.process(name, "dfs-mount", "-f", strings.Join(c.addrs, ","), dir), dir: dir}
	for _, option := range options {
		m.args = append(m.args, "-o", option)
	}
	m.args = append([]string{tool(t, "unshare", "util-linux"), "--pid", "--kill-child"}, m.args...)
	must(t, m.start())
	t.Cleanup(func() { must(t, m.umount(time.Minute)) })
	return m
}

// appender32 appends 100 lines of 3,000 bytes to its standard output by writev, as a 32-bit program. Their letter is the
// number of its arguments.
const appender32 = `
.globl _start
_start:	mov (%esp), %eax
	add $64, %eax
	mov $line, %edi
	mov $2999, %ecx
	rep stosb
	movb $10, (%edi)
	mov $100, %esi
next:	mov $146, %eax; mov $1, %ebx; mov $parts, %ecx; mov $2, %edx; int $0x80
	mov $162, %eax; mov $pause, %ebx; xor %ecx, %ecx; int $0x80
	dec %esi
	jnz next
	mov $1, %eax; xor %ebx, %ebx; int $0x80
.data
parts:	.long line, 20, line+20, 2980
pause:	.long 0, 2000000
.lcomm line, 3000
`

func TestAppendedLinesOf32BitProgramsAreWhole(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	program := filepath.Join(dir, "append")
	must(t, os.WriteFile(program+".s", []byte(appender32), 0o644))
	build := exec.Command(tool(t, "gcc", "gcc"), "-m32", "-nostdlib", "-static", "-o", program, program+".s")
	if out, err := build.CombinedOutput(); err != nil || exec.Command(program).Run() != nil {
		t.Skipf("this machine lacks support for i386: %v %s", err, out)
	}
	a, b := onTwoMounts(t)
	command(t, dir, "sh", "-c", `./append >>"$1"/log & ./append B >>"$2"/log; wait`, "sh", a, b)
	log, err := os.ReadFile(filepath.Join(a, "log"))
	must(t, err)
	for _, letter := range []string{"A", "B"} {
		if n := strings.Count(string(log), strings.Repeat(letter, 2999)+"\n"); n != 100 {
			t.Errorf("%d of the 100 lines of %s are whole", n, letter)
		}
	}
}

// The kernel sends the parts of such a write at once. The second mount appends to a file that has grown behind its back.
func TestLargeDirectAppendsKeepTheirOrder(t *testing.T) {
	t.Parallel()
	a, b := onTwoMounts(t)
	source, data := filepath.Join(t.TempDir(), "source"), random(4<<20, 1)
	must(t, os.WriteFile(source, data, 0o644))
	command(t, a, "sh", "-ec", `exec 3>>"$1"/f 4>>"$2"/f; for fd in 3 4 3 4 4 3; do dd if="$3" bs=4M oflag=direct >&$fd; done`, "sh", a, b, source)
	sameFile(t, filepath.Join(b, "f"), []byte(strings.Repeat(string(data), 6)))
}

// The kernel then truncates the file to the size that it knew.
func TestFailedDirectWriteKeepsTheBytesOfOtherMounts(t *testing.T) {
	t.Parallel()
	c := newCluster(t, options{masters: 1})
	a, b := filepath.Join(c.mount(t).dir, "limited"), filepath.Join(c.mount(t).dir, "limited")
	mkdir(t, a)
	c.do(t, "quota", "set", a, "1M")
	t.Run("appends under a quota are whole", func(t *testing.T) { calls.Appends(t, calls.Folders{A: a, B: b}, "write", 5000, 90) })
	f, err := os.Create(filepath.Join(a, "f"))
	must(t, err)
	defer f.Close()
	_, err = unix.FcntlInt(f.Fd(), unix.F_SETFL, unix.O_DIRECT)
	must(t, err)
	data := random(1<<20, 2)
	must(t, writeSynced(filepath.Join(b, "f"), data))
	if _, err := f.WriteAt(data, int64(len(data))); !errors.Is(err, unix.EDQUOT) {
		t.Errorf("a write beyond the quota: %v", err)
	}
	sameFile(t, filepath.Join(b, "f"), data)
	must(t, f.Truncate(4))
	must(t, writeSynced(filepath.Join(b, "f"), data))
	if _, _, errno := unix.Syscall6(unix.SYS_PWRITE64, f.Fd(), 4096, 4096, 0, 0, 0); errno != unix.EFAULT {
		t.Errorf("a write from no memory: %v", errno)
	}
	sameFile(t, filepath.Join(b, "f"), data)
	must(t, f.Truncate(5))
	sameFile(t, filepath.Join(b, "f"), data[:5])
}

// An invalidation behind a direct read would make the kernel discard the next attributes, and keep its old size.
func TestSizeIsCurrentAfterADirectRead(t *testing.T) {
	t.Parallel()
	a, b := onTwoMounts(t)
	writer, err := os.Create(filepath.Join(a, "f"))
	must(t, err)
	defer writer.Close()
	reader, err := os.OpenFile(filepath.Join(b, "f"), os.O_RDWR|unix.O_DIRECT, 0)
	must(t, err)
	defer reader.Close()
	for size := int64(1); size <= 40; size++ {
		must(t, writeAt(writer, strings.Repeat("x", int(size))))
		_, err := reader.ReadAt(make([]byte, 1), 0)
		must(t, err)
		if end, err := reader.Seek(0, io.SeekEnd); err != nil || end != size {
			t.Fatalf("the end is at %d, want %d: %v", end, size, err)
		}
	}
}

func TestAppendsAreWholeWhileAMountIsReplaced(t *testing.T) {
	t.Parallel()
	c := shared.get(t)
	a, b := c.mount(t), c.mount(t)
	f := calls.Folders{A: filepath.Join(a.dir, t.Name()), B: filepath.Join(b.dir, t.Name())}
	mkdir(t, f.A)
	replaced := make(chan error, 1)
	go func() {
		var err error
		for i := 0; i < 4 && err == nil; i++ {
			before, _ := os.ReadFile(a.log)
			a.signal(unix.SIGHUP)
			err = eventually(time.Minute, "the next process", func() error {
				if log, _ := os.ReadFile(a.log); !bytes.Contains(log[len(before):], []byte("msg=mounted")) {
					return errors.New("it does not serve")
				}
				return nil
			})
		}
		replaced <- err
	}()
	defer func() { must(t, <-replaced) }()
	for len(replaced) == 0 {
		calls.Appends(t, f, "write", 2<<20+5, 3)
	}
}

// A write may wait in the kernel for a page that a read has locked, while a recall waits for the end of that write.
func TestReadersAndWritersOfOneFileDoNotWaitForEachOther(t *testing.T) {
	t.Parallel()
	a, b := onTwoMounts(t)
	data := random(300_000, 3)
	must(t, os.WriteFile(filepath.Join(a, "f"), data, 0o644))
	var files []*os.File
	for _, dir := range []string{a, b} {
		f, err := os.OpenFile(filepath.Join(dir, "f"), os.O_RDWR, 0)
		must(t, err)
		defer f.Close()
		files = append(files, f)
		buf := make([]byte, len(data))
		defer repeat(t, func() error {
			_, err := f.ReadAt(buf, 0)
			return err
		})()
	}
	const rounds = 30
	stalls := 0
	for range rounds {
		var wg sync.WaitGroup
		began := time.Now()
		for _, f := range files {
			wg.Go(func() {
				for range 3 {
					if _, err := f.WriteAt(data[:9000], 100_000); err != nil {
						t.Error(err)
					}
				}
			})
		}
		if wg.Wait(); time.Since(began) > time.Second { // a read waits so long for a lease
			stalls++
		}
	}
	t.Log(stalls, "rounds took more than a second")
	if stalls > rounds/3 {
		t.Errorf("%d of %d rounds took more than a second", stalls, rounds)
	}
}
