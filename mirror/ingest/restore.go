package ingest

import (
	"context"
	"errors"
	"fmt"
	"path"
	"slices"
	"strings"
	"time"

	"dfs"
	"dfs/client"
	"dfs/internal/cli"
	"dfs/internal/exclude"
	"dfs/internal/transfer"
	"dfs/mirror/restic"
	"dfs/mirror/settings"
	"dfs/mirror/store"
	"dfs/mirror/tree"
)

// Restored is what a restore leaves to its caller.
type Restored struct {
	Top      dfs.Ino
	Settings []byte // to apply there; none after a dry run
}

// Restore copies a backup from a repository of restic. It calls tell for one event at a time.
func Restore(ctx context.Context, fs *client.FS, spec transfer.Job, grants Grants, tell func(transfer.Event)) (Restored, error) {
	j, err := newJob(ctx, fs, spec, tell)
	if err != nil {
		return Restored{}, err
	}
	b := &backup{job: j}
	if err := b.open(ctx); err != nil {
		return Restored{}, err
	}
	if len(j.missing) == 0 && (j.Confirmed || !j.targetHasFiles()) && !j.NewReaders {
		if err := b.refuseNewReaders(ctx, grants); err != nil {
			return Restored{}, err
		}
	}
	j.backup, j.classes = b.snapshot.ID.String(), settings.Classes(b.settings)
	j.policies = j.Settings || !j.targetHasFiles() // old rules could publish newer files, or expire their history
	if err := j.run(ctx, b); err != nil {
		return Restored{}, err
	}
	whole := path.Clean("/"+string(j.Only)) == "/"
	if whole {
		b.settings = settings.WithoutExcluded(ctx, fs, j.top.Ino, b.settings, j.Exclude)
	}
	for _, why := range settings.LostVersions(b.settings, string(j.Only)) {
		if j.policies {
			j.lose(".", why)
		} else { // the target may be the bucket itself, which has them
			j.note("%v", why)
		}
	}
	if j.DryRun || !whole {
		return Restored{}, nil
	}
	if !j.policies {
		if j.Confirmed {
			j.note("the target was not empty, so no storage policy, quota, schedule or bucket is restored: --settings does that")
		}
		return Restored{}, nil
	}
	return Restored{j.top.Ino, b.settings}, nil
}

// backup is a snapshot in a repository. Its reader reads ahead by itself.
type backup struct {
	*job
	repo     *restic.Repo
	snapshot restic.Snapshot
	settings []byte
	lacks    [][]byte // see settings.Lacks

	keyFile string // by which spares knows the repository
	asked   string // the folder in which it has last looked
	hasKey  bool
}

func (b *backup) open(ctx context.Context) error {
	place, err := store.Open(b.location())
	if err != nil {
		return err
	}
	if b.repo, err = restic.Open(ctx, place, string(b.Password)); err != nil {
		return err
	}
	if b.keyFile, err = b.repo.KeyFile(ctx); err != nil {
		return err
	}
	if err := b.refuseOverlap(ctx); err != nil {
		return err
	}
	all, err := b.repo.Snapshots(ctx)
	if err != nil && (len(all) == 0 || !errors.Is(err, restic.ErrDamaged)) {
		return err
	} else if err != nil && b.ID == "" {
		b.skip(".", fmt.Errorf("there may be a newer backup: %w", err))
	}
	if b.snapshot, err = b.choose(all); err != nil {
		return err
	}
	b.note("from %s", describe(b.snapshot))
	var byDFS bool
	if b.snapshot.Tags, byDFS, err = b.repo.FirstTags(ctx, b.snapshot); err != nil {
		return err
	} else if !byDFS && b.Delete && b.targetHasFiles() {
		return cli.Refusedf("restic has written this backup, and does not record all that it has left out, so --delete could take a last copy: restore without it, or into a new folder")
	}
	b.private = (slices.Contains(b.snapshot.Tags, restic.PrivateTag) || b.partIsBelowClosed(ctx)) && !b.targetIsClosed(ctx)
	if never := exclude.FromTags(b.snapshot.Tags, string(b.Only)); len(never) > 0 { // Delete would take their only copy
		b.Exclude = append(b.Exclude, never...)
		b.note("it has excluded %q, which stays as it is", never)
	}
	found := errors.New("the top is readable") // which is worth knowing before the target is created
	if err := b.walk(ctx, func(top *entry) error { b.settings = top.Settings; return found }); !errors.Is(err, found) {
		return err
	}
	if b.lacks = exclude.FromTags(exclude.Tags(settings.Lacks(b.settings)), string(b.Only)); len(b.lacks) > 0 {
		b.note("it has copied a mirror that excluded %q, which --delete leaves", b.lacks)
	}
	return nil
}

