package fuse

import (
	"errors"
	"time"

	"dfs"
	"dfs/internal/activity"
	"dfs/internal/mount/yield"
	"dfs/internal/protocol/access"
	"dfs/internal/protocol/allowance"
	"dfs/internal/receipt"
)

// errUnknown is for a request whose first process died, if its session had ended before the next process came.
var errUnknown = errors.New("the last process of the mount may have carried the request out or not")

// resentWithin is how long the receipts of an earlier process wait for their requests, which the kernel sends first.
const resentWithin = time.Minute

// Value gives the client the premises, the receipt and the call that may yield, during the one call that is the request's effect.
func (r *request) Value(key any) any {
	if _, is := key.(receipt.Key); is {
		return r.receipt.Load()
	}
	if _, is := key.(access.PremisesKey); is && r.premises.inForce {
		return &r.premises.current
	}
	if _, is := key.(yield.Key); is && r.premises.inForce && r.mayYield() {
		return r
	}
	if _, is := key.(activity.OperationKey); is {
		return &r.facts
	}
	if _, is := key.(allowance.ProgramKey); is {
		return r
	}
	return r.Lazy.Value(key)
}

// withReceipt calls fn with the request's receipt. A request does so once at most.
func (r *request) withReceipt(fn func(*receipt.Receipt) error) error {
	mine := r.fs.readers.Receipts.Begin(r.unique)
	if mine.State() == receipt.Unknown {
		return errUnknown
	}
	r.receipt.Store(mine)
	defer r.receipt.Store(nil)
	return fn(mine)
}

// once calls do, unless an earlier process has carried the request out. Then it calls done with the result; done may be nil.
func (r *request) once(do func() error, done func(result uint64) error) error {
	return r.withReceipt(func(mine *receipt.Receipt) error {
		if mine.State() != receipt.Done {
			return r.whileAllowed(do)
		}
		if r.receipt.Store(nil); done == nil {
			return nil
		}
		return done(mine.Result())
	})
}

// changeOnce is once for a request whose reply has the attributes of an inode.
func (r *request) changeOnce(ino dfs.Ino, do func() (dfs.Attr, error)) (attr dfs.Attr, err error) {
	err = r.once(func() error {
		attr, err = do()
		return err
	}, func(uint64) error {
		attr, err = r.fs.client.GetAttr(r, ino)
		return err
	})
	return attr, err
}

// makeOnce is once for a request that makes an inode. mode has the type.
func (r *request) makeOnce(mode uint32, do func() (dfs.Attr, error)) (attr dfs.Attr, err error) {
	err = r.once(func() error {
		attr, err = do()
		return err
	}, func(made uint64) error {
		attr, err = r.fs.client.GetAttr(r, dfs.Ino(made))
		if errors.Is(err, dfs.ESTALE) || errors.Is(err, dfs.ENOENT) { // another mount has removed it since
			attr, err = dfs.Attr{Ino: dfs.Ino(made), Mode: mode}, nil
		}
		return err
	})
	return attr, err
}
