package ingest

import (
	"context"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"dfs/client"
	"dfs/internal/transfer"
	"dfs/object"
)

// before returns a hook that acts before the sink gets a name.
func before(name string, act func(*entry)) func(*entry) {
	return func(e *entry) {
		if e.Name == name {
			act(e)
		}
	}
}

func followsNoMovedFolder(r *rig) {
	r.sh("mkdir -p d/sub; touch d/sub/f")
	r.spec.Delete = true
	for in, name := range map[string]string{r.at(""): "d", "/to": "followsNoMovedFolder"} {
		r.run()
		r.is(r.fs.WriteFile(r.Context(), root, r.at("d/sub/work"), nil, 0o644), nil)
		sub := r.stat("d/sub").Ino
		err := r.tryWith(before("f", func(*entry) {
			r.is(r.fs.Rename(r.Context(), root, must(r.fs.Stat(r.Context(), in)).Ino, name, r.fs.Root(), "saved-"+name, 0), nil)
		}))
		r.is(err != nil && strings.Contains(err.Error(), "was moved"), true)
		must(r.fs.Lookup(r.Context(), root, sub, "work"))
	}
}

func undoesNoChmod(r *rig) {
	r.sh("mkdir -m 755 d; touch d/f")
	r.run()
	r.is(r.tryWith(before("f", func(*entry) {
		must(r.fs.SetAttr(r.Context(), root, r.stat("d").Ino, client.SetAttr{Mode: new(uint32(0o700))}))
	})), nil)
	r.is([]any{r.lost, r.stat("d").Mode & 0o777}, []any{"[d]", 0o700})
}

func stopsAtAClosedSource(r *rig) {
	for _, change := range []string{"chmod 700 d", "setfacl -m u:7:0 d", "mv d ../private"} {
		r.sh("rm -rf d; mkdir -p d/sub; chmod 755 d; touch d/sub/secret")
		r.is(r.tryWith(before("secret", func(e *entry) {
			r.sh(change)
			e.seen = time.Now() // as if it were not read ahead
		})), nil)
		r.is([]any{slices.Contains(r.lost, "d"), r.names("d/sub")}, "[true []]")
	}
}

func sparesAnEscapedObject(r *rig) {
	r.sh("touch f")
	r.run()
	for _, key := range []string{"db", "other"} {
		r.is(r.fs.WriteFile(r.Context(), root, r.at(object.Escaped(key)), nil, 0o644), nil)
	}
	r.spec.Delete, r.spec.Exclude = true, [][]byte{[]byte("/db")}
	r.run()
	r.is(r.names(""), []string{object.Escaped("db"), "f"})
}

func sparesNewWork(r *rig) {
	r.sh("mkdir data; touch data/f f old; ln f link; ln old older")
	r.run()
	r.sh("rm link old older; echo new >f")
	r.spec.Delete, r.spec.Exclude = true, [][]byte{[]byte("/data")}
	r.is(r.tryWith(before("f", func(*entry) {
		r.is(r.fs.Rename(r.Context(), root, r.stat("").Ino, "data", r.stat("").Ino, "kept", 0), nil)
		r.is(r.fs.WriteFile(r.Context(), root, r.at("new"), nil, 0o644), nil)
	})), nil)
	r.is([]any{r.lost, r.names(""), r.names("kept")}, "[[kept new] [f kept new] [f]]")
}

func sparesAnObjectThatMoves(r *rig) {
	r.serve(map[string]string{"m": "x", "todo": "x"})
	r.run()
	r.spec.Delete = true
	before, after := &server{objects: map[string]string{"m": "y"}}, &server{objects: map[string]string{"done": "x", "m": "y"}}
	var now atomic.Pointer[server]
	now.Store(before)
	h := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
		if req.URL.Path == "/box/in/m" { // the listing has missed both keys
			now.Store(after)
		}
		now.Load().ServeHTTP(w, req)
	}))
	defer h.Close()
	r.spec.Access.Endpoint = h.URL
	r.run(".")
	r.is(r.names(""), "[m todo]")
	r.run()
	r.is(r.names(""), "[done m]")
}

func waitsForAnOverlappingJob(r *rig) {
	r.sh("touch f")
	first, other := r.spec, r.c.Client()
	first.Path = []byte(r.at("a/b"))
	defer must(must(newJob(r.Context(), r.fs, first, r.listen())).claimTarget(r.Context()))()
	for at, waits := range map[string]bool{"a": true, "a/b": true, "a/b/c": true, "a/beside": false} {
		ctx, cancel := context.WithCancel(r.Context())
		spec := r.spec
		spec.Path = []byte(r.at(at))
		err := Import(ctx, other, spec, func(e transfer.Event) {
			if strings.HasPrefix(e.Note, "waiting for another") {
				cancel()
			}
		})
		r.is([]any{at, ctx.Err() != nil, err != nil}, []any{at, waits, waits})
		cancel()
	}
}
