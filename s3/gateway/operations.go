package gateway

import (
	"net/http"
	"slices"
	"strings"

	"github.com/gofiber/fiber/v3"
	"github.com/versity/versitygw/auth"
	"github.com/versity/versitygw/s3api/controllers"
	"github.com/versity/versitygw/s3err"

	"dfs/object"
)

// operation is one kind of request. The same entry says what a request needs and what it does, so the two cannot differ.
type operation struct {
	name   string
	action string          // in policies; empty: no bucket decides
	grant  auth.Permission // in ACLs; empty: no ACL allows it
	traits trait
	serve  handler
}

type trait uint8

const (
	signed     trait = 1 << iota // no policy opens it to anonymous callers
	eachObject                   // the handler checks the rights, for each object that it finds or removes
	objectBody                   // the body is an object, or a form with one
	largeBody                    // the body is a document of up to documentMax
	needsBody
	needsSum // of the body
)

type (
	handler func(*request) (*controllers.Response, error)
	library = controllers.S3ApiController
)

// by lets the library read the parameters, and call a method of calls.
func by(fn func(library, fiber.Ctx) (*controllers.Response, error)) handler {
	return func(r *request) (*controllers.Response, error) { return fn(r.library, &r.routed) }
}

// own is for an operation of which the library knows too little.
func own(status int, fn func(*request) error) handler {
	return func(r *request) (*controllers.Response, error) {
		return &controllers.Response{MetaOpts: &controllers.MetaOptions{Status: status}}, fn(r)
	}
}

