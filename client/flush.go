package client

import "context"

// Flush is close(2) of one descriptor: when it returns, every client sees what was written. Under
// an exclusive lease nothing is written back for that, because another client needs the lease
// first. It reports a lost write once, and Fsync reports it again.
func (f *File) Flush(ctx context.Context) error {
	f.flushed.Store(true)
	if err := f.in.flushStores(ctx); err != nil {
		return err
	}
	f.in.mu.Lock()
	// A program such as mv must hear of full servers before it removes its source. After ReportedFull, the last close discards.
	lastChance := (f.in.data.ReportedFull != nil || f.in.fs.link.Tight.Load()) && f.flags&flagAccess != flagRead
	f.in.mu.Unlock()
	if lastChance || !f.in.fs.leases.Exclusive(f.in.ino) {
		if err := f.in.flush(ctx); err != nil {
			return err // shells ignore it, so it alone gives up no byte
		}
	}
	return f.failure(true)
}
