package volumes

import (
	"cmp"
	"context"
	"errors"
	"path"
	"slices"
	"strings"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"dfs"
	"dfs/auth"
	"dfs/meta"
	"dfs/meta/leader"
	"dfs/proto/volumepb"
	"dfs/rpc"
)

// This file admits nodes to volumes, and lets them open sessions.

// Bounds of admissions.
const (
	admissionsMax = 1 << 17
	podsMax       = 16 // that one names
)

func checkAdmission(volume, node string) error {
	if volume == "" || len(volume) >= dfs.PathMax {
		return invalid("an admission needs the id of a volume, or a path of less than %d bytes", dfs.PathMax)
	}
	if err := auth.CheckNode(node); err != nil {
		return invalid("%v", err)
	}
	return nil
}

func (l *Leader) admit(ctx context.Context, req *volumepb.AdmitRequest) (*volumepb.Admission, error) {
	folder, err := l.controlled(ctx)
	if err = cmp.Or(err, checkAdmission(req.Volume, req.Node)); err != nil {
		return nil, err
	}
	a := &volumepb.Admission{Volume: req.Volume, Node: req.Node, ReadOnly: req.ReadOnly, Exclusive: req.Exclusive, Claim: leader.CutText(req.Claim)}
	for _, pod := range req.Pods[:min(len(req.Pods), podsMax)] {
		a.Pods = append(a.Pods, leader.CutText(pod))
	}
	key := keyOf(folder, req.Volume, req.Node)
	ctx, done, err := l.begin(ctx, lockName{admissionLock, key})
	if err != nil {
		return nil, err
	}
	defer done()
	row := &volumepb.AdmissionRow{Folder: uint64(folder), Admission: a}
	for {
		err := l.enroll(ctx, key, row)
		if !errors.Is(err, errOtherRights) {
			return a, err
		}
		if err := l.withdrawLocked(ctx, key); err != nil {
			return nil, err
		}
	}
}

// errOtherRights says that the sessions of an admission have rights which its next row does not give.
var errOtherRights = errors.New("the admission has other rights")

// enroll fills in the row of an admission, and writes it. The caller holds its lock.
func (l *Leader) enroll(ctx context.Context, key uint64, row *volumepb.AdmissionRow) error {
	a := row.Admission
	top, subject, unlock, err := l.holdSubject(ctx, a.Volume)
	if err != nil {
		return err
	}
	defer unlock()
	row.Top, row.Subject = uint64(top), subject
	old := l.admitted.get(key)
	switch {
	case old == nil && l.admitted.count() >= admissionsMax:
		return status.Errorf(codes.ResourceExhausted, "there are %d admissions already", admissionsMax)
	case old == nil:
	case old.Folder != row.Folder || old.Admission.Node != a.Node || old.Admission.Volume != a.Volume:
		return status.Error(codes.AlreadyExists, "another admission has the same hash: use another node")
	case proto.Equal(old, row):
		return nil
	case old.Top != row.Top || a.ReadOnly && !old.Admission.ReadOnly:
		return errOtherRights
	}
	for _, other := range l.admitted.to(subject) {
		b := other.Admission
		if sameNode := b.Node == a.Node && other.Folder == row.Folder; !sameNode && (a.Exclusive || b.Exclusive) {
			return unmet("node %s still uses this volume, which is for one node at a time: end its pods there, or use the access mode ReadWriteMany", b.Node)
		}
	}
	if err := l.putAdmission(key, row); err != nil {
		return err
	}
	if old == nil {
		l.note(ctx, "node %s is admitted to volume %.200q of claim %.200q", a.Node, a.Volume, a.Claim)
	}
	return nil
}

func (l *Leader) putAdmission(key uint64, row *volumepb.AdmissionRow) (err error) {
	if row == nil {
		err = l.put(meta.AdmissionTable, key, nil)
	} else {
		err = l.put(meta.AdmissionTable, key, row)
	}
	if err == nil {
		l.admitted.set(key, row)
	}
	return err
}

// holdSubject finds the files that an admission names. No other admission to them changes until unlock.
func (l *Leader) holdSubject(ctx context.Context, volume string) (top dfs.Ino, subject uint64, unlock func(), err error) {
	if !strings.HasPrefix(volume, "/") {
		x, unlock, err := l.holdVolume(ctx, volume)
		if err != nil {
			return 0, 0, nil, err
		}
		return x.Top, subjectOf(x.Volume), unlock, nil
	}
	if top, err = l.subvolumeAt(ctx, volume); err == nil {
		unlock, err = l.locks.lock(ctx, lockName{subjectLock, uint64(top)})
	}
	return top, uint64(top), unlock, err
}