// operations has each operation under its method, what its path names, and its topic.
var operations = map[string]*operation{
	"GET service":    {"ListAllMyBuckets", "", "", signed, by(library.ListBuckets)},
	"OPTIONS bucket": {"Options", "", "", 0, by(library.CORSOptions)},

	"PUT bucket":          {"CreateBucket", "", "", signed, own(http.StatusOK, (*request).createBucket)},
	"HEAD bucket":         {"HeadBucket", "s3:ListBucket", read, 0, by(library.HeadBucket)},
	"DELETE bucket":       {"DeleteBucket", "s3:DeleteBucket", "", 0, by(library.DeleteBucket)},
	"GET bucket":          {"ListObjects", "s3:ListBucket", read, 0, by(library.ListObjects)},
	"GET bucket 2":        {"ListObjectsV2", "s3:ListBucket", read, 0, by(library.ListObjectsV2)},
	"GET bucket versions": {"ListObjectVersions", "s3:ListBucketVersions", read, 0, by(library.ListObjectVersions)},
	"GET bucket uploads":  {"ListMultipartUploads", "s3:ListBucketMultipartUploads", read, 0, by(library.ListMultipartUploads)},
	"POST bucket":         {"PostObject", "s3:PutObject", write, objectBody, by(library.POSTObject)},
	"POST bucket delete":  {"DeleteObjects", "s3:DeleteObject", write, signed | eachObject | largeBody | needsBody | needsSum, own(http.StatusOK, (*request).deleteObjects)},

	"GET bucket location":             {"GetBucketLocation", "s3:GetBucketLocation", read, 0, by(library.GetBucketLocation)},
	"GET bucket versioning":           {"GetBucketVersioning", "s3:GetBucketVersioning", "", 0, own(http.StatusOK, (*request).getVersioning)},
	"PUT bucket versioning":           {"PutBucketVersioning", "s3:PutBucketVersioning", "", signed | needsBody, own(http.StatusOK, (*request).putVersioning)},
	"GET bucket object-lock":          {"GetObjectLockConfiguration", "s3:GetBucketObjectLockConfiguration", "", 0, own(http.StatusOK, (*request).getLockConfig)},
	"PUT bucket object-lock":          {"PutObjectLockConfiguration", "s3:PutBucketObjectLockConfiguration", "", signed | needsBody, own(http.StatusOK, (*request).putLockConfig)},
	"GET bucket acl":                  {"GetBucketAcl", "s3:GetBucketAcl", readACL, 0, own(http.StatusOK, (*request).getBucketACL)},
	"PUT bucket acl":                  {"PutBucketAcl", "s3:PutBucketAcl", writeACL, signed, own(http.StatusOK, (*request).putBucketACL)},
	"GET bucket policy":               {"GetBucketPolicy", "s3:GetBucketPolicy", "", signed, by(library.GetBucketPolicy)},
	"PUT bucket policy":               {"PutBucketPolicy", "s3:PutBucketPolicy", "", signed, own(http.StatusNoContent, (*request).putPolicy)},
	"DELETE bucket policy":            {"DeleteBucketPolicy", "s3:DeleteBucketPolicy", "", signed, removes(policySetting)},
	"GET bucket policyStatus":         {"GetBucketPolicyStatus", "s3:GetBucketPolicyStatus", "", 0, own(http.StatusOK, (*request).getPolicyStatus)},
	"GET bucket publicAccessBlock":    {"GetPublicAccessBlock", "s3:GetBucketPublicAccessBlock", "", signed, own(http.StatusOK, (*request).getBlock)},
	"PUT bucket publicAccessBlock":    {"PutPublicAccessBlock", "s3:PutBucketPublicAccessBlock", "", signed | needsBody, own(http.StatusOK, (*request).putBlock)},
	"DELETE bucket publicAccessBlock": {"DeletePublicAccessBlock", "s3:PutBucketPublicAccessBlock", "", signed, removes(blockSetting)},
	"GET bucket ownershipControls":    {"GetBucketOwnershipControls", "s3:GetBucketOwnershipControls", "", signed, by(library.GetBucketOwnershipControls)},
	"PUT bucket ownershipControls":    {"PutBucketOwnershipControls", "s3:PutBucketOwnershipControls", "", signed | needsBody, by(library.PutBucketOwnershipControls)},
	"DELETE bucket ownershipControls": {"DeleteBucketOwnershipControls", "s3:PutBucketOwnershipControls", "", signed, removes(ownershipSetting)},
	"GET bucket cors":                 {"GetBucketCors", "s3:GetBucketCORS", "", 0, by(library.GetBucketCors)},
	"PUT bucket cors":                 {"PutBucketCors", "s3:PutBucketCORS", "", needsBody | needsSum, by(library.PutBucketCors)},
	"DELETE bucket cors":              {"DeleteBucketCors", "s3:PutBucketCORS", "", 0, removes(corsSetting)},
	"GET bucket tagging":              {"GetBucketTagging", "s3:GetBucketTagging", "", 0, by(library.GetBucketTagging)},
	"PUT bucket tagging":              {"PutBucketTagging", "s3:PutBucketTagging", "", needsBody | needsSum, by(library.PutBucketTagging)},
	"DELETE bucket tagging":           {"DeleteBucketTagging", "s3:PutBucketTagging", "", 0, removes(tagsSetting)},

	"GET bucket lifecycle":    {"GetBucketLifecycleConfiguration", "s3:GetLifecycleConfiguration", "", signed, own(http.StatusOK, (*request).getLifecycle)},
	"PUT bucket lifecycle":    {"PutBucketLifecycleConfiguration", "s3:PutLifecycleConfiguration", "", signed | needsBody, own(http.StatusOK, (*request).putLifecycle)},
	"DELETE bucket lifecycle": {"DeleteBucketLifecycle", "s3:PutLifecycleConfiguration", "", signed, removes(object.LifecycleSetting)},

	"GET bucket notification": {"GetBucketNotificationConfiguration", "s3:GetBucketNotification", "", 0, own(http.StatusOK, (*request).getNotification)},
	"PUT bucket notification": {"PutBucketNotificationConfiguration", "s3:PutBucketNotification", "", signed | needsBody, own(http.StatusOK, (*request).putNotification)},

	// Features that dfs lacks are switched off.
	"GET bucket encryption":     {"GetBucketEncryption", "s3:GetEncryptionConfiguration", "", 0, lacks("ServerSideEncryptionConfigurationNotFoundError")},
	"DELETE bucket encryption":  {"DeleteBucketEncryption", "s3:PutEncryptionConfiguration", "", signed, removes("encryption")},
	"GET bucket replication":    {"GetBucketReplication", "s3:GetReplicationConfiguration", "", 0, lacks("ReplicationConfigurationNotFoundError")},
	"DELETE bucket replication": {"DeleteBucketReplication", "s3:PutReplicationConfiguration", "", signed, removes("replication")},
	"GET bucket website":        {"GetBucketWebsite", "s3:GetBucketWebsite", "", 0, lacks("NoSuchWebsiteConfiguration")},
	"DELETE bucket website":     {"DeleteBucketWebsite", "s3:DeleteBucketWebsite", "", signed, removes("website")},
	"GET bucket logging":        {"GetBucketLogging", "s3:GetBucketLogging", "", 0, says("BucketLoggingStatus", "")},
	"GET bucket accelerate":     {"GetBucketAccelerateConfiguration", "s3:GetAccelerateConfiguration", "", 0, says("AccelerateConfiguration", "")},
	"GET bucket requestPayment": {"GetBucketRequestPayment", "s3:GetBucketRequestPayment", "", 0, says("RequestPaymentConfiguration", "<Payer>BucketOwner</Payer>")},

	"GET object":            {"GetObject", "s3:GetObject", read, eachObject, by(library.GetObject)},
	"HEAD object":           {"HeadObject", "s3:GetObject", read, eachObject, by(library.HeadObject)},
	"GET object attributes": {"GetObjectAttributes", "s3:GetObjectAttributes", read, eachObject, own(http.StatusOK, (*request).getAttributes)},
	"PUT object":            {"PutObject", "s3:PutObject", write, objectBody, by(library.PutObject)},
	"COPY object":           {"CopyObject", "s3:PutObject", write, signed, by(library.CopyObject)},
	"DELETE object":         {"DeleteObject", "s3:DeleteObject", write, 0, by(library.DeleteObject)},
	"GET object acl":        {"GetObjectAcl", "s3:GetObjectAcl", readACL, eachObject, own(http.StatusOK, (*request).getObjectACL)},
	"PUT object acl":        {"PutObjectAcl", "s3:PutObjectAcl", writeACL, signed | eachObject, own(http.StatusOK, (*request).putObjectACL)},
	"GET object tagging":    {"GetObjectTagging", "s3:GetObjectTagging", fullControl, eachObject, by(library.GetObjectTagging)},
	"PUT object tagging":    {"PutObjectTagging", "s3:PutObjectTagging", "", eachObject | needsBody, by(library.PutObjectTagging)},
	"DELETE object tagging": {"DeleteObjectTagging", "s3:DeleteObjectTagging", "", eachObject, by(library.DeleteObjectTagging)},
	"GET object retention":  {"GetObjectRetention", "s3:GetObjectRetention", "", eachObject, own(http.StatusOK, (*request).getRetention)},
	"PUT object retention":  {"PutObjectRetention", "s3:PutObjectRetention", "", signed | needsBody, own(http.StatusOK, (*request).putRetention)},
	"GET object legal-hold": {"GetObjectLegalHold", "s3:GetObjectLegalHold", "", eachObject, own(http.StatusOK, (*request).getLegalHold)},
	"PUT object legal-hold": {"PutObjectLegalHold", "s3:PutObjectLegalHold", "", signed, own(http.StatusOK, (*request).putLegalHold)},

	"POST object uploads":    {"CreateMultipartUpload", "s3:PutObject", write, 0, by(library.CreateMultipartUpload)},
	"PUT object uploadId":    {"UploadPart", "s3:PutObject", write, objectBody, by(library.UploadPart)},
	"COPY object uploadId":   {"UploadPartCopy", "s3:PutObject", write, signed, by(library.UploadPartCopy)},
	"GET object uploadId":    {"ListParts", "s3:ListMultipartUploadParts", write, 0, by(library.ListParts)},
	"POST object uploadId":   {"CompleteMultipartUpload", "s3:PutObject", write, largeBody, by(library.CompleteMultipartUpload)},
	"DELETE object uploadId": {"AbortMultipartUpload", "s3:AbortMultipartUpload", write, 0, by(library.AbortMultipartUpload)},
}

