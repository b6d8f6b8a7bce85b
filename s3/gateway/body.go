package gateway

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"errors"
	"io"
	"math"
	"sync"
	"time"

	"github.com/gofiber/fiber/v3"
	"github.com/versity/versitygw/s3api/middlewares"
	"github.com/versity/versitygw/s3api/utils"
	"github.com/versity/versitygw/s3err"

	"dfs/rpc"
)

// Bounds of a body.
const (
	documentMax   = 4 << 20  // the completion of 10,000 parts fits
	documentSmall = 64 << 10 // a document up to this size is never refused for memory
	drainBytes    = 64 << 20
	drainTime     = 2 * time.Second
)

// body is the body of a request. It keeps its end, because the server's stream would read on into the next request.
type body struct {
	from io.Reader
	end  error
}

func (b *body) Read(p []byte) (n int, _ error) {
	if b.end == nil {
		n, b.end = b.from.Read(p)
	}
	return n, b.end
}

func (r *request) beginBody() {
	r.conn.beginBody()
	if r.body.from = r.http.Request.BodyStream(); r.body.from == nil || r.length() == 0 {
		r.body.end = io.EOF
	}
	r.tell(utils.ContextKeyBodyReader, &r.body)
	if r.body.end == nil && utils.IsUnsignedStreamingPayload(r.header("X-Amz-Content-Sha256")) && r.http.IsPut() {
		r.tell(utils.ContextKeyBodyReader, &joinedChunks{from: bufio.NewReaderSize(&r.body, 2*chunkMin)})
	}
}

// length returns the size of the body; -1 if it comes in chunks.
func (r *request) length() int64 { return int64(r.http.Request.Header.ContentLength()) }

// endBody reads the rest of the body, if that is quick. Many clients read no refusal before they have sent all.
func (r *request) endBody() {
	if r.body.end == nil && r.length() <= drainBytes {
		r.conn.allowed, r.conn.until = math.MaxInt64, time.Now().Add(drainTime)
		_, _ = io.CopyN(io.Discard, &r.body, drainBytes+1) // the answer stays the same
	}
	if r.conn.inBody, r.body.end = false, cmp.Or(r.body.end, io.ErrClosedPipe); r.body.end != io.EOF {
		r.http.SetConnectionClose()
	}
}

// streams reports whether the gateway reads the body only after it has checked the rights. So strangers hold little memory.
func (r *request) streams() bool {
	return r.operation.has(objectBody) || r.operation.has(largeBody) && r.length() > documentSmall
}

func (r *request) readSmallDocument() error {
	if r.body.end != nil || r.streams() {
		return nil
	}
	return r.readDocument(documentSmall)
}

func (r *request) readLargeDocument() error {
	if r.operation.has(objectBody) || !r.streams() {
		return nil
	}
	if err := r.readDocument(documentMax); err != nil {
		return err
	}
	return r.reauthorize()
}

// readDocument reads a body that is no object. The library would read any size into memory.
func (r *request) readDocument(most int64) error {
	n := r.length()
	if n > most {
		return s3err.GetMaxMessageLengthExceeded(most)
	} else if n > documentSmall {
		if err := r.holdMemory(4 * n); err != nil { // with what is parsed of it
			return err
		}
	}
	r.conn.allowed += most
	text, err := io.ReadAll(io.LimitReader(utils.ContextKeyBodyReader.Get(&r.routed).(io.Reader), most+1))
	switch {
	case int64(len(text)) > most:
		return s3err.GetMaxMessageLengthExceeded(most)
	case errors.As(err, new(s3err.S3Error)):
		return err
	case err != nil || int64(len(text)) < n:
		return apiError(s3err.ErrIncompleteBody)
	}
	r.endBody()
	r.http.Request.SetBodyRaw(text)
	return nil
}

// checkSums compares a document with the sums in its headers. For an object it arranges that the last read does so.
func (r *request) checkSums() error {
	op := r.operation
	if op.has(needsSum) || r.http.IsPut() && (op.has(objectBody|needsBody) || r.length() > 0) {
		return middlewares.VerifyChecksums(op.has(objectBody), op.has(needsBody), op.has(needsSum))(&r.routed)
	}
	return nil
}

func (r *request) holdMemory(n int64) error {
	if n <= documentSmall {
		return nil
	}
	ctx, cancel := context.WithTimeout(r.ctx, drainTime)
	defer cancel()
	if r.documents.Acquire(ctx, n) != nil {
		return apiError(s3err.ErrSlowDown)
	}
	r.held += n
	return nil
}

func (r *request) sendDocument() error {
	err := r.holdMemory(int64(len(r.document)))
	if err == nil {
		r.http.SetContentType(fiber.MIMEApplicationXML)
		r.http.SetBodyStream(r.answerWith(bytes.NewReader(r.document), func() { rpc.Free(r.document) }), len(r.document))
	}
	return err
}

type source interface {
	io.Reader
	io.WriterTo
}

// answer is the body of an answer, which the server sends after the handler has returned.
type answer struct {
	source
	close func()
}

func (r *request) answerWith(s source, free func()) *answer {
	r.users++
	return &answer{s, sync.OnceFunc(func() { free(); r.leave() })}
}

func (a *answer) Close() error {
	a.close()
	return nil
}
