package gateway

import (
	"net/http"
	"slices"
	"strings"
)

// probePaths are for load balancers and containers. 'mc ready' asks for one of MinIO's.
var probePaths = strings.Fields("/healthz /minio/health/live /minio/health/ready /minio/health/cluster /minio/health/cluster/read")

var probe = &operation{name: "Health", serve: own(http.StatusOK, (*request).answerProbe)}

// isProbe leaves signed requests alone, so buckets of those names keep working.
func (r *request) isProbe(path string) bool {
	return slices.Contains(probePaths, path) && (r.http.IsGet() || r.http.IsHead()) && r.header("Authorization") == "" &&
		!r.asks("X-Amz-Signature", "Signature", "list-type", "prefix")
}

func (r *request) answerProbe() error {
	r.http.Response.Header.Set("X-Amz-Bucket-Region", r.region())
	if r.key != "health/live" && r.cfg.Client.Silent() {
		return refusal(http.StatusServiceUnavailable, "ServiceUnavailable", "No leader answers.")
	}
	return nil
}
