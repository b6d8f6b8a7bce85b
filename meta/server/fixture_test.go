package server

import (
	"archive/tar"
	"compress/gzip"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"dfs"
	"dfs/meta"
	"dfs/meta/query"
	"dfs/meta/row"
	"dfs/meta/store"
)

// unpack makes a folder of an archive, and returns its path.
func unpack(t *testing.T, archive string) string {
	t.Helper()
	f, err := os.Open(archive)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	z, err := gzip.NewReader(f)
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	for in := tar.NewReader(z); ; {
		h, err := in.Next()
		if errors.Is(err, io.EOF) {
			return dir
		}
		if err != nil {
			t.Fatal(err)
		}
		name := filepath.Join(dir, h.Name)
		if h.FileInfo().IsDir() {
			err = os.MkdirAll(name, 0o700)
		} else {
			var b []byte
			if b, err = io.ReadAll(in); err == nil {
				err = os.WriteFile(name, b, 0o600)
			}
		}
		if err != nil {
			t.Fatal(err)
		}
	}
}

// opened starts a master on the folder that a program of a level left when it was killed, some of
// it in the rows and the rest in the log alone.
func opened(t *testing.T, level uint32) *Server {
	t.Helper()
	dir := filepath.Join(unpack(t, fmt.Sprintf("testdata/level%d.tar.gz", level)), "m")
	s := startMaster(t, func(c *Config) { c.Dir, c.Bootstrap = dir, false })
	if got := s.node.Level(); got != level {
		t.Errorf("level %d, want %d", got, level)
	}
	leads(t, s)
	return s
}

// raised waits until the state has the level of this program, and checks all its rows.
func raised(t *testing.T, s *Server) {
	t.Helper()
	eventually(t, "the level to rise", func() error {
		if got := s.node.Level(); got != meta.BaseLevel {
			return fmt.Errorf("it is %d", got)
		}
		return nil
	})
	if err := s.node.FrozenRows(func(r meta.Reader, _ store.Position) error {
		for _, p := range query.Check(r) {
			t.Error(p)
		}
		return meta.NewView(r).EachRow(func(k, _ []byte) error {
			if !slices.Contains(row.Kinds(meta.BaseLevel), k[0]) {
				t.Errorf("the last version does not know the row %x", k)
			}
			return nil
		})
	}); err != nil {
		t.Fatal(err)
	}
}

// entries checks what files and folders are.
func entries(t *testing.T, v meta.View, modes map[string]uint32) {
	t.Helper()
	for path, mode := range modes {
		if a, err := v.Resolve(dfs.Cred{Checked: true}, path); err != nil || a.Mode != mode && path != "/link" {
			t.Errorf("%s: mode %o, want %o, %v", path, a.Mode, mode, err)
		}
	}
	for _, path := range []string{"/dir/file8", "/dir/file9"} {
		if _, err := v.Resolve(dfs.Cred{Checked: true}, path); !errors.Is(err, dfs.ENOENT) {
			t.Errorf("%s: %v", path, err)
		}
	}
}

func TestStateOfLevel1IsReadAndRaised(t *testing.T) {
	s := opened(t, 1)
	err := s.read(t.Context(), func(v meta.View) error {
		entries(t, v, map[string]uint32{
			"/dir": dfs.TypeDir | 0o755, "/dir/file0": dfs.TypeFile | 0o644, "/dir/file7": dfs.TypeFile | 0o644, "/moved": dfs.TypeFile | 0o644,
			"/late": dfs.TypeFile | 0o600, "/link": dfs.TypeLink | 0o777,
		})
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	raised(t, s)
}

// With level 2 came settings, weights that an admin has given, and bytes that were moved to another policy;
// with level 3 jobs.
func TestStateOfLevels2And3IsReadAndRaised(t *testing.T) {
	ec, err := dfs.EC(4, 2)
	if err != nil {
		t.Fatal(err)
	}
	for level := uint32(2); level <= 3; level++ {
		t.Run(fmt.Sprint(level), func(t *testing.T) {
			s := opened(t, level)
			err := s.read(t.Context(), func(v meta.View) error {
				entries(t, v, map[string]uint32{
					"/dir": dfs.TypeDir | 0o755, "/dir/file0": dfs.TypeFile | 0o644, "/dir/file7": dfs.TypeFile | 0o644, "/moved": dfs.TypeFile | 0o644,
					"/late": dfs.TypeFile | 0o600, "/link": dfs.TypeLink | 0o777,
				})
				for path, want := range map[string]dfs.Layout{"/dir/file0": ec, "/dir/file1": ec, "/moved": dfs.DefaultLayout, "/late": dfs.DefaultLayout} {
					a, err := v.Resolve(dfs.Cred{Checked: true}, path)
					if err != nil {
						return err
					}
					list, _, err := v.Extents(a.Ino, 0, 10)
					if err != nil || len(list) != 1 || list[0].Chunk.Layout() != want || a.Layout != want {
						t.Errorf("%s: %v in %v, %v, want one in %v", path, list, a.Layout, err, want)
					}
				}
				m, err := v.Map()
				if err != nil {
					return err
				}
				if got := m.Settings["backup-keep"]; got != "5" {
					t.Errorf("backup-keep is %q", got)
				}
				weighted := 0
				for _, server := range m.Servers {
					if server.Weighted && server.Name == "chunk-2" && server.Weight == 7 {
						weighted++
					}
				}
				if weighted != 1 || len(m.Servers) != 6 {
					t.Errorf("servers %+v", m.Servers)
				}
				jobs, err := v.Jobs()
				if level == 2 && len(jobs) > 0 {
					t.Errorf("jobs %+v", jobs)
				}
				if level == 3 && (len(jobs) != 2 || jobs[0].State != meta.JobDone || jobs[0].Files != 7 || jobs[1].State != meta.JobPaused || jobs[1].Path != "/other") {
					t.Errorf("jobs %+v", jobs)
				}
				return err
			})
			if err != nil {
				t.Fatal(err)
			}
			raised(t, s)
		})
	}
}
