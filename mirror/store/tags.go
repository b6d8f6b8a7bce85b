package store

import (
	"context"
	"encoding/xml"
	"net/url"

	"github.com/minio/minio-go/v7"
)

// bodyKey has a *[]byte in a context, for the document with the tags.
type bodyKey struct{}

// Tags returns those of an object. It parses the answer itself, because the client refuses letters beyond ASCII, which S3 allows.
func Tags(ctx context.Context, c *minio.Client, bucket, key string) (url.Values, error) {
	var body []byte
	if _, err := c.GetObjectTagging(context.WithValue(ctx, bodyKey{}, &body), bucket, key, minio.GetObjectTaggingOptions{}); body == nil && err != nil {
		return nil, err
	}
	var answer struct {
		XMLName xml.Name                      `xml:"Tagging"`
		Tags    []struct{ Key, Value string } `xml:"TagSet>Tag"`
	}
	if err := xml.Unmarshal(body, &answer); err != nil {
		return nil, err
	}
	pairs := url.Values{}
	for _, tag := range answer.Tags {
		pairs.Set(tag.Key, tag.Value)
	}
	return pairs, nil
}
