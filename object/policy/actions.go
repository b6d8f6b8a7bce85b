package policy

import (
	"slices"
	"strings"
)

// The actions of Amazon and MinIO, without "s3:". A policy may name those of features that dfs lacks.
var (
	objectActions = strings.Fields(`AbortMultipartUpload BypassGovernanceRetention DeleteObject DeleteObjectTagging DeleteObjectVersion
		DeleteObjectVersionTagging GetObject GetObjectAcl GetObjectAttributes GetObjectLegalHold GetObjectRetention GetObjectTagging
		GetObjectVersion GetObjectVersionAcl GetObjectVersionAttributes GetObjectVersionForReplication GetObjectVersionTagging
		ListMultipartUploadParts PutObject PutObjectAcl PutObjectLegalHold PutObjectRetention PutObjectTagging PutObjectVersionAcl
		PutObjectVersionTagging ReplicateDelete ReplicateObject ReplicateTags RestoreObject`)
	bucketActions = strings.Fields(`CreateBucket DeleteBucket DeleteBucketPolicy DeleteBucketWebsite ForceDeleteBucket GetBucketLocation
		GetBucketPolicyStatus HeadBucket ListAllMyBuckets ListBucket ListBucketMultipartUploads ListBucketVersions ListenBucketNotification
		ListenNotification`)
	// Each of these has a Get and a Put.
	settings = strings.Fields(`AccelerateConfiguration AnalyticsConfiguration BucketAcl BucketCORS BucketLogging BucketNotification
		BucketObjectLockConfiguration BucketOwnershipControls BucketPolicy BucketPublicAccessBlock BucketRequestPayment BucketTagging
		BucketVersioning BucketWebsite EncryptionConfiguration IntelligentTieringConfiguration InventoryConfiguration LifecycleConfiguration
		MetricsConfiguration ReplicationConfiguration`)
)

// isAction reports whether a pattern matches some action.
func isAction(pattern string) bool {
	among := func(prefix string, list []string) bool {
		return slices.ContainsFunc(list, func(name string) bool { return matches(pattern, prefix+name) })
	}
	return among("s3:", objectActions) || among("s3:", bucketActions) || among("s3:Get", settings) || among("s3:Put", settings)
}

// administers reports whether an action deletes a bucket or changes its settings.
func administers(action string) bool {
	return strings.Contains(action, "DeleteBucket") || slices.Contains(settings, strings.TrimPrefix(action, "s3:Put"))
}
