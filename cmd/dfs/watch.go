package main

import (
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/sys/unix"
	"google.golang.org/protobuf/proto"

	"dfs"
	"dfs/client"
	"dfs/cmd/dfs/internal/command"
	"dfs/internal/cli"
	"dfs/internal/cli/input"
	"dfs/internal/wait"
	"dfs/proto/metapb"
)

// changeView is the schema of one line of `dfs watch -o json`.
type changeView struct {
	Schema    string    `json:"schema"` // dfs.watch/v1
	Time      time.Time `json:"time"`
	Event     string    `json:"event"`
	Path      string    `json:"path"`
	Exact     []byte    `json:"path_bytes,omitempty"` // when it is not UTF-8
	From      string    `json:"from,omitempty"`
	ExactFrom []byte    `json:"from_bytes,omitempty"`
	Type      string    `json:"type"` // file, folder, symlink or other
	Inode     uint64    `json:"inode"`
	Size      uint64    `json:"size"`
	MovedIn   bool      `json:"moved_in,omitempty"`
	User      string    `json:"user"` // "-" for a rescan
	Cursor    string    `json:"cursor"`
}

// folderWatch is one run of dfs watch.
type folderWatch struct {
	g       *global
	path    string
	only    []string
	request metapb.ReadFeedRequest
	rescan  bool
	null    bool
	span    time.Duration

	folder *os.File // a walk of the path for each poll would recall the leases of its folders
	users  userNames
}

func newWatch(g *global) *cobra.Command {
	w := &folderWatch{g: g, users: userNames{}}
	cmd := &cobra.Command{
		Use:   "watch FOLDER",
		Short: "Show the changes below a folder, from all mounts and gateways",
		Long: `Prints each change below a folder on a mount, in order, until Ctrl-C. Any user can watch what
that user may list. It does not slow the writers down, as polling does. The events are:

  created     a new name
  written     the bytes or the size of a file have changed; more may follow
  closed      the last writer on a mount has closed the file, and all its bytes are stored
  attributes  mode, owner, times or extended attributes have changed
  moved       a file or a folder has another name
  removed     a name is gone, with all below it
  rescan      events are missing: list this folder again, with all below it

What arrives with its contents, such as a folder that is moved in, a clone or a hard link, is one
"created" with the note "moved in". --only moved includes it. "rescan" passes every filter.

-o json prints a line for each event. It and -o wide show the cursor, from which --after goes on.
If the masters no longer have the events behind a cursor, the first event is a "rescan".`,
		Example: `  dfs watch /mnt/dfs/inbox
  dfs watch /mnt/dfs/inbox --only closed,moved -o name
  dfs watch /mnt/dfs/inbox -o json --after 5f0c2a91-18211-3`,
		Args: cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			w.path = args[0]
			if err := w.check(cmd); err != nil {
				return err
			}
			if err := w.open(cmd.Context()); err != nil {
				return err
			}
			return w.run(cmd)
		},
	}
	f := cmd.Flags()
	f.StringSliceVar(&w.only, "only", nil, "only these events, such as closed,moved")
	f.StringVar(&w.request.After, "after", "", "begin behind this `cursor` (default: now)")
	f.BoolVar(&w.rescan, "rescan", false, "begin with a rescan, so that a script also handles the files that are there already")
	f.BoolVar(&w.request.NoWait, "no-wait", false, "end when all events so far are printed")
	f.BoolVarP(&w.null, "null", "0", false, "with -o name: end each path with a NUL, as a name can contain a newline")
	f.DurationVar(&w.span, "for", 0, "end after this time (default: at Ctrl-C)")
	return cmd
}

func (w *folderWatch) check(cmd *cobra.Command) error {
	switch w.request.After = strings.ToLower(strings.TrimSpace(w.request.After)); {
	case w.g.Output == "yaml":
		return cli.Usagef("--output=yaml: want table, wide, json or name")
	case w.null && w.g.Output != "name":
		return cli.Usagef("--null needs -o name")
	case w.span < 0:
		return cli.Usagef("--for=%v: want more than 0", w.span)
	case cmd.Flags().Changed("after") && w.request.After == "": // as from an empty file: nothing is known of the folder
		w.rescan = true
	}
	for _, word := range w.only {
		kind, err := input.Word(word, "created", "written", "closed", "attributes", "moved", "removed", "rescan")
		if err != nil {
			return cli.Usagef("--only=%s: %w", cli.Printable(word), err)
		}
		w.request.Kinds |= uint32(metapb.FeedEvent_Kind_value[strings.ToUpper(kind)])
	}
	return nil
}

