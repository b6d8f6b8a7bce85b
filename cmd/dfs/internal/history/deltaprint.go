package history

import (
	"bufio"
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"path"
	"strings"

	"dfs"
	"dfs/cmd/dfs/internal/command"
	"dfs/internal/cli"
	"dfs/proto/mirrorpb"
)

// deltaView is the schema of `dfs diff -o json`.
type deltaView struct {
	Schema  string        `json:"schema"` // dfs.delta/v1
	From    string        `json:"from"`
	To      string        `json:"to,omitempty"` // missing: the present
	Changes []*changeView `json:"changes"`
}

type changeView struct {
	Change    string      `json:"change"` // added, replaced, changed, moved, linked, removed or unknown
	Type      string      `json:"type"`
	Path      string      `json:"path"`
	PathBytes []byte      `json:"path_bytes,omitempty"` // when it is not UTF-8
	From      string      `json:"from,omitempty"`       // of moved and linked: the path in the first snapshot
	FromBytes []byte      `json:"from_bytes,omitempty"`
	Differs   []string    `json:"differs,omitempty"`
	Ranges    [][2]uint64 `json:"ranges,omitempty"` // offset and length
}

// deltaPrinter prints changes as they come, since there may be millions.
type deltaPrinter struct {
	out    *bufio.Writer
	format string
	view   deltaView

	folders          []string
	last             *changeView // further ranges of it may come
	printed, unknown int
}

func newDeltaPrinter(w io.Writer, format string, null bool, v deltaView) *deltaPrinter {
	if null {
		format = "null"
	}
	p := &deltaPrinter{out: bufio.NewWriter(w), format: format, view: v}
	if format == "json" {
		p.out.Write(bytes.TrimSuffix(oneLine(v), []byte("]}")))
	}
	return p
}

func oneLine(view any) []byte {
	text, _ := json.Marshal(view) // it has only texts and numbers
	return cli.JSON(text)
}

func (p *deltaPrinter) print(changes []*mirrorpb.Change) error {
	for _, c := range changes {
		if c.Kind != mirrorpb.Change_MORE {
			p.flush()
			p.last = p.viewOf(c)
		}
		for i := 1; p.last != nil && i < len(c.Changed); i += 2 {
			p.last.Ranges = append(p.last.Ranges, [2]uint64{c.Changed[i-1], c.Changed[i] - c.Changed[i-1]})
		}
	}
	return p.out.Flush()
}

// viewOf returns nil for what another line says already.
func (p *deltaPrinter) viewOf(c *mirrorpb.Change) *changeView {
	at := path.Join(".", strings.Join(p.folders, "/"), string(c.Name))
	v := &changeView{Type: command.TypeText(c.Mode), Path: at, PathBytes: cli.Bytes(at), From: string(c.Base), FromBytes: cli.Bytes(string(c.Base))}
	differs := c.Differs &^ uint32(mirrorpb.Change_LINKS)
	if c.Kind == mirrorpb.Change_ENTER {
		if p.folders = append(p.folders, string(c.Name)); p.format != "wide" { // it changes with each name
			differs &^= uint32(mirrorpb.Change_MTIME)
		}
	}
	for bit := uint32(1); bit <= differs && bit != 0; bit <<= 1 {
		if differs&bit != 0 {
			v.Differs = append(v.Differs, strings.ToLower(mirrorpb.Change_Part(bit).String()))
		}
	}
	switch {
	case c.Kind == mirrorpb.Change_LEAVE:
		p.folders = p.folders[:max(len(p.folders)-1, 0)]
		return nil
	case c.Kind == mirrorpb.Change_REMOVE && c.Origin == mirrorpb.Change_MOVED, c.Origin == mirrorpb.Change_SAME && differs == 0:
		return nil
	case c.Kind == mirrorpb.Change_REMOVE:
		v.Change = "removed"
	case c.Kind == mirrorpb.Change_UNKNOWN:
		v.Change = "unknown"
		p.unknown++
	case c.Origin == mirrorpb.Change_SAME:
		v.Change = "changed"
	case c.Origin != mirrorpb.Change_NEW:
		v.Change = strings.ToLower(c.Origin.String())
	case c.Replaces:
		v.Change = "replaced"
	default:
		v.Change = "added"
	}
	return v
}

func (p *deltaPrinter) flush() {
	v := p.last
	if p.last = nil; v == nil {
		return
	}
	switch p.printed++; p.format {
	case "yaml":
		p.view.Changes = append(p.view.Changes, v)
	case "json":
		fmt.Fprintf(p.out, "%s\n%s", strings.Repeat(",", min(p.printed-1, 1)), oneLine(v))
	case "null", "name":
		if v.Change == "moved" {
			p.name(v.From)
		}
		p.name(v.Path)
	default:
		p.line(v)
	}
}

func (p *deltaPrinter) name(at string) {
	switch {
	case command.IsTerminal(os.Stdout):
		fmt.Fprintln(p.out, cli.Printable(at))
	case p.format == "null":
		fmt.Fprint(p.out, at, "\x00")
	default:
		fmt.Fprintln(p.out, at)
	}
}

func (p *deltaPrinter) line(v *changeView) {
	at, details := v.Path, v.Differs
	if v.Type == command.TypeText(dfs.TypeDir) {
		at += "/"
	}
	if fmt.Fprintf(p.out, "%-9s %s", v.Change, cli.Printable(at)); v.From != "" {
		fmt.Fprintf(p.out, "  <- %s", cli.Printable(v.From))
	}
	for _, r := range v.Ranges {
		details = append(details, fmt.Sprintf("%d+%d", r[0], r[1]))
	}
	if len(details) > 0 {
		fmt.Fprintf(p.out, "  (%s)", strings.Join(details, ", "))
	}
	fmt.Fprintln(p.out)
}

func (p *deltaPrinter) end() (err error) {
	switch p.flush(); p.format {
	case "json":
		fmt.Fprintln(p.out, "\n]}")
	case "yaml":
		err = command.EmitYAML(p.out, p.view)
	}
	if err = cmp.Or(err, p.out.Flush()); err == nil && p.unknown > 0 {
		err = fmt.Errorf("the list lacks what is in %s: you may not look there, its path is too long, or a snapshot has left it out", command.Count(p.unknown, "unknown name"))
	}
	return err
}
