package fetch

import "sync/atomic"

// Thrift lets a kind of prefetch go on while programs use what it brings. Each use earns some, and each prefetch spends
// some. The zero value allows one prefetch. It is safe for concurrent use.
type Thrift struct{ balance atomic.Int64 }

// Earn adds n, unless the balance has reached most. So a long good run does not pay for a long bad one.
func (t *Thrift) Earn(n, most int64) {
	if room := most - t.balance.Load(); room > 0 {
		t.balance.Add(min(n, room))
	}
}

// Spend takes n, and reports true, unless earlier prefetches are still owed.
func (t *Thrift) Spend(n int64) bool {
	if t.balance.Load() < 0 {
		return false
	}
	t.balance.Add(-n)
	return true
}
