package meta

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"strconv"

	"dfs"
)

// This file counts the use of quotas. The state refuses nothing for a quota, so no acknowledged byte is lost. The leader
// and the mounts hold the limits: see docs/quotas.md.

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

// Quota is limits with their use.
type Quota struct {
	ID      QuotaID
	Max     dfs.Use // 0: no limit
	Used    dfs.Use
	Counted bool     // else Used has only the changes since the quota began, and the limits do not hold
	Since   dfs.Time // when it began
}

// Unlimited is the room where there is no limit. Sums of it do not overflow.
const Unlimited = math.MaxInt64 >> 4

// Room returns what may be added. It is negative above a limit.
func (q *Quota) Room() dfs.Use {
	room := dfs.Use{Bytes: Unlimited, Files: Unlimited}
	if q.Counted && q.Max.Bytes > 0 {
		room.Bytes = q.Max.Bytes - q.Used.Bytes
	}
	if q.Counted && q.Max.Files > 0 {
		room.Files = q.Max.Files - q.Used.Files
	}
	return room
}

func (q *Quota) encode(b []byte) []byte {
	if b = append(b, rowVersion, 0); q.Counted {
		b[len(b)-1] = 1
	}
	for _, n := range [...]int64{q.Max.Bytes, q.Max.Files, q.Used.Bytes, q.Used.Files} {
		b = binary.AppendVarint(b, n)
	}
	return appendTime(b, q.Since)
}

func decodeQuota(id QuotaID, b []byte) (*Quota, error) {
	d := decode("quota", b)
	q := &Quota{ID: id, Counted: d.byte() == 1}
	q.Max, q.Used, q.Since = dfs.Use{Bytes: d.varint(), Files: d.varint()}, dfs.Use{Bytes: d.varint(), Files: d.varint()}, d.time()
	return q, d.done()
}

// Quota finds a quota; nil when there is none.
func (v View) Quota(id QuotaID) (*Quota, error) {
	b, err := v.r.Get(id.key())
	if err != nil || b == nil {
		return nil, err
	}
	return decodeQuota(id, b)
}

// Quotas lists all quotas.
func (v View) Quotas() (list []*Quota, err error) {
	err = v.r.Scan(key0(kindQuota), key0(kindQuota+1), func(k, b []byte) (bool, error) {
		if len(k) != 17 {
			return false, fmt.Errorf("meta: key %x has the wrong length", k)
		}
		q, err := decodeQuota(QuotaID{QuotaKind(number(k, 0)), number(k, 1)}, b)
		list = append(list, q)
		return true, err
	})
	return list, err
}

// quotaIDs lists the quotas that an account may count for, the nearest folder first.
func (v View) quotaIDs(a dfs.Account) (ids []QuotaID, err error) {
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
	ids, err := v.quotaIDs(a)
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
	if in.trashed != 0 || in.expired {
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
		ids, err := v.quotaIDs(c.account)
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
	maps.DeleteFunc(tx.growth, func(id QuotaID, u dfs.Use) bool { return !tx.memo.quotas[id] || u == dfs.Use{} })
	for _, id := range slices.SortedFunc(maps.Keys(tx.growth), func(a, b QuotaID) int { return cmp.Or(cmp.Compare(a.Kind, b.Kind), cmp.Compare(a.Number, b.Number)) }) {
		q, err := tx.v.Quota(id)
		if err != nil {
			return err
		}
		q.Used = q.Used.Plus(tx.growth[id])
		if err := tx.t.Set(id.key(), q.encode(tx.value[:0])); err != nil {
			return err
		}
	}
	return nil
}

// PutQuota sets the limits of a quota. Without limits it removes the quota. A folder must be the root or a numbered area,
// else the command fails with EAGAIN.
type PutQuota struct {
	ID  QuotaID
	Max dfs.Use
}

func (o *PutQuota) apply(tx *tx) (Reply, error) {
	if err := tx.needOwn(); err != nil {
		return Reply{}, err
	}
	if o.ID.Kind < FolderQuota || o.ID.Kind > GroupQuota || min(o.Max.Bytes, o.Max.Files) < 0 || max(o.Max.Bytes, o.Max.Files) > Unlimited {
		return Reply{}, dfs.EINVAL
	}
	if o.Max == (dfs.Use{}) {
		return Reply{}, tx.dropQuota(o.ID)
	}
	rules := dfs.RuleQuotas
	if o.ID.Kind != FolderQuota {
		rules |= dfs.RuleOwnerQuotas
	} else if _, numbered, err := tx.v.Area(dfs.Ino(o.ID.Number)); err != nil || !numbered && o.ID.Number != uint64(dfs.RootIno) {
		return Reply{}, orVerdict(err, dfs.EAGAIN)
	}
	q, err := tx.v.Quota(o.ID)
	if err != nil {
		return Reply{}, err
	}
	if q == nil {
		q = &Quota{ID: o.ID, Since: tx.c.Time}
	}
	q.Max, tx.memo.quotas[o.ID] = o.Max, true
	return Reply{}, cmp.Or(tx.use(rules), tx.t.Set(o.ID.key(), q.encode(nil)))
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
	return Reply{}, tx.t.Set(o.ID.key(), q.encode(nil))
}

// sumUse sums up all inodes for the quotas that they may count for. It stops when stop fails.
func (v View) sumUse(stop func() error) (growth, error) {
	accounts := map[dfs.Account]dfs.Use{}
	err := v.r.Scan(key0(kindInode), key0(kindInode+1), func(k, b []byte) (bool, error) {
		in, err := decodeInode(dfs.Ino(number(k, 0)), b)
		c := in.charge()
		accounts[c.account] = accounts[c.account].Plus(c.use)
		return true, cmp.Or(err, stop())
	})
	sums := growth{}
	for account, use := range accounts {
		err = cmp.Or(err, sums.move(v, charge{}, charge{account, use}))
	}
	return sums, err
}

// Uncounted returns the commands that finish new quotas. If there are any, it reads all inodes, until stop fails.
func (v View) Uncounted(stop func() error) (ops []*CountQuota, err error) {
	list, err := v.Quotas()
	if list = slices.DeleteFunc(list, func(q *Quota) bool { return q.Counted }); err != nil || len(list) == 0 {
		return nil, err
	}
	sums, err := v.sumUse(stop)
	for _, q := range list {
		ops = append(ops, &CountQuota{ID: q.ID, Since: q.Since, Before: sums[q.ID].Minus(q.Used)})
	}
	return ops, err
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