// A topic is a parameter that makes a request another operation. If the gateway overlooked one, a DELETE of that setting would
// remove the bucket or the object.
var (
	unbuiltTopics = strings.Fields(`abac accelerate analytics annotation encryption intelligent-tiering inventory logging metadataConfiguration
		metadataInventoryTable metadataJournalTable metadataTable metrics renameObject replication requestPayment restore
		select session torrent website`)
	topics = append(strings.Fields(`acl attributes cors delete legal-hold lifecycle location notification object-lock ownershipControls policy policyStatus publicAccessBlock
		retention tagging uploadId uploads versioning versions`), unbuiltTopics...)

	// A read of an object ignores the other unbuilt topics, and "notification": pages add parameters such as "session" to their links.
	objectTopics = strings.Fields(`annotation torrent`)
)

// route finds the operation of a request.
func (r *request) route() (*operation, error) {
	method, names, topic := string(r.http.Method()), "object", ""
	if r.bucketName == "" && r.isSTS() {
		return stsCall, nil
	} else if r.bucketName == "" {
		names = "service"
	} else if r.key == "" || r.http.IsOptions() {
		names = "bucket"
	}
	for name := range r.http.QueryArgs().All() {
		if i := slices.Index(topics, string(name)); i >= 0 && !r.http.IsOptions() {
			if names == "object" && (r.http.IsGet() || r.http.IsHead()) && (slices.Contains(unbuiltTopics, topics[i]) || topics[i] == "notification") && !slices.Contains(objectTopics, topics[i]) {
				continue
			}
			if topic != "" {
				return nil, invalid("The parameters " + topic + " and " + topics[i] + " exclude each other.")
			}
			topic = topics[i]
		}
	}
	switch source := r.header("X-Amz-Copy-Source"); {
	case method == "COPY": // only the table has this word
		method = ""
	case r.http.IsPut() && topic == "" && r.asks("partNumber"):
		return nil, s3err.GetInvalidArgumentErr(s3err.InvalidArgMissingUploadId, "partNumber")
	case source != "" && r.http.IsPut() && names == "object" && (topic == "" || topic == "uploadId"):
		method = "COPY"
	case source != "" && !r.http.IsPut() && topic != "uploads":
		return nil, s3err.GetInvalidArgumentErr(s3err.InvalidArgCopySource, source)
	case topic == "" && names == "bucket" && r.http.IsGet() && r.parameter("list-type") == "2":
		topic = "2"
	}
	if op := operations[strings.TrimSpace(method+" "+names+" "+topic)]; op != nil {
		return op, nil
	}
	if slices.Contains(unbuiltTopics, topic) {
		return nil, apiError(s3err.ErrNotImplemented)
	}
	return nil, s3err.GetMethodNotAllowedErr(string(r.http.Method()), s3err.ResourceType(strings.ToUpper(names)), nil)
}

func (op *operation) has(t trait) bool { return op.traits&t != 0 }

// routed is a request as the library reads it.
type routed struct {
	fiber.Ctx
	bucket, path string
}

func (c *routed) Path(...string) string { return c.path }

// Params returns the bucket. The library asks for nothing else.
func (c *routed) Params(string, ...string) string { return c.bucket }
