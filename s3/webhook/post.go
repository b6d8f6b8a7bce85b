package webhook

import (
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net/http"
	"time"

	"dfs"
	"dfs/client/objects"
	"dfs/internal/protocol/receiver"
	"dfs/internal/wait"
	"dfs/proto/metapb"
	"dfs/rpc"
)

const (
	postTimeout = time.Minute // some receivers answer only when they have done their work
	retryFirst  = 100 * time.Millisecond
	retryMost   = 10 * time.Second
	answerBytes = 64 << 10 // read, so that the connection can be used again
	renamedMax  = 4096
)

// poster takes events from the queue, and posts each until the receiver acknowledges it.
type poster struct {
	*delivery
	transport *http.Transport
	caCert    []byte // of the transport
	// renamed has the files that were announced at a rename. A mount may send that before the close, which is then no news.
	renamed map[announced]bool
}

type announced struct{ bucket, key, etag string }

func (p *poster) run(ctx context.Context) {
	p.renamed = map[announced]bool{}
	defer p.hangUp()
	for {
		select {
		case <-ctx.Done():
			return
		case e := <-p.queue:
			p.finish(e, p.isRepeat(e) || p.insist(e))
		}
	}
}

func (p *poster) isRepeat(e *event) bool {
	file := announced{e.stream.bucket, e.key, e.etag}
	defer delete(p.renamed, file)
	return e.source == closed && p.renamed[file]
}

// insist posts an event until it is acknowledged, or its stream ends. It skips none: a receiver that answers 400 may only be
// misconfigured.
func (p *poster) insist(e *event) (acknowledged bool) {
	var body []byte
	var err error
	ctx := e.stream.ctx
	for pause := range wait.Backoff(retryFirst, retryMost) {
		if ctx.Err() != nil { // before try, which would move the cursor past the earlier events that were dropped
			break
		}
		address, first := p.try(e, err), err == nil
		if err = nil; body == nil {
			body, err = p.describe(ctx, e)
		}
		if err == nil {
			err = p.post(ctx, address, body)
			p.cfg.Posted(p.name, err == nil)
		}
		if err == nil {
			return true
		}
		if p.try(e, err); first && ctx.Err() == nil {
			p.cfg.Logger.Warn("cannot post to a webhook, and tries again", "webhook", p.name, "bucket", e.stream.bucket, "key", e.key, "err", err)
		}
		wait.For(ctx, pause)
	}
	return false
}

// describe returns the body of the post. It reads the object for what the feed lacks: the metadata, and after a rename the
// bytes that the mount had not sent yet. A file that a mount has closed needs no read, which would recall its leases.
func (p *poster) describe(ctx context.Context, e *event) ([]byte, error) {
	entry, err := p.cfg.Store.Named(ctx, e.stream.bucket)
	if err != nil {
		return nil, err
	}
	o := &objects.Object{}
	if entry != nil && (e.source == published || e.source == renamed) {
		found, err := ownersView(p.cfg.Store, entry).Find(ctx, e.key, false)
		switch {
		case err != nil && !rpc.IsVerdict(err), errors.Is(err, context.DeadlineExceeded):
			return nil, fmt.Errorf("cannot read an object: %w", err)
		case err != nil, found.Attr.Ino != dfs.Ino(e.ino): // it is gone, and the event has what the feed has noted
		case e.source == renamed:
			o, e.etag, e.size, e.version = found, found.ETag(), uint64(found.Size()), found.Version
		case found.ETag() == e.etag:
			o, e.version = found, cmp.Or(e.version, found.Version)
		}
	}
	if e.source == renamed {
		if len(p.renamed) >= renamedMax {
			clear(p.renamed)
		}
		p.renamed[announced{e.stream.bucket, e.key, e.etag}] = true
	}
	return p.payload(e, cmp.Or(entry, &metapb.Bucket{}), o)
}

// post makes one try. Its error has neither the URL nor text of the receiver, because viewers of the cluster see it.
func (p *poster) post(ctx context.Context, to receiver.Address, body []byte) error {
	if to.URL == "" {
		return errors.New("the masters have lost the authority that has sealed its address: run 'dfs s3 webhook add --replace'")
	}
	bounded, cancel := context.WithTimeout(ctx, postTimeout)
	defer cancel()
	req, err := http.NewRequestWithContext(bounded, http.MethodPost, to.URL, bytes.NewReader(body))
	if err != nil {
		return errors.Unwrap(err)
	}
	req.Header = http.Header{"Content-Type": {"application/json"}, "User-Agent": {"dfs"}}
	if to.Token != "" {
		req.Header.Set("Authorization", to.Authorization())
	}
	// A redirect could lead the gateway, and the token, to an address that no admin has named.
	c := http.Client{Transport: p.transportFor(to), CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }}
	answer, err := c.Do(req)
	switch {
	case err == nil:
	case bounded.Err() != nil:
		return fmt.Errorf("the receiver has not answered within %v", postTimeout)
	case errors.Is(err, io.EOF):
		return errors.New("the receiver hangs up without an answer: see its log")
	default:
		return errors.Unwrap(err) // of a url.Error
	}
	defer answer.Body.Close()
	_, _ = io.CopyN(io.Discard, answer.Body, answerBytes) // only the status counts
	switch code := answer.StatusCode; code / 100 {
	case 2:
		return nil
	case 3:
		return fmt.Errorf("the receiver answers %d, but dfs follows no redirect: give the webhook the final URL", code)
	default:
		return fmt.Errorf("the receiver answers %d %s", code, http.StatusText(code))
	}
}

func (p *poster) transportFor(to receiver.Address) http.RoundTripper {
	if p.cfg.Transport != nil {
		return p.cfg.Transport
	}
	if p.transport == nil || !bytes.Equal(p.caCert, to.CACert) {
		p.hangUp()
		p.transport, p.caCert = http.DefaultTransport.(*http.Transport).Clone(), to.CACert
		p.transport.TLSClientConfig = &tls.Config{RootCAs: to.Roots(), MinVersion: tls.VersionTLS12}
	}
	return p.transport
}

func (p *poster) hangUp() {
	if p.transport != nil {
		p.transport.CloseIdleConnections()
	}
}
