package policy

import "fmt"

// Anonymous returns the policy that opens a bucket to everybody, for a word of `mc anonymous set`. It is nil for a private bucket.
func Anonymous(bucket, access string) (text []byte, known bool) {
	const (
		lists, reads    = `"s3:ListBucket"`, `"s3:GetObject"`
		uploads, writes = `"s3:ListBucketMultipartUploads"`, `"s3:PutObject","s3:DeleteObject","s3:AbortMultipartUpload","s3:ListMultipartUploadParts"`
		allow           = `{"Effect":"Allow","Principal":{"AWS":["*"]},"Action":[%s],"Resource":["arn:aws:s3:::%s"]}`
	)
	actions, known := map[string][]string{
		"": nil, "none": nil, "private": nil, "download": {lists, reads}, "upload": {uploads, writes}, "public": {lists + "," + uploads, reads + "," + writes},
	}[access]
	if actions == nil {
		return nil, known
	}
	return fmt.Appendf(nil, `{"Version":"2012-10-17","Statement":[`+allow+","+allow+"]}", `"s3:GetBucketLocation",`+actions[0], bucket, actions[1], bucket+"/*"), true
}
