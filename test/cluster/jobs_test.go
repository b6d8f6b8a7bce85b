package cluster

import (
	"context"
	"fmt"
	"os"
	"path"
	"sync"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"dfs"
	"dfs/proto/adminpb"
)

// gate lets a job convert a number of files, and then none until it is opened.
type gate struct {
	mu   sync.Mutex
	left int           // +checklocks:mu
	full chan struct{} // closed when the first one waits
	open chan struct{}
	once sync.Once
}

func newGate(files int) *gate {
	return &gate{left: files, full: make(chan struct{}), open: make(chan struct{})}
}

func (g *gate) pass(ctx context.Context, _ dfs.Ino) error {
	g.mu.Lock()
	g.left--
	wait := g.left < 0
	g.mu.Unlock()
	if !wait {
		return nil
	}
	g.once.Do(func() { close(g.full) })
	select {
	case <-g.open:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// reached waits until the gate holds the job.
func (c *Cluster) reached(g *gate) {
	c.t.Helper()
	c.Eventually("files that wait", func() error {
		select {
		case <-g.full:
			return nil
		default:
			return fmt.Errorf("%v", c.jobs())
		}
	})
}

// makeTree makes files in folders that have another policy than the files.
func (c *Cluster) makeTree(layout dfs.Layout) map[string][]byte {
	c.t.Helper()
	ctx := context.Background()
	fs := c.dialNow()
	files, folders := map[string][]byte{}, []string{"/tree", "/tree/a", "/tree/a/b", "/tree/c"}
	for i, dir := range folders {
		if _, err := fs.MkdirAll(ctx, root, dir, 0o755); err != nil {
			c.t.Fatal(err)
		}
		for j := range 10 {
			name := fmt.Sprintf("%s/%d", dir, j)
			files[name] = content(uint64(i*100+j), 1+j*7000)
			if err := fs.WriteFile(ctx, root, name, files[name], 0o644); err != nil {
				c.t.Fatal(err)
			}
		}
	}
	for _, dir := range folders {
		attr, err := fs.Stat(ctx, dir)
		if err == nil {
			err = fs.SetPolicy(ctx, root, attr.Ino, layout)
		}
		if err != nil {
			c.t.Fatal(err)
		}
	}
	if err := fs.Close(); err != nil {
		c.t.Fatal(err)
	}
	return files
}

// startJob starts the conversion of a folder.
func (c *Cluster) startJob(dir string) (id string) {
	c.t.Helper()
	fs := c.dialNow()
	attr, err := fs.Stat(context.Background(), dir)
	if err == nil {
		err = fs.Close()
	}
	if err == nil {
		err = c.Call(func(ctx context.Context, conn *grpc.ClientConn) error {
			r, err := adminpb.NewAdminClient(conn).StartJob(ctx, &adminpb.StartJobRequest{Kind: "convert", Path: dir, Ino: uint64(attr.Ino)})
			id = r.GetId()
			return err
		})
	}
	if err != nil {
		c.t.Fatal(err)
	}
	return id
}

func (c *Cluster) controlJob(id string, change adminpb.ControlJobRequest_Change) error {
	return c.Call(func(ctx context.Context, conn *grpc.ClientConn) error {
		_, err := adminpb.NewAdminClient(conn).ControlJob(ctx, &adminpb.ControlJobRequest{Id: id, Change: change})
		return err
	})
}

// jobIs waits until a job is in a state.
func (c *Cluster) jobIs(id, state string) (job *adminpb.Job) {
	c.t.Helper()
	c.Eventually("a job that is "+state, func() error {
		for _, j := range c.jobs() {
			if j.Id == id && j.State == state {
				job = j
				return nil
			}
		}
		return fmt.Errorf("%v", c.jobs())
	})
	return job
}

// TestConversionOutlivesItsLeader kills the leader in the middle of a job, after its client has gone. The next
// leader continues the job, while a program writes. It examines each file once.
func TestConversionOutlivesItsLeader(t *testing.T) {
	t.Parallel()
	g := newGate(15)
	c := Start(t, Options{ChunkServers: 6, Moving: g.pass})
	ctx := context.Background()
	ec, err := dfs.EC(4, 2)
	if err != nil {
		t.Fatal(err)
	}
	files := c.makeTree(ec)
	fs := c.Client()
	busy := content(5, 1<<20)
	const name = "/tree/c/busy"
	if err := fs.WriteFile(ctx, root, name, busy, 0o644); err != nil {
		t.Fatal(err)
	}
	f, err := fs.OpenPath(ctx, root, name, uint32(os.O_RDWR), 0)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Release()
	stop := overwrite(t, f, busy, 1)
	id := c.startJob("/tree")
	if again := c.startJob("/tree"); again != id {
		t.Errorf("the same job was begun twice, as %s and %s", id, again)
	}
	c.reached(g)
	old := c.Leader()
	c.Kill(old)
	close(g.open)
	job := c.jobIs(id, "done")
	stop()
	if want := uint64(len(files) + 1); job.Files != want || job.Folders != 4 || job.Skipped != 0 {
		t.Errorf("%d files in %d folders were looked at, want %d in 4: %v", job.Files, job.Folders, want, job)
	}
	files[name] = busy
	c.readAll(files)
	for name := range files {
		if so, otherwise := c.keptAs(name, ec); so+otherwise == 0 || path.Base(name) != "busy" && otherwise > 0 {
			t.Errorf("%s: %d extents are kept as %v, %d are not", name, so, ec, otherwise)
		}
	}
	c.Restart(old)
}

// TestConversionFindsWhatIsMovedMeanwhile moves files behind the walk, from outside the folder and from ahead
// of the walk. They have the right policy when the job is done.
func TestConversionFindsWhatIsMovedMeanwhile(t *testing.T) {
	t.Parallel()
	g := newGate(4)
	c := Start(t, Options{ChunkServers: 6, Moving: g.pass})
	ctx := context.Background()
	ec, err := dfs.EC(4, 2)
	if err != nil {
		t.Fatal(err)
	}
	fs := c.Client()
	files := map[string][]byte{}
	write := func(name string) {
		t.Helper()
		files[name] = content(uint64(len(files)), 20_000)
		c.ok(fs.WriteFile(ctx, root, name, files[name], 0o644))
	}
	folder := func(i int) string { return fmt.Sprint("/tree/", i) }
	for i := range 8 {
		_, err := fs.MkdirAll(ctx, root, folder(i), 0o755)
		c.ok(err)
		write(folder(i) + "/file")
	}
	write("/outside")
	inos := map[string]dfs.Ino{}
	for _, dir := range []string{"/", "/tree"} {
		attr, err := fs.Stat(ctx, dir)
		c.ok(err)
		inos[dir] = attr.Ino
	}
	for i := range 8 {
		attr, err := fs.Stat(ctx, folder(i))
		c.ok(err)
		inos[folder(i)] = attr.Ino
		c.ok(fs.SetPolicy(ctx, root, attr.Ino, ec))
	}
	c.ok(fs.SetPolicy(ctx, root, inos["/tree"], ec))
	c.ok(fs.Sync(ctx))
	id := c.startJob("/tree")
	c.reached(g)
	var done, left string // folders
	for i := range 8 {
		if c.layoutsOf(folder(i) + "/file")[ec] {
			done = folder(i)
		} else {
			left = folder(i)
		}
	}
	move := func(dir, name, to string) {
		t.Helper()
		c.ok(fs.Rename(ctx, root, inos[dir], name, inos[done], to, 0))
		from := path.Join(dir, name)
		files[path.Join(done, to)] = files[from]
		delete(files, from)
	}
	move("/", "outside", "from-outside")
	move(left, "file", "from-"+path.Base(left))
	c.ok(fs.Sync(ctx))
	close(g.open)
	if job := c.jobIs(id, "done"); job.Skipped != 0 || job.Unmoved != 0 {
		t.Errorf("%v", job)
	}
	for name := range files {
		if so, otherwise := c.keptAs(name, ec); so == 0 || otherwise > 0 {
			t.Errorf("%s: %d extents are kept as %v, %d are not", name, so, ec, otherwise)
		}
	}
	c.readAll(files)
}

// TestJobIsPausedResumedAndCancelled: a cancelled job leaves files with bytes in both policies, and all of them
// are readable.
func TestJobIsPausedResumedAndCancelled(t *testing.T) {
	t.Parallel()
	g := newGate(15)
	c := Start(t, Options{ChunkServers: 6, Moving: g.pass})
	ec, err := dfs.EC(4, 2)
	if err != nil {
		t.Fatal(err)
	}
	files := c.makeTree(ec)
	id := c.startJob("/tree")
	c.reached(g)
	if err := c.controlJob(id, adminpb.ControlJobRequest_PAUSE); err != nil {
		t.Fatal(err)
	}
	c.jobIs(id, "paused")
	other := "/tree/c" // its files still have to be converted, unless the job did this folder first
	for i := range 10 {
		if !c.layoutsOf(fmt.Sprintf("/tree/a/b/%d", i))[ec] {
			other = "/tree/a/b"
		}
	}
	second := c.startJob(other) // it does not wait for a paused job
	c.Eventually("the second job", func() error {
		for _, j := range c.jobs() {
			if j.Id == second && j.State == "runs" {
				return nil
			}
		}
		return fmt.Errorf("%v", c.jobs())
	})
	if err := c.controlJob(second, adminpb.ControlJobRequest_CANCEL); err != nil {
		t.Fatal(err)
	}
	c.jobIs(second, "cancelled")
	if err := c.controlJob(second, adminpb.ControlJobRequest_RESUME); status.Code(err) != codes.FailedPrecondition {
		t.Errorf("a job that has ended is resumed: %v", err)
	}
	if err := c.controlJob(id, adminpb.ControlJobRequest_RESUME); err != nil {
		t.Fatal(err)
	}
	c.jobIs(id, "runs")
	if err := c.controlJob(id, adminpb.ControlJobRequest_CANCEL); err != nil {
		t.Fatal(err)
	}
	c.jobIs(id, "cancelled")
	for id, want := range map[string]codes.Code{"repair": codes.FailedPrecondition, "drain:chunk-1": codes.FailedPrecondition, "99": codes.NotFound, "x": codes.NotFound} {
		if err := c.controlJob(id, adminpb.ControlJobRequest_PAUSE); status.Code(err) != want {
			t.Errorf("pause of %s: %v, want %v", id, err, want)
		}
	}
	c.readAll(files)
	moved, left := 0, 0
	for name := range files {
		if kept := c.layoutsOf(name); kept[ec] {
			moved++
		} else {
			left++
		}
	}
	if moved == 0 || left == 0 {
		t.Errorf("%d files are moved and %d are not", moved, left)
	}
	close(g.open)
	c.jobIs(c.startJob("/tree"), "done")
	c.readAll(files)
	for name := range files {
		if so, otherwise := c.keptAs(name, ec); so == 0 || otherwise > 0 {
			t.Errorf("%s: %d extents are kept as %v, %d are not", name, so, ec, otherwise)
		}
	}
}

// layoutsOf lists the layouts of a file's bytes.
func (c *Cluster) layoutsOf(name string) map[dfs.Layout]bool {
	c.t.Helper()
	kept := map[dfs.Layout]bool{}
	err := c.Call(func(ctx context.Context, conn *grpc.ClientConn) error {
		r, err := adminpb.NewAdminClient(conn).Where(ctx, &adminpb.WhereRequest{Path: name})
		for _, e := range r.GetExtents() {
			kept[dfs.ChunkID(e.Chunk).Layout()] = true
		}
		return err
	})
	if err != nil {
		c.t.Fatal(err)
	}
	return kept
}

// TestScrubIsAJob: the list of jobs shows a long scrub, and how much is left of it.
func TestScrubIsAJob(t *testing.T) {
	t.Parallel()
	c := Start(t, Options{ChunkServers: 3, ScrubEvery: time.Second})
	err := c.Call(func(ctx context.Context, conn *grpc.ClientConn) error {
		_, err := adminpb.NewAdminClient(conn).SetConfig(ctx, &adminpb.SetConfigRequest{Name: "scrub-rate", Value: "64KiB"})
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	fs := c.Client()
	const size = 8 << 20 // more than one burst, whatever the rate
	if err := fs.WriteFile(context.Background(), root, "/file", content(1, size), 0o644); err != nil {
		t.Fatal(err)
	}
	if err := fs.Sync(context.Background()); err != nil {
		t.Fatal(err)
	}
	c.Eventually("scrubs", func() error {
		jobs := c.jobs()
		for _, j := range jobs {
			if j.Kind == "scrub" && j.Left > 0 && j.Left+j.Done >= size && j.Id == "scrub:"+j.Target {
				return nil
			}
		}
		return fmt.Errorf("%v", jobs)
	})
	if err := c.controlJob("scrub:chunk-1", adminpb.ControlJobRequest_CANCEL); status.Code(err) != codes.FailedPrecondition {
		t.Errorf("a scrub is cancelled: %v", err)
	}
}
