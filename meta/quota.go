package meta

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"

	"dfs"
)

// This file counts the use of quotas. The state refuses nothing for a quota, so no acknowledged byte is lost. The leader
// and the mounts hold the limits: see docs/internals/quotas.md.

// QuotaKind says what a quota limits.
type QuotaKind uint8

// Kinds of quotas.
const (
	FolderQuota QuotaKind = 1 + iota // an area, or the root
	UserQuota
	GroupQuota
)

func (k QuotaKind) String() string { return [...]string{"", "folder", "user", "group"}[k&3] }

// QuotaID names a quota.
type QuotaID struct {
	Kind   QuotaKind
	Number uint64 // inode, user or group
}

func (id QuotaID) key() []byte { return key2(kindQuota, uint64(id.Kind), id.Number) }

func (id QuotaID) compare(o QuotaID) int {
	return cmp.Or(cmp.Compare(id.Kind, o.Kind), cmp.Compare(id.Number, o.Number))
}

// Quota is limits with their use.
type Quota struct {
	ID      QuotaID
	Max     dfs.Use // 0: no limit
	Used    dfs.Use
	Counted bool     // else Used has only the changes since the quota began, and the limits do not hold
	Since   dfs.Time // when it began

	Soft     dfs.Use // limits that hold once the use has been above them for Grace seconds; 0: none
	Grace    int64
	Passed   Overdue
	Inherits bool // its limits are those of the default quota
}

func (q *Quota) encode(b []byte) []byte {
	if b = append(b, rowVersion, 0); q.Counted {
		b[len(b)-1] = 1
	}
	for _, n := range [...]int64{q.Max.Bytes, q.Max.Files, q.Used.Bytes, q.Used.Files} {
		b = binary.AppendVarint(b, n)
	}
	if b = appendTime(b, q.Since); q.Soft == (dfs.Use{}) && !q.Inherits {
		return b
	}
	for _, n := range [...]int64{q.Soft.Bytes, q.Soft.Files, q.Grace, q.Passed.Bytes, q.Passed.Files} {
		b = binary.AppendVarint(b, n)
	}
	if q.Inherits {
		return append(b, 1)
	}
	return append(b, 0)
}

func decodeQuota(id QuotaID, b []byte) (*Quota, error) {
	d := decode("quota", b)
	q := &Quota{ID: id, Counted: d.Byte() == 1}
	q.Max, q.Used, q.Since = dfs.Use{Bytes: d.Varint(), Files: d.Varint()}, dfs.Use{Bytes: d.Varint(), Files: d.Varint()}, d.Time()
	if len(d.Left) > 0 {
		q.Soft, q.Grace, q.Passed, q.Inherits = dfs.Use{Bytes: d.Varint(), Files: d.Varint()}, d.Varint(), Overdue{d.Varint(), d.Varint()}, d.Byte() == 1
	}
	return q, d.Done()
}

// Quota finds a quota; nil when there is none.
func (v View) Quota(id QuotaID) (*Quota, error) {
	b, err := v.r.Get(id.key())
	switch {
	case err != nil:
		return nil, err
	case b == nil:
		return v.inherited(id)
	}
	return decodeQuota(id, b)
}

// Quotas lists all quotas. It leaves out users and groups that inherit a default quota and use nothing.
func (v View) Quotas() ([]*Quota, error) { return v.quotasIn(key0(kindQuota), key0(kindQuota+1)) }

func (v View) quotasIn(lo, hi []byte) (list []*Quota, err error) {
	err = v.r.Scan(lo, hi, func(k, b []byte) (bool, error) {
		if len(k) != 17 {
			return false, fmt.Errorf("meta: key %x has the wrong length", k)
		}
		q, err := decodeQuota(QuotaID{QuotaKind(number(k, 0)), number(k, 1)}, b)
		list = append(list, q)
		return true, err
	})
	return list, err
}

// QuotaIDs lists the quotas that an account may count for, the nearest folder first.
func (v View) QuotaIDs(a dfs.Account) (ids []QuotaID, err error) {
	for at := a.Area; at != 0; {
		row, err := v.area(at)
		if err != nil {
			return nil, err
		}
		if ids, at = append(ids, QuotaID{FolderQuota, uint64(at)}), 0; row != nil {
			at = row.above
		}
	}
	return append(ids, QuotaID{FolderQuota, uint64(dfs.RootIno)}, QuotaID{UserQuota, uint64(a.UID)}, QuotaID{GroupQuota, uint64(a.GID)}), nil
}

