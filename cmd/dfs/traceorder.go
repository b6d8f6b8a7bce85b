package main

import (
	"slices"
	"time"
)

// traceDelay is how long an operation waits for earlier ones of other clients. Each client reports once a second.
const traceDelay = 1250 * time.Millisecond

// mergeByTime prints the operations of all batches in the order in which they began, until batches is closed. An
// operation that is reported more than traceDelay after a later one is printed out of order.
func mergeByTime(batches <-chan []operationView, emit func(operationView) error) error {
	type delayed struct {
		op  operationView
		due time.Time
	}
	var waiting []delayed
	tick := time.NewTicker(traceDelay / 5)
	defer tick.Stop()
	for open := true; open; {
		var batch []operationView
		select {
		case batch, open = <-batches:
			due := time.Now().Add(traceDelay)
			for _, op := range batch {
				waiting = append(waiting, delayed{op, due})
			}
			if open {
				continue
			}
		case <-tick.C:
		}
		slices.SortFunc(waiting, func(a, b delayed) int { return a.op.Time.Compare(b.op.Time) })
		n, now := len(waiting), time.Now()
		for open && n > 0 && waiting[n-1].due.After(now) {
			n--
		}
		for _, d := range waiting[:n] {
			if err := emit(d.op); err != nil {
				return err
			}
		}
		waiting = slices.Delete(waiting, 0, n)
	}
	return nil
}
