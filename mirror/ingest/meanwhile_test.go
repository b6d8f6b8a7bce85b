package ingest

import (
	"slices"
	"strings"
	"time"

	"dfs/client"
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
