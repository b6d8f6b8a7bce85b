package gateway

import (
	"strings"

	"dfs/object"
	"dfs/rpc"
)

// Only the first request of a multipart upload has the headers of the object. A policy that demands one, such as an ACL, would
// stop each part. So the upload keeps them, and its later requests count with them.

// uploadHeaders are those that a policy or the completion needs, and that a part does not repeat.
var uploadHeaders = strings.Fields(`x-amz-acl x-amz-grant-full-control x-amz-grant-read x-amz-grant-read-acp x-amz-grant-write x-amz-grant-write-acp
	x-amz-storage-class x-amz-object-lock-mode x-amz-object-lock-retain-until-date x-amz-object-lock-legal-hold`)

// withUploadHeaders adds them to the xattrs of a new upload.
func (r *request) withUploadHeaders(list []object.Xattr) []object.Xattr {
	sent := map[string]string{}
	for _, name := range uploadHeaders {
		if value := r.header(name); value != "" {
			sent[name] = value
		}
	}
	return withXattr(list, begunXattr, encodePairs(sent))
}

// recallUpload reads the headers and tags of the upload that a request continues, if a policy may ask for them.
func (r *request) recallUpload() error {
	b, id := r.bucket, r.parameter("uploadId")
	if r.operation.action != "s3:PutObject" || !object.IsUploadID(id) || !b.policy.HasConditions() && !r.limits.HasConditions() && !r.sessionLimits.HasConditions() {
		return nil
	}
	o, err := b.Uploads().Find(r.ctx, b.upload(r.key, id).Record(), false)
	if rpc.IsVerdict(err) { // the client may repeat a completion
		if o, err = b.Find(r.ctx, r.key, false); rpc.IsVerdict(err) || err == nil && o.Xattr(object.UploadXattr) != id {
			return nil
		}
	}
	if err == nil {
		r.begun, r.tags = decodePairs(o.Xattr(begunXattr)), decodePairs(o.Xattr(tagsXattr))
	}
	return r.failure(err)
}
