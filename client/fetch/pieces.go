package fetch

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"dfs"
	"dfs/chunk/code"
	"dfs/rpc"
)

// fetchPiece reads [lo, hi) of data fragment want, from its server or from k others, whichever is
// there first. It asks the others if the server lacks the fragment, is late, or is known to be
// much slower than they are. For each of them that fails or is late, it asks one more.
func (fr *Fetcher) fetchPiece(ctx context.Context, m *dfs.ClusterMap, e dfs.FileExtent, want, lo, hi int) (int, []byte, error) {
	layout := e.Chunk.Layout()
	// Whole pages, so that all pieces are equally long.
	lo -= lo % dfs.PageBytes
	hi = min((hi+dfs.PageBytes-1)&^(dfs.PageBytes-1), layout.FragmentLen(int(e.RecordLen)))
	all := fr.sources(m, e.Chunk, 0)
	bound := fr.healthOf(e.Chunk).hedge(all, layout.Data(), hi-lo, time.Now())
	p := &pieces{fr: fr, e: e, want: want, lo: lo, hi: hi, got: make([][]byte, layout.Width()), answers: make(chan piece, len(all)), left: all}
	defer p.close()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	if i := slices.IndexFunc(all, func(s source) bool { return s.position == want }); i >= 0 {
		src := all[i]
		p.left = slices.Delete(all, i, i+1)
		if src.rank < rankSlow || src.rank < rankFailed && !fr.healthOf(e.Chunk).outrun(src, p.left, layout.Data(), hi-lo, time.Now()) {
			p.direct = true
			p.ask(ctx, src)
		} else {
			p.left = append(p.left, src) // other servers answer sooner
		}
	}
	t := time.NewTimer(bound)
	defer t.Stop()
	for wait := bound; ; {
		for p.lacks() && len(p.left) > 0 && ctx.Err() == nil {
			src := p.left[0]
			p.left = p.left[1:]
			p.ask(ctx, src)
		}
		if p.asked == 0 {
			return 0, nil, p.failure(ctx)
		}
		select {
		case a := <-p.answers:
			if p.take(a); p.got[want] != nil || p.have == layout.Data() {
				return p.result()
			}
		case <-t.C:
			if wait < hedgeMax && !fr.healthOf(e.Chunk).mayHedge() {
				t.Reset(hedgeMax - wait)
				wait = hedgeMax
				continue
			}
			p.round, p.direct, p.timely = p.round+1, false, 0
			t.Reset(wait)
		}
	}
}

// pieces is one read of a data fragment, from its server or from k others.
type pieces struct {
	fr      *Fetcher
	e       dfs.FileExtent
	want    int
	lo, hi  int
	left    []source // not asked yet, best first
	answers chan piece
	wg      sync.WaitGroup

	got    [][]byte // by position; nil: no answer yet
	have   int      // of them
	asked  int      // servers that have not answered
	direct bool     // one of them has the fragment itself, and is not late
	timely int      // others of them that are not late
	round  int      // those asked in earlier rounds are late
	absent int      // servers that do not have their fragment
	err    error    // the last one
	damage error    // the last error about damaged bytes
}

// piece is an answer.
type piece struct {
	src   source
	round int
	data  []byte
	err   error
}

// lacks reports whether another server must be asked.
func (p *pieces) lacks() bool {
	return !p.direct && p.have+p.timely < p.e.Chunk.Layout().Data()
}

func (p *pieces) ask(ctx context.Context, src source) {
	p.asked++
	if !p.direct {
		p.timely++
	}
	round := p.round
	p.wg.Go(func() {
		off, data, err := p.fr.readFragment(ctx, src, p.e, p.lo, p.hi)
		if err == nil && (off != p.lo || len(data) != p.hi-p.lo) {
			rpc.Free(data)
			data, err = nil, fmt.Errorf("server %s answered %d bytes at %d: %w", src.server, len(data), off, dfs.EIO)
		}
		p.answers <- piece{src, round, data, err}
	})
}

func (p *pieces) take(a piece) {
	p.asked--
	switch {
	case p.direct: // no other server is needed then
		p.direct = false
	case a.round == p.round:
		p.timely--
	}
	if a.err == nil {
		p.got[a.src.position] = a.data
		p.have++
		return
	}
	if rpc.IsVerdict(a.err) {
		p.absent++
	}
	if errors.Is(a.err, dfs.EIO) {
		p.damage = a.err
	}
	p.err = a.err
}

func (p *pieces) result() (int, []byte, error) {
	if data := p.got[p.want]; data != nil {
		p.got[p.want] = nil
		return p.lo, data, nil
	}
	data, err := code.Rebuild(p.e.Chunk.Layout(), p.got, p.want)
	if err != nil {
		return 0, nil, err
	}
	return p.lo, data, nil
}

func (p *pieces) failure(ctx context.Context) error {
	if p.err == nil {
		p.err = context.Cause(ctx)
	}
	layout := p.e.Chunk.Layout()
	err := fmt.Errorf("%d of %d fragments can be read: %w", p.have, layout.Data(), p.err)
	if p.absent > layout.Parity() {
		return fmt.Errorf("%w: %d of %d fragments can be read: %w", ErrGone, p.have, layout.Data(), cmp.Or(p.damage, p.err))
	}
	return err
}

// close waits for servers that have not answered, whose context has ended, and frees what they have
// sent.
func (p *pieces) close() {
	p.wg.Wait()
	for range p.asked {
		rpc.Free((<-p.answers).data)
	}
	for _, b := range p.got {
		rpc.Free(b)
	}
}