// subvolumeAt finds a folder below that of the caller, and makes it a subvolume. The last "#" begins a label, so that one node can
// have several admissions to a folder.
func (l *Leader) subvolumeAt(ctx context.Context, text string) (dfs.Ino, error) {
	if i := strings.LastIndexByte(text, '#'); i >= 0 {
		text = text[:i]
	}
	if slices.Contains(strings.Split(text, "/"), "..") {
		return 0, invalid(`%.200q: a path cannot have "..": it begins at the folder of the driver`, text)
	}
	if first, _, deeper := strings.Cut(path.Clean(text)[1:], "/"); deeper { // it would pass the fence of that volume
		if x, err := l.volume(ctx, keyOf(folderOf(ctx), first)); err != nil || x != nil {
			return 0, cmp.Or(err, invalid("%.200q lies in the volume of a claim: use that claim, with subPath", text))
		}
	}
	at := dfs.Attr{Ino: folderOf(ctx)}
	for name := range strings.FieldsFuncSeq(path.Clean(text), func(r rune) bool { return r == '/' }) {
		err := l.term.Leases.AwaitDowngrade(ctx, 0, at.Ino)
		if folder := at.Ino; err == nil {
			err = l.group.Read(ctx, func(v meta.View) (err error) {
				at, err = v.Lookup(dfs.Cred{Checked: true}, folder, name)
				return err
			})
		}
		if err != nil || !at.IsDir() {
			return 0, cmp.Or(failureOf(err), status.Errorf(codes.NotFound, "the folder of the driver has no folder %.200q: make it first. A symlink does not count", text))
		}
	}
	_, numbered, err := l.cfg.Subvolumes.Begin(ctx, at.Ino)
	if err == nil && !numbered {
		err = atWork("the masters are preparing the folder %.200q, once", text)
	}
	return at.Ino, err
}

func (l *Leader) listAdmissions(ctx context.Context, req *volumepb.AdmissionsRequest) (*volumepb.AdmissionsReply, error) {
	p, err := newPage(req.After, req.Limit)
	if err != nil {
		return nil, err
	}
	out := &volumepb.AdmissionsReply{}
	for _, a := range l.admitted.all() {
		if a.key < p.from || !sees(ctx, dfs.Ino(a.Folder)) {
			continue
		}
		if !p.takes(a.key, proto.Size(a.Admission)) {
			break
		}
		out.Admissions = append(out.Admissions, a.Admission)
	}
	out.Next = p.next
	return out, l.confirm(ctx)
}

// Rights is what an admission gives the sessions of a node.
type Rights struct {
	Key       uint64 // of the admission
	Subvolume dfs.Ino
	Restrict  dfs.Restrictions
	Volume    string // as Admit got it
	Claim     string
	Pods      []string
}

// Rights returns what an admission gives; ok is false if there is none.
func (l *Leader) Rights(key uint64) (r Rights, ok bool) {
	row := l.admitted.get(key)
	if row == nil {
		return r, false
	}
	r = Rights{Key: key, Subvolume: dfs.Ino(row.Top), Volume: row.Admission.Volume, Claim: row.Admission.Claim, Pods: row.Admission.Pods}
	if row.Admission.ReadOnly || r.Subvolume.InSnapshot() {
		r.Restrict = dfs.ReadOnly
	}
	return r, true
}

// Enter finds the admission under which a node may open a session. No withdrawal begins until done, so the caller must
// have told Config.SessionsOf of the session by then.
func (l *Leader) Enter(ctx context.Context, node auth.Identity, volume string) (r Rights, done func(), err error) {
	key := keyOf(node.Area, volume, node.Node)
	open := func() bool {
		row := l.admitted.get(key)
		if row == nil || row.Ending {
			return false
		}
		return dfs.Ino(row.Folder) == node.Area && row.Admission.Node == node.Node && row.Admission.Volume == volume
	}
	if open() { // else it would wait for a withdrawal in vain
		if done, err = l.locks.lock(ctx, lockName{admissionLock, key}); err != nil {
			return r, nil, err
		}
		if open() {
			r, _ = l.Rights(key)
			return r, done, nil
		}
		done()
	}
	return r, nil, cmp.Or(l.confirm(ctx), rpc.ErrNotAdmitted)
}