func describe(s restic.Snapshot) string {
	return fmt.Sprintf("the backup %.8s of %s at %s", s.ID, cli.Printable(s.Path), s.Time.Local().Format(time.DateTime+"Z07:00"))
}

func (b *backup) choose(all []restic.Snapshot) (none restic.Snapshot, _ error) {
	if len(all) == 0 {
		return none, fmt.Errorf("%s has no backup", b.Source)
	}
	host, of, named := strings.Cut(string(b.Of), ":/")
	if !named || strings.Contains(host, "/") {
		host, of = "", string(b.Of)
	}
	fitting := slices.DeleteFunc(slices.Clone(all), func(s restic.Snapshot) bool {
		return !strings.HasPrefix(s.ID.String(), b.ID) || len(b.Of) > 0 && s.Path != path.Clean("/"+of) || host != "" && s.Host != host
	})
	if len(fitting) == 0 {
		return none, fmt.Errorf("%s has no such backup: the newest is %s", b.Source, describe(all[len(all)-1]))
	}
	for _, s := range fitting[1:] {
		if b.ID != "" {
			return none, cli.Usagef("the ids of several backups begin with %s", b.ID)
		} else if s.Path != fitting[0].Path {
			return none, cli.Usagef("%s has backups of several folders, such as %q and %q: name one with --of", b.Source, fitting[0].Path, s.Path)
		} else if s.Host != fitting[0].Host {
			return none, cli.Usagef("%s has backups of this folder from several clusters, first %q and later %q: name one with --of", b.Source, fitting[0].Host+":"+s.Path, s.Host+":"+s.Path)
		}
	}
	for _, s := range slices.Backward(fitting) {
		if b.At.IsZero() || !s.Time.After(b.At) {
			return s, nil
		}
	}
	return none, fmt.Errorf("no backup is that old: the oldest is %s", describe(fitting[0]))
}

func (b *backup) walk(ctx context.Context, visit func(*entry) error) error {
	var in *entry
	leftOut := 0 // depth within a folder
	return b.repo.Read(b.snapshot, string(b.Only))(ctx, func(_ context.Context, r *tree.Record) error {
		e := b.newEntry(in, r.Kind, r.Name)
		e.Inode, e.Data, e.Settings, e.file = r.Inode, r.Data, r.Settings, storedFile{r.Content}
		skip := leftOut > 0 || r.Name != "" && e.excluded()
		switch {
		case r.Kind == tree.Enter && (skip || e.err != nil):
			leftOut++
		case r.Kind == tree.Enter:
			in = e
		case r.Kind == tree.Leave && skip:
			leftOut--
		case r.Kind == tree.Leave:
			in = in.in
		}
		if skip {
			return nil
		}
		return visit(e)
	})
}

func (b *backup) feed(ctx context.Context, take func(*entry) error) error {
	top := path.Join(b.snapshot.ID.String(), path.Clean("/"+string(b.Only))) + "/"
	return b.walk(ctx, func(e *entry) error {
		if e.Kind == tree.Put {
			e.version = top + e.path()
		}
		if e.Kind != tree.Leave && e.err == nil {
			e.err = b.findOld(ctx, e)
		}
		defer e.release()
		return take(e)
	})
}

func (b *backup) count(ctx context.Context, add func(int64)) error {
	return b.walk(ctx, func(e *entry) error {
		if e.Kind == tree.Put {
			add(e.Size)
		}
		return nil
	})
}

type storedFile struct{ tree.Content }

func (storedFile) describe(context.Context) error { return nil }
func (storedFile) unchanged() error               { return nil }
func (storedFile) close()                         {}