// QuotasOf lists the quotas of an account, the nearest folder first.
func (v View) QuotasOf(a dfs.Account) (list []*Quota, err error) {
	ids, err := v.QuotaIDs(a)
	for _, id := range ids {
		q, err := v.Quota(id)
		if err != nil {
			return nil, err
		}
		if q != nil {
			list = append(list, q)
		}
	}
	return list, err
}

// charge is what an inode counts for.
type charge struct {
	account dfs.Account
	use     dfs.Use
}

func (in *inode) charge() charge {
	if in.trashed != 0 && !in.held || in.expired {
		return charge{}
	}
	return charge{in.Account(), dfs.Use{Bytes: int64(in.Alloc), Files: 1}}
}

// growth is what changes add to quotas, also to those that do not exist.
type growth map[QuotaID]dfs.Use

// move adds the step from one charge to another.
func (g growth) move(v View, from, to charge) error {
	if from.account == to.account {
		from, to.use = charge{}, to.use.Minus(from.use)
	}
	from.use = dfs.Use{}.Minus(from.use)
	for _, c := range [...]charge{from, to} {
		if c.use == (dfs.Use{}) {
			continue
		}
		ids, err := v.QuotaIDs(c.account)
		if err != nil {
			return err
		}
		for _, id := range ids {
			g[id] = g[id].Plus(c.use)
		}
	}
	return nil
}

// recharge notes what an inode counts for from now on.
func (tx *tx) recharge(in *inode, now charge) error {
	if len(tx.memo.quotas) == 0 || now == in.charged {
		return nil
	}
	if tx.growth == nil {
		tx.growth = growth{}
	}
	was := in.charged
	in.charged = now
	return tx.growth.move(tx.v, was, now)
}

// flushQuotas writes the quotas whose use has changed.
func (tx *tx) flushQuotas() error {
	if tx.growth == nil {
		return nil
	}
	maps.DeleteFunc(tx.growth, func(id QuotaID, u dfs.Use) bool { return !tx.memo.counts(id) || u == dfs.Use{} })
	for _, id := range slices.SortedFunc(maps.Keys(tx.growth), QuotaID.compare) {
		q, err := tx.v.Quota(id)
		if err != nil {
			return err
		}
		q.Used = q.Used.Plus(tx.growth[id])
		if err := tx.putQuota(q); err != nil {
			return err
		}
	}
	return nil
}

// putQuota writes the row of a quota, if the default quota does not say as much.
func (tx *tx) putQuota(q *Quota) error {
	if q.notePassing(tx.c.Time); q.Inherits && q.Used == (dfs.Use{}) {
		bare, err := tx.v.inherited(q.ID)
		if err != nil || bare.Counted && q.Counted {
			return cmp.Or(err, tx.dropQuota(q.ID))
		}
	}
	tx.memo.quotas[q.ID] = true
	return tx.t.Set(q.ID.key(), q.encode(tx.value[:0]))
}

// PutQuota sets the limits of a quota. Without limits it removes the quota, and a user or a group inherits the default one
// again. A folder must be the root or a numbered area, else the command fails with EAGAIN.
type PutQuota struct {
	ID    QuotaID
	Max   dfs.Use
	Soft  dfs.Use
	Grace int64 // seconds
}

// Removes reports whether the command sets no limit.
func (o *PutQuota) Removes() bool { return o.Max == dfs.Use{} && o.Soft == dfs.Use{} }

func (o *PutQuota) valid() bool {
	above := func(soft, hard int64) bool { return hard > 0 && soft > hard }
	return o.ID.Kind >= FolderQuota && o.ID.Kind <= GroupQuota && o.Grace <= GraceMax &&
		min(o.Max.Bytes, o.Max.Files, o.Soft.Bytes, o.Soft.Files, o.Grace) >= 0 && max(o.Max.Bytes, o.Max.Files, o.Soft.Bytes, o.Soft.Files) <= Unlimited &&
		!above(o.Soft.Bytes, o.Max.Bytes) && !above(o.Soft.Files, o.Max.Files)
}

