package webhook

import (
	"cmp"
	"encoding/json"
	"fmt"
	"net/url"
	"time"

	"dfs/client/objects"
	"dfs/object"
	"dfs/proto/metapb"
)

// payload returns the body of a post, in MinIO's form. The feed does not know the request behind a change. The fields for that are
// there and empty, because strict parsers want them. o is empty unless the object was read.
func (p *poster) payload(e *event, bucket *metapb.Bucket, o *objects.Object) ([]byte, error) {
	type fields = map[string]any
	name, user, sequencer := e.stream.bucket, fmt.Sprint("uid:", e.uid), fmt.Sprintf("%016X", e.sequence)
	about := fields{"key": url.QueryEscape(e.key), "sequencer": sequencer}
	if e.source != 0 {
		metadata := p.cfg.Metadata(o, e.key)
		about["size"], about["eTag"], about["contentType"], about["userMetadata"] = e.size, e.etag, metadata["content-type"], metadata
	}
	if e.version != 0 {
		about["versionId"] = e.version.String()
	}
	owner := cmp.Or(string(bucket.Settings[object.OwnerSetting]), fmt.Sprint("uid:", bucket.Owner.GetCred().GetUid()))
	return json.Marshal(fields{"EventName": e.name, "Key": name + "/" + e.key, "Records": []fields{{
		"eventVersion":      "2.0",
		"eventSource":       "minio:s3",
		"awsRegion":         p.cfg.Region,
		"eventTime":         time.Unix(0, e.nanos).UTC().Format("2006-01-02T15:04:05.000Z"),
		"eventName":         e.name,
		"userIdentity":      fields{"principalId": user},
		"requestParameters": fields{"principalId": user, "region": p.cfg.Region, "sourceIPAddress": ""},
		"responseElements":  fields{"x-amz-id-2": "", "x-amz-request-id": sequencer, "x-minio-deployment-id": "", "x-minio-origin-endpoint": p.cfg.URL},
		"source":            fields{"host": "", "port": "", "userAgent": ""},
		"s3": fields{
			"s3SchemaVersion": "1.0",
			"configurationId": cmp.Or(e.rule, "Config"),
			"bucket":          fields{"name": name, "arn": "arn:aws:s3:::" + name, "ownerIdentity": fields{"principalId": owner}},
			"object":          about,
		},
	}}})
}
