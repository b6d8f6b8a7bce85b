package gateway

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"

	"dfs"
	"dfs/client/objects"
	"dfs/object"
)

// A completion first claims its upload, by a new ETag of the record. So no abort, no part and no other list of parts succeeds
// beside it. The claim of a gateway that has died ends after claimFor. A repeated completion can take it over at once.
const claimFor = time.Minute

var errCompleting = refusal(http.StatusConflict, "OperationAborted", "Another request is completing this upload.")

func isClaimed(record *objects.Object) bool {
	return record.ETag() != object.EmptyETag && time.Since(record.Attr.Mtime.Time()) < claimFor
}

// claim claims the upload for a list of parts. The caller calls release if the completion fails.
func (u *multipart) claim(ctx context.Context, parts []types.CompletedPart) (release func(), err error) {
	sum := sha256.New()
	for _, p := range parts {
		fmt.Fprintln(sum, aws.ToInt32(p.PartNumber), unquoted(aws.ToString(p.ETag)))
	}
	list, before := fmt.Sprintf("%.8x", sum.Sum(nil)), object.EmptyETag
	if isClaimed(u.record) {
		if before = u.record.ETag(); !strings.HasPrefix(before, list) {
			return nil, errCompleting
		}
	}
	release = func() { _ = u.mark(ctx, before) } // the earlier completion may still run. After an error the claim runs out
	return release, u.mark(ctx, list+newUploadID())
}

// mark gives the record an ETag. It fails with ESTALE if another request has changed the record.
func (u *multipart) mark(ctx context.Context, etag string) error {
	t := objects.Target{Key: u.Record(), If: object.Condition{Match: u.record.ETag()}, Layout: u.record.Attr.Layout, Xattrs: u.record.Xattrs}
	u.record.Digest.ETag = etag
	_, err := u.Uploads().Join(ctx, t, u.record.Digest)
	if errors.Is(err, object.Unmet) || errors.Is(err, dfs.ENOENT) {
		return dfs.ESTALE
	}
	return err
}
