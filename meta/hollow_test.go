package meta_test

import (
	"fmt"
	"math/rand/v2"
	"path"
	"slices"
	"strings"
	"testing"

	"dfs"
	"dfs/internal/protocol/format"
	. "dfs/meta"
	"dfs/meta/s3/listing"
	"dfs/object"
)

// privateBucket has versions, and private folders, which stay for those.
type privateBucket struct {
	*bench
	numbers Range
}

func newPrivateBucket(t *testing.T) *privateBucket {
	b := &privateBucket{bench: newBench(t)}
	b.own(&SetLevel{Level: format.ObjectVersions, Program: "v"})
	b.own(&PutVersioning{Bucket: dfs.RootIno, Entries: []Entrance{{}}})
	b.own(&PutVersioning{Bucket: dfs.RootIno, Versioning: object.Versioning{Status: object.Enabled}})
	return b
}

func (b *bench) must(err error) {
	b.t.Helper()
	if err != nil {
		b.t.Fatalf("%v", err)
	}
}

func (b *privateBucket) fresh() dfs.Ino {
	if b.numbers.Len() == 0 {
		b.numbers = b.do(&GrantIDs{Inodes: true}).Inodes
	}
	b.numbers.From++
	return dfs.Ino(b.numbers.From - 1)
}

func (b *privateBucket) put(key string) {
	b.do(&Publish{Spot: Spot{Folder: dfs.RootIno, Key: key}, Ino: b.fresh(), Layout: dfs.DefaultLayout, Umask: 0o077, Digest: object.Digest{ETag: "x"}})
}

// remove deletes a key, or its newest version.
func (b *privateBucket) remove(key string, newest bool) {
	k, err := listing.Open(b.view(), &listing.Scope{Path: "/"})
	b.must(err)
	w, err := k.Way(key)
	b.must(err)
	op := &DeleteObject{Spot: w.Spot, Bucket: dfs.RootIno, Above: w.Emptied(1)}
	if p, _, _ := k.Pick(&w, 0); newest {
		if op.Pick.Version = p.ID; p.Next != nil {
			op.Next = p.Next.Ino
		}
	}
	b.try(op)
}

// list returns a page, and the rows that it takes once the folders have their indexes.
func (b *privateBucket) list(q listing.Query, lister func(*listing.Bucket, listing.Query) (listing.Page, error)) (names []string, rows int) {
	v := b.view()
	v.Rows = countedRows{v.Rows, &rows}
	k, err := listing.Open(v, &listing.Scope{Path: "/"})
	b.must(err)
	p, err := lister(k, q)
	if b.must(err); p.Unordered != 0 {
		b.own(&Order{Folder: p.Unordered})
		return b.list(q, lister)
	}
	for _, x := range p.Keys {
		names = append(names, x.Key)
	}
	return names, rows
}

func TestListingsSkipFoldersOfOldVersions(t *testing.T) {
	b := newPrivateBucket(t)
	b.put("d/z/k")
	b.put("z")
	var costs [2][]int
	for round, n := range []int{40, *deletedKeys / 10} {
		for i := range n {
			for _, top := range []string{"", "d/", "gone/"} {
				key := fmt.Sprintf("%s%d-%07d/sub/k", top, round, i)
				b.put(key)
				b.remove(key, false)
			}
		}
		for i, delimiter := range []string{"", "/"} {
			names, rows := b.list(listing.Query{Limit: 9, Delimiter: delimiter}, (*listing.Bucket).List)
			_, more := b.list(listing.Query{Limit: 9, Delimiter: delimiter}, (*listing.Bucket).ListVersions)
			if costs[round] = append(costs[round], rows, more); strings.Join(names, " ") != []string{"d/z/k z", "d/ z"}[i] {
				t.Errorf("the keys are %q", names)
			}
		}
	}
	if t.Logf("the pages read %v rows", costs); !slices.Equal(costs[0], costs[1]) {
		t.Fail()
	}
	b.check()
}

// walk finds the keys without marks and indexes.
func (b *privateBucket) walk(folder dfs.Ino, base string) (names []string) {
	dir, err := b.view().ExistingInode(folder)
	if b.must(err); base != "" && (dir.IsFile() || IsKey(dir)) {
		names = append(names, base)
	}
	list, _ := b.view().ReadDir(dfs.Cred{}, folder, 0, 99, true) // a file has no entries
	for _, e := range list.Entries {
		if e.Attr.IsDir() {
			e.Name += "/"
		}
		names = append(names, b.walk(e.Ino, base+e.Name)...)
	}
	slices.Sort(names)
	return names
}

func TestHollowFoldersHideNoKey(t *testing.T) {
	for seed := range uint64(*deletedKeys / 300) {
		b, dice := newPrivateBucket(t), rand.New(rand.NewPCG(seed, 1))
		pick := func() string { return []string{"a", "b", "a/a", "a/b", "b/a", "a/a/a"}[dice.IntN(6)] }
		at := func(name string) dfs.Ino {
			attr, _ := b.view().Walk(dfs.RootIno, path.Clean("/"+name)) // the command fails then
			return attr.Ino
		}
		for step := range 200 {
			switch dir, other := pick(), pick(); dice.IntN(16) {
			case 0, 1, 2:
				b.put(dir + "/k")
				b.remove(dir+"/k", false)
			case 3:
				b.put(dir + "/")
			case 4:
				b.try(&Create{Parent: at(dir), Name: "k", Ino: b.fresh(), Mode: dfs.TypeFile})
			case 5:
				b.try(&Rmdir{Parent: at(path.Dir(dir)), Name: path.Base(dir)})
			case 6, 7, 8:
				b.try(&Rename{Parent: at(path.Dir(dir)), Name: path.Base(dir), NewParent: at(path.Dir(other)), NewName: path.Base(other), Flags: dice.Uint32N(2) * dfs.RenameExchange})
			case 9:
				b.try(&Rename{Parent: at(dir), Name: "k", NewParent: at(other), NewName: "k"})
			case 10:
				b.apply(Command{Time: b.time(), Op: &Order{Folder: at(path.Dir(dir))}})
			case 11:
				b.remove(dir+"/k", true)
			default:
				b.remove(dir+"/k", false)
				b.remove(dir+"/", false)
			}
			want := b.walk(dfs.RootIno, "")
			for _, delimiter := range []string{"", "/"} {
				if got, _ := b.list(listing.Query{Limit: 99, Delimiter: delimiter}, (*listing.Bucket).List); !slices.Equal(got, slices.Compact(slices.Clone(want))) {
					t.Fatalf("seed %d, step %d: the keys are %q, want %q", seed, step, got, want)
				}
				for i := range want {
					want[i], _ = object.Cut(want[i])
				}
			}
			if step%20 == 19 {
				b.check()
			}
		}
	}
}
