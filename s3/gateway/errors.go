package gateway

import (
	"context"
	"errors"
	"io"
	"net/http"
	"os"

	"github.com/gofiber/fiber/v3"
	"github.com/valyala/fasthttp"
	"github.com/versity/versitygw/s3err"

	"dfs"
	"dfs/object"
)

var errTimeout = s3err.APIError{Code: "RequestTimeout", HTTPStatusCode: http.StatusBadRequest, Description: "The body came too slowly: send at least 1 KiB a second, without a pause of 20 seconds."}

func apiError(code s3err.ErrorCode) error { return s3err.GetAPIError(code) }

func refusal(status int, code, text string) error {
	return s3err.APIError{Code: code, Description: text, HTTPStatusCode: status}
}

func invalid(text string) error { return refusal(http.StatusBadRequest, "InvalidArgument", text) }
func denied(text string) error  { return refusal(http.StatusForbidden, "AccessDenied", text) }

func notImplemented(what string) error {
	return refusal(http.StatusNotImplemented, "NotImplemented", "dfs does not implement "+what+".")
}

// verdicts has S3's word for each verdict. All other failures may pass, and clients try again.
var verdicts = map[dfs.Errno]error{
	dfs.ENOENT:      apiError(s3err.ErrNoSuchKey),
	dfs.ENXIO:       apiError(s3err.ErrNoSuchBucket),
	dfs.EACCES:      denied("The permissions of a file or folder do not allow this to the user of the key."),
	dfs.EPERM:       denied("The file or its folder is immutable or append-only (see lsattr on a mount), or the folder is sticky and the file belongs to another user."),
	dfs.EROFS:       denied("This gateway is read-only, or the folder is a mirror or a demoted source."),
	dfs.EINVAL:      invalid("A parameter is too long, or is not UTF-8."),
	dfs.E2BIG:       apiError(s3err.ErrMetadataTooLarge),
	dfs.EFBIG:       apiError(s3err.ErrContentLengthMismatch),
	dfs.EDQUOT:      refusal(http.StatusForbidden, "QuotaExceeded", "A quota of the folder, the user or the group is full: remove objects, old versions, delete markers and unfinished uploads, or see 'dfs quota list'."),
	dfs.ENOSPC:      refusal(http.StatusInsufficientStorage, "InsufficientStorage", "The cluster is full: remove objects and old versions, or see 'dfs status'."),
	dfs.EIO:         refusal(http.StatusInternalServerError, "InternalError", "The cluster cannot read or write these bytes: see 'dfs status'."),
	object.Stays:    denied("This folder has rights, a quota or other settings of its own, or is the folder of a key or bucket: remove it on a mount."),
	object.Foreign:  refusal(http.StatusServiceUnavailable, "ServiceUnavailable", "The folder has become a subvolume during this upload: send it again."),
	object.Halfway:  refusal(http.StatusServiceUnavailable, "ServiceUnavailable", "This is a mirror in the middle of a round: try again, or read the bucket of its last snapshot."),
	object.Locked:   apiError(s3err.ErrObjectLocked),
	object.NoLocks:  apiError(s3err.ErrMissingObjectLockConfiguration),
	object.Unmet:    apiError(s3err.ErrPreconditionFailed),
	object.InTheWay: refusal(http.StatusConflict, "ObjectParentIsFile", "A file, symlink or device from a mount has a name that this key needs: rename or remove it."),
}

// failure converts an error for the client.
func (r *request) failure(err error) error {
	var own s3err.S3Error
	if err == nil || errors.As(err, &own) {
		return own
	}
	if errors.As(err, &r.op.Errno) && verdicts[r.op.Errno] != nil && !errors.Is(err, context.DeadlineExceeded) {
		return verdicts[r.op.Errno]
	}
	return r.unavailable(err)
}

func (g *Gateway) unavailable(err error) error {
	g.cfg.Logger.Warn("a request has failed", "err", err)
	return refusal(http.StatusServiceUnavailable, "ServiceUnavailable", "The cluster has not done this in time: try again. The log of the gateway and 'dfs status' say more.")
}

// refuseUnread answers a request whose beginning the server cannot read.
func refuseUnread(c *fasthttp.RequestCtx, err error) {
	var answer s3err.S3Error = s3err.GetAPIError(s3err.ErrCannotParseHTTPRequest)
	switch {
	case errors.As(err, new(*fasthttp.ErrSmallBuffer)):
		answer = s3err.GetRequestHeaderSectionTooLargeErr(headerBytes)
	case errors.Is(err, os.ErrDeadlineExceeded):
		answer = errTimeout
	case errors.Is(err, io.ErrUnexpectedEOF):
		answer = s3err.GetAPIError(s3err.ErrIncompleteBody)
	}
	c.SetStatusCode(answer.StatusCode())
	c.SetContentType(fiber.MIMEApplicationXML)
	c.SetBody(answer.XMLBody("", ""))
}

// errnoOf returns what 'dfs trace' shows for a refusal without a verdict.
func errnoOf(status int) dfs.Errno {
	switch {
	case status < http.StatusBadRequest:
		return dfs.OK
	case status == http.StatusForbidden:
		return dfs.EACCES
	case status == http.StatusNotFound:
		return dfs.ENOENT
	case status == http.StatusNotImplemented:
		return dfs.EOPNOTSUPP
	case status < http.StatusInternalServerError:
		return dfs.EINVAL
	}
	return dfs.EIO
}