func (o *PutQuota) apply(tx *tx) (Reply, error) {
	if err := tx.needOwn(); err != nil {
		return Reply{}, err
	}
	if !o.valid() {
		return Reply{}, dfs.EINVAL
	}
	q, err := tx.v.Quota(o.ID)
	if err != nil {
		return Reply{}, err
	}
	if o.Removes() {
		return Reply{}, tx.endQuota(o.ID, q)
	}
	rules := dfs.RuleQuotas
	if o.ID.Kind != FolderQuota {
		rules |= dfs.RuleOwnerQuotas
	} else if _, numbered, err := tx.v.Area(dfs.Ino(o.ID.Number)); err != nil || !numbered && o.ID.Number != uint64(dfs.RootIno) {
		return Reply{}, orVerdict(err, dfs.EAGAIN)
	}
	if q == nil {
		q = &Quota{ID: o.ID, Since: tx.c.Time}
	}
	q.Max, q.Soft, q.Grace, q.Inherits = o.Max, o.Soft, o.Grace, false
	if err = cmp.Or(tx.use(rules), tx.putQuota(q)); err == nil && o.ID.IsDefault() {
		err = tx.bequeath(q)
	}
	return Reply{}, err
}

// endQuota removes the limits that an admin has set. q may be nil.
func (tx *tx) endQuota(id QuotaID, q *Quota) error {
	if id.IsDefault() {
		return cmp.Or(tx.bequeath(&Quota{ID: id}), tx.dropQuota(id))
	}
	heir, err := tx.v.inherited(id)
	if err != nil || heir == nil {
		return cmp.Or(err, tx.dropQuota(id))
	}
	q.Max, q.Soft, q.Grace, q.Inherits = heir.Max, heir.Soft, heir.Grace, true
	return tx.putQuota(q)
}

func (tx *tx) dropQuota(id QuotaID) error {
	delete(tx.memo.quotas, id)
	return tx.t.Delete(id.key())
}

// CountQuota adds the use from before a quota began. It does nothing for a quota that is counted, or is another one by now.
type CountQuota struct {
	ID     QuotaID
	Since  dfs.Time
	Before dfs.Use
}

func (o *CountQuota) apply(tx *tx) (Reply, error) {
	if err := tx.needOwn(); err != nil {
		return Reply{}, err
	}
	q, err := tx.v.Quota(o.ID)
	if err != nil || q == nil || q.Counted || q.Since != o.Since {
		return Reply{}, err
	}
	q.Used, q.Counted = q.Used.Plus(o.Before), true
	if err = tx.putQuota(q); err == nil && o.ID.IsDefault() {
		err = tx.bequeath(q) // the rest had no inode before
	}
	return Reply{}, err
}

// readQuotas compares each quota with the inodes that count for it.
func (c *checker) readQuotas() {
	list, err := c.v.Quotas()
	var sums growth
	if err == nil && len(list) > 0 {
		sums, err = c.v.sumUse(func() error { return nil })
	}
	if err != nil {
		c.other("reading quotas: %v", err)
		return
	}
	for _, q := range list {
		if q.Counted && q.Used != sums[q.ID] {
			c.other("the quota of %s %d counts %+v, the inodes have %+v", q.ID.Kind, q.ID.Number, q.Used, sums[q.ID])
		}
		delete(sums, q.ID)
	}
	for id, use := range sums {
		if q, _ := c.v.inherited(id); q != nil && q.Counted && use != (dfs.Use{}) {
			c.other("the default quota does not count %s %d, whose inodes have %+v", id.Kind, id.Number, use)
		}
	}
}

// quotaXattrs has the attributes by which scripts read the quota of a folder, also those written for CephFS.
var quotaXattrs = map[string]func(q *Quota) int64{
	"dfs.quota.bytes":      func(q *Quota) int64 { return q.Max.Bytes },
	"dfs.quota.files":      func(q *Quota) int64 { return q.Max.Files },
	"dfs.quota.used_bytes": func(q *Quota) int64 { return q.Used.Bytes },
	"dfs.quota.used_files": func(q *Quota) int64 { return q.Used.Files },
	"ceph.quota.max_bytes": func(q *Quota) int64 { return q.Max.Bytes },
	"ceph.quota.max_files": func(q *Quota) int64 { return q.Max.Files },
	"ceph.dir.rbytes":      func(q *Quota) int64 { return q.Used.Bytes },
}

func (v View) quotaXattr(in *inode, cred *dfs.Cred, figure func(*Quota) int64) ([]byte, error) {
	q, err := v.Quota(QuotaID{FolderQuota, uint64(in.Ino)})
	if err = errors.Join(err, v.may(in, cred, mayRead)); err != nil || q == nil || !q.Counted {
		return nil, orVerdict(err, dfs.ENODATA)
	}
	return strconv.AppendInt(nil, figure(q), 10), nil
}
