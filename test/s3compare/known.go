package main

import (
	"regexp"
	"slices"
	"strings"
)

// Each difference here stands in docs/manual/s3-minio.md. So do those that the program avoids.

// otherRefusals are pairs of answers to requests that match a pattern.
var otherRefusals = []struct{ reason, request, dfs, minio string }{
	{"a lock refuses with 403", `^DELETE .*versionId|^PUT .*retention`, "403 AccessDenied", "400 InvalidRequest"},
	{"a bucket with locks stays versioned", `^PUT \?versioning`, "409 InvalidBucketState", "400 InvalidBucketState"},
	{"a delete marker has no tags and no lock", `\?(tagging|retention|legal-hold) `, "405 MethodNotAllowed", "404 NoSuchKey"},
	{"a missing object comes before a bucket without locks", `[?&](retention|legal-hold) `, "404 NoSuchKey|404 NoSuchVersion|405 MethodNotAllowed", "400 InvalidRequest"},
	{"a delete marker is no source", `Copy-Source \S*versionId`, "400 InvalidRequest", "405 MethodNotAllowed"},
}

// otherDetails are parts of successful answers. Both answers lose what matches.
var otherDetails = []struct{ reason, request, detail string }{
	{"a lock refuses with 403", `^POST \?delete`, `AccessDenied|InvalidRequest`},
	{"a delete marker has no size", `^GET \?versions`, ` Size=0`},
	{"the version null has its id", ``, ` X-Amz-Version-Id=null( X-Amz-Delete-Marker=true)?| DeleteMarkerVersionId=null`},
	{"a removed marker is named", `^POST \?delete.*VersionId|^DELETE .*versionId`, ` (X-Amz-Delete-Marker|DeleteMarker\w*)=\S*`},
	{"tags name their version", `^GET \S*\?tagging`, ` X-Amz-Version-Id=\S*`},
}

// explain returns why two answers may differ, or nothing.
func (r *run) explain(req request, got, want string) string {
	concerns := func(pattern string) bool { return regexp.MustCompile(pattern).MatchString(req.String()) }
	for _, x := range otherRefusals {
		if slices.Contains(strings.Split(x.dfs, "|"), got) && want == x.minio && concerns(x.request) {
			return x.reason
		}
	}
	for _, x := range otherDetails {
		if detail := regexp.MustCompile(x.detail); concerns(x.request) {
			if got, want = detail.ReplaceAllString(got, ""), detail.ReplaceAllString(want, ""); got == want {
				return x.reason
			}
		}
	}
	if concerns(`^GET \?(marker|list-type).*delimiter`) && strings.HasPrefix(got, "200") && r.listsDeletedFolder(req) {
		return "a prefix with only delete markers is not listed"
	}
	return ""
}

// listsDeletedFolder reports whether MinIO has a common prefix below which it lists nothing. That also shifts its pages.
func (r *run) listsDeletedFolder(req request) bool {
	req.target, _, _ = strings.Cut(req.target, "&max-keys")
	all, _ := r.minio.send(0, req) // after an error, the difference counts
	return slices.ContainsFunc(strings.Fields(all), func(word string) bool {
		_, prefix, is := strings.Cut(word, "Prefix=")
		if is {
			word, _ = r.minio.send(0, request{method: "GET", target: "?prefix=" + prefix})
		}
		return word == "200 IsTruncated=false"
	})
}