func (w *folderWatch) open(ctx context.Context) error {
	target, err := filepath.EvalSymlinks(w.path)
	if err != nil {
		return err
	}
	w.folder, err = command.OnMount(ctx, &w.g.Env, target, func() (*os.File, error) { return os.OpenFile(w.path, os.O_RDONLY|unix.O_DIRECTORY, 0) })
	switch {
	case errors.Is(err, command.ErrNotMounted):
		return fmt.Errorf("%s: not on a dfs mount", w.path)
	case errors.Is(err, unix.ENOTDIR):
		return fmt.Errorf("%s is no folder: watch the folder that has it", w.path)
	case errors.Is(err, unix.EACCES):
		return w.explain(dfs.EACCES)
	}
	return err
}

func (w *folderWatch) run(cmd *cobra.Command) error {
	ctx, cancel := context.WithCancel(cmd.Context())
	defer cancel()
	if w.span > 0 {
		defer time.AfterFunc(w.span, cancel).Stop()
	}
	noWait := w.request.NoWait
	w.request.NoWait = true // so that a refusal comes before the word that the watch has begun
	for first := true; ; first = false {
		reply, err := w.poll(ctx, cmd.ErrOrStderr(), first)
		if ctx.Err() != nil {
			break
		} else if err != nil {
			return w.explain(err)
		}
		if first && !noWait {
			fmt.Fprintln(cmd.ErrOrStderr(), "watching", cli.Printable(w.path))
		}
		if first && w.rescan {
			begin := &metapb.FeedEvent{Kind: metapb.FeedEvent_RESCAN, Type: dfs.TypeDir, TimeNanos: time.Now().UnixNano(), Cursor: w.request.After}
			if len(reply.Events) == 0 {
				begin.Cursor = reply.Cursor
			}
			reply.Events = append([]*metapb.FeedEvent{begin}, reply.Events...)
		}
		for _, e := range reply.Events {
			if err := w.show(cmd.OutOrStdout(), e); err != nil {
				return err
			}
		}
		if w.request.After, w.request.NoWait = reply.Cursor, noWait; noWait && len(reply.Events) == 0 {
			break
		}
	}
	if w.request.After != "" {
		fmt.Fprintln(cmd.ErrOrStderr(), "to go on from here, use --after", cli.Printable(w.request.After))
	}
	return nil
}

// poll asks the mount for the next page. Once the watch has begun, it outlasts a time without masters.
func (w *folderWatch) poll(ctx context.Context, notes io.Writer, first bool) (*metapb.ReadFeedReply, error) {
	question, err := proto.Marshal(&w.request)
	if err != nil {
		return nil, err
	}
	name := dfs.XattrEvents + base64.RawURLEncoding.EncodeToString(question)
	if len(name) > dfs.NameMax {
		return nil, dfs.EINVAL
	}
	for {
		reply, answer, done := &metapb.ReadFeedReply{}, make([]byte, dfs.XattrMax), make(chan error, 1)
		go func() { // Go takes a signal in another thread, so this call may last until the process ends
			n, err := unix.Fgetxattr(int(w.folder.Fd()), name, answer)
			if err == nil {
				err = proto.Unmarshal(answer[:n], reply)
			}
			done <- err
		}()
		select {
		case err = <-done:
		case <-ctx.Done():
			return nil, ctx.Err()
		}
		switch {
		case err == nil:
			return reply, dfs.Errno(reply.Errno).Err()
		case err == unix.ETIMEDOUT && !first:
			fmt.Fprintln(notes, "dfs: the masters do not answer; still watching")
			wait.For(ctx, time.Second)
		case err == unix.EOPNOTSUPP, err == unix.ENODATA:
			return nil, errors.New("this mount is too old to report changes: upgrade dfs-mount")
		case err != unix.EINTR:
			return nil, fmt.Errorf("the mount cannot ask the masters, and its log may say why: %v", err)
		}
	}
}

