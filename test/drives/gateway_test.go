package drives

import (
	"bytes"
	"fmt"
	"io"
	"sync"
	"testing"
	"time"

	"dfs"
	"dfs/client"
	"dfs/client/objects"
	"dfs/object"
	"dfs/proto/metapb"
	"dfs/rpc"
)

// paced takes the time that a core needs for the MD5 of an upload.
type paced struct{ io.Reader }

func (p paced) Read(b []byte) (int, error) {
	n, err := p.Reader.Read(b)
	time.Sleep(Model{Rate: 500 * mib}.Transfer(int64(n)))
	return n, err
}

// upload has each caller of one gateway put n objects.
func (r *rig) upload(callers, n int, size int64) result {
	body := make([]byte, size)
	return r.measure(1, int64(callers*n)*size, func(fs *client.FS, _ int) {
		store := objects.Start(fs)
		var wg sync.WaitGroup
		for caller := range callers {
			wg.Go(func() {
				for i := range n {
					b := store.Bucket(&metapb.Scope{Path: []byte("/"), Actor: &metapb.Actor{Cred: rpc.CredToProto(dfs.Cred{}), Path: []byte("/")}})
					target := &objects.Target{Key: fmt.Sprint(size, "-", caller, "-", i), Size: size}
					_, err := b.Put(r.t.Context(), target, paced{bytes.NewReader(body)}, func() object.Digest { return object.Digest{ETag: "0"} })
					r.ok(err)
				}
			})
		}
		wg.Wait()
		r.ok(store.Close())
	})
}

// The AWS CLI sends ten parts of 8 MiB at once. None of them is long enough to count as a stream.
func TestPartsOfAnUploadUseManyDisks(t *testing.T) {
	shape{model: ssd, servers: 3, disks: 12, policy: "copies=3"}.run(t, func(r *rig) {
		r.atLeast("MiB/s", r.upload(10, 3, 8*mib).rate(), 400) // a single lane gives 270
	})
}
