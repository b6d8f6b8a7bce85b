package fuse

import (
	"context"
	"errors"
	"fmt"
	"path"
	"slices"
	"strings"
	"time"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"

	"dfs"
	"dfs/client"
	"dfs/fuse/internal/caller"
	"dfs/fuse/internal/replay"
	"dfs/fuse/internal/view"
)

// RunReplayer comes first in main of a program that sets Config.Replay, because the mount starts that program again as a child.
// It reports whether this process was such a child. The program must end then.
func RunReplayer() bool { return replay.RunChild() }

// CheckReplay reports what is wrong with Config.Replay.
func (cfg *Config) CheckReplay() error {
	switch {
	case len(cfg.Replay) == 0:
		return nil
	case cfg.ReadOnly || cfg.Root.InSnapshot():
		return errors.New("notify does not work on a read-only mount, where Linux refuses the calls that raise the events: mount without ro, and give the programs a read-only bind mount")
	case slices.ContainsFunc(cfg.Replay, func(f string) bool { return f == "" || slices.Contains(strings.Split(f, "/"), "..") }):
		return errors.New("notify wants a folder of the mount, such as notify=/inbox, or notify=/ for all of it")
	}
	return nil
}

// replayFolders returns Config.Replay as clean paths from the root. People also write a folder with its mount point.
func (cfg *Config) replayFolders(mountpoint string) (folders []string) {
	for _, folder := range cfg.Replay {
		folder = path.Clean("/" + folder)
		if below, is := strings.CutPrefix(folder+"/", mountpoint+"/"); is {
			folder = below
		}
		folders = append(folders, path.Clean("./"+folder))
	}
	return folders
}

// prepareReplay comes before the first request, and before a takeover has ended the sessions of earlier processes.
func (fs *fileSystem) prepareReplay(ctx context.Context, cfg *Config, mountpoint string) error {
	err := cfg.CheckReplay()
	if err == nil && len(cfg.Replay) > 0 && cfg.State == nil {
		err = errors.New("notify needs Config.State")
	}
	if err != nil || cfg.State == nil {
		return err
	}
	fs.kernel.replays = replay.New(replay.Config{
		Mount: replayMount{fs}, State: replayState{cfg.State}, FS: fs.client, Cred: fs.restrict.Squash(dfs.Cred{}),
		Root: fs.root, Mountpoint: mountpoint, Folders: cfg.replayFolders(mountpoint),
		Again: cfg.State.Mounted(), Earlier: cfg.State.otherSessions(fs.client.Stats().Session),
		Knows: func(ino dfs.Ino) bool { return fs.lookups.Of(ino).Times() > 0 },
	})
	if len(cfg.Replay) == 0 || cfg.State.Mounted() {
		return nil
	}
	missing, err := fs.kernel.replays.Prepare(ctx)
	for _, folder := range missing {
		fs.logger.Warn("notify: the mount has no such folder; its events begin when it is made", "folder", "/"+folder)
	}
	if err != nil {
		return fmt.Errorf("notify: %w", err)
	}
	return nil
}

// replayMount implements replay.Mount.
type replayMount struct{ fs *fileSystem }

// Handle implements replay.Mount.
func (m replayMount) Handle(ino dfs.Ino) (node uint64, generation uint32) {
	node = m.fs.node(ino)
	place, _, _ := m.fs.places.find(node, entry{})
	return node, uint32(place.life &^ 1)
}

// HasFolder implements replay.Mount.
func (m replayMount) HasFolder(ino dfs.Ino) bool {
	_, known, _ := m.fs.places.find(m.fs.node(ino), entry{})
	return known
}

// Attributes implements replay.Mount.
func (m replayMount) Attributes(h *gofuse.InHeader, out *gofuse.AttrOut, patience time.Duration) bool {
	fs, status := m.fs, gofuse.OK
	r := fs.begin(opGetAttr, nil, h)
	defer r.end(&status)
	defer time.AfterFunc(patience, r.Cancel).Stop()
	var attr dfs.Attr
	var keep time.Duration
	var err error
	if h.Opcode != codeSetAttr {
		attr, keep, err = fs.attrFor(r, h.NodeId, false)
	} else if attr, err = fs.client.GetAttr(r, fs.ino(h.NodeId)); err == nil {
		fs.noteReply(&attr, view.Request{Thread: h.Pid, Certain: true}) // as in SetAttr
		fs.views.Disturb(attr.Ino, func() {})                           // the kernel discards the replies that wait for this one
	}
	fillAttr(&out.Attr, &attr)
	out.SetTimeout(keep)
	return err == nil
}

const codeSetAttr = 4 // FUSE_SETATTR

// Expire implements replay.Mount.
func (m replayMount) Expire(ctx context.Context, folder dfs.Ino, name string) {
	if m.fs.kernel.names.Load() {
		m.fs.ExpireNames(ctx, folder, []string{name})
	}
}

// Complain implements replay.Mount.
func (m replayMount) Complain(err error) {
	if m.fs.mayComplain("notify") {
		m.fs.logger.Warn("notify: events are late or missing; more of the same are not logged for a while", "err", err)
	}
}

// replayState implements replay.State.
type replayState struct{ t *TakeoverState }

// Child implements replay.State.
func (s replayState) Child() caller.Thread {
	if s.t.word(headMagic).Load() != stateMagicChild {
		return caller.Thread{}
	}
	return caller.Thread{ID: s.t.half(stateChild).Load(), Started: s.t.word(stateChild + 8).Load(), Namespace: s.t.word(stateChild + 16).Load()}
}

// SetChild implements replay.State. The magic number says whether there is one, so a version that would take its calls for real
// ones cannot take the mount over.
func (s replayState) SetChild(child caller.Thread) {
	if child == (caller.Thread{}) {
		s.t.word(headMagic).Store(stateMagic)
		return
	}
	s.t.half(stateChild).Store(child.ID)
	s.t.word(stateChild + 8).Store(child.Started)
	s.t.word(stateChild + 16).Store(child.Namespace)
	s.t.word(headMagic).Store(stateMagicChild)
}

// Cursor implements replay.State.
func (s replayState) Cursor() client.Cursor {
	return client.Cursor(s.t.text(stateCursors + int(s.t.word(stateCursor).Load()%2)*stateCursorBytes))
}

// SetCursor implements replay.State. It writes beside the last cursor, so a crash leaves one of them whole.
func (s replayState) SetCursor(c client.Cursor) {
	turn := s.t.word(stateCursor)
	if s.t.setText(stateCursors+int((turn.Load()+1)%2)*stateCursorBytes, []byte(c)) == nil {
		turn.Add(1)
	}
}