func (w *folderWatch) explain(err error) error {
	switch err {
	case dfs.EINVAL:
		return cli.Usagef("--after=%s: this is no cursor: take one from the output of 'dfs watch -o json'", cli.Printable(w.request.After))
	case dfs.ENOENT:
		return fmt.Errorf("%s has been removed", w.path)
	case dfs.EACCES:
		return fmt.Errorf("%s: permission denied: to watch a folder, a user must be able to list it", w.path)
	case dfs.EROFS:
		return fmt.Errorf("%s is in a snapshot or in the trash, which have no events: watch the folder itself", w.path)
	case dfs.EAGAIN:
		return errors.New("this mount has too many watchers: end some, or watch one folder above theirs")
	case dfs.EOPNOTSUPP:
		return client.ErrNoFeed
	}
	return fmt.Errorf("%s: %w", w.path, err)
}

// moved reports whether the path has stopped leading to the watched folder. The paths of its events would then be wrong.
func (w *folderWatch) moved() bool {
	watched, err := w.folder.Stat()
	there, thereErr := os.Stat(w.path)
	return errors.Is(thereErr, os.ErrNotExist) || err == nil && thereErr == nil && !os.SameFile(watched, there)
}

func (w *folderWatch) show(out io.Writer, e *metapb.FeedEvent) (err error) {
	if e.Kind == metapb.FeedEvent_RESCAN && len(e.GetName().GetPath()) == 0 && w.moved() {
		return fmt.Errorf("%s has been moved or replaced: watch it again", w.path)
	}
	switch v := w.view(e); {
	case w.g.Output == "json":
		line, _ := json.Marshal(v) // it has only texts and numbers
		_, err = cli.Raw(out).Write(append(cli.JSON(line), '\n'))
	case w.null:
		_, err = io.WriteString(cli.Raw(out), v.Path+"\x00")
	case w.g.Output == "name": // a newline in a name must not make a second path
		_, err = fmt.Fprintln(out, cli.Printable(v.Path))
	default:
		_, err = fmt.Fprintln(out, v.text(w.g.Output == "wide"))
	}
	return err
}

func (w *folderWatch) view(e *metapb.FeedEvent) changeView {
	pathOf := func(n *metapb.FeedName) string {
		if len(n.GetPath()) == 0 {
			return w.path
		}
		return strings.TrimRight(w.path, "/") + "/" + string(n.Path)
	}
	v := changeView{
		Schema: "dfs.watch/v1", Time: time.Unix(0, e.TimeNanos), Event: client.EventKind(e.Kind).String(), Path: pathOf(e.Name),
		Type: "other", Inode: e.Ino, Size: e.Size, MovedIn: e.MovedIn, User: "-", Cursor: e.Cursor,
	}
	if name, has := map[uint32]string{dfs.TypeFile: "file", dfs.TypeDir: "folder", dfs.TypeLink: "symlink"}[e.Type]; has {
		v.Type = name
	}
	if e.From != nil {
		v.From = pathOf(e.From)
	}
	if e.Kind != metapb.FeedEvent_RESCAN {
		v.User = w.users.of(&e.Uid)
	}
	v.Exact, v.ExactFrom = cli.Bytes(v.Path), cli.Bytes(v.From)
	return v
}

// text has fixed widths, because the lines come one by one.
func (v changeView) text(wide bool) string {
	line := fmt.Sprintf("%s  %-10s  %-8s  ", v.Time.Format("15:04:05.000"), v.Event, cli.Printable(v.User))
	if wide {
		line += fmt.Sprintf("%-22s  %-7s %12d  ", v.Cursor, v.Type, v.Size)
	}
	if v.From != "" {
		line += cli.Printable(v.From) + " -> "
	}
	if line += cli.Printable(v.Path); v.MovedIn {
		line += "  (moved in)"
	}
	return line
}
