package main

import (
	"crypto/md5"
	"fmt"
	"slices"
	"strings"

	"dfs/test/s3client"
)

// kind says what a bucket has switched on.
type kind int

const (
	plain     kind = iota
	versioned      // from some step on, and at times suspended
	locked
)

// No key is the folder of another one: MinIO would hide some.
var keys = []string{"a", "a-b", "d/a", "d/e/a", "d/e/b c+é", "z/z"}

func (r *run) oneOf(list ...string) string { return list[r.IntN(len(list))] }

// atTimes returns its arguments once in three times.
func (r *run) atTimes(list ...string) []string {
	if r.IntN(3) > 0 {
		return nil
	}
	return list
}

func tag(name string, inner ...string) string {
	return "<" + name + ">" + strings.Join(inner, "") + "</" + name + ">"
}

func etagOf(text string) string { return fmt.Sprintf(`"%x"`, md5.Sum([]byte(text))) }

func (r *run) mode() string { return r.oneOf("GOVERNANCE", "GOVERNANCE", "COMPLIANCE") }
func (r *run) date() string { return fmt.Sprintf("209%d-01-01T00:00:00Z", r.IntN(4)) }

// key is what the program remembers of one.
type key struct {
	name, path string
	text       string   // of the last PUT
	ids        []string // also of removed versions
}

// version returns a path with the beginning of a query, which mostly names a recent version.
func (r *run) version(k *key) string {
	if r.IntN(3) == 0 {
		return k.path + "?"
	}
	return k.path + "?versionId=" + r.id(k) + "&"
}

func (r *run) id(k *key) string { return r.oneOf(k.ids[max(len(k.ids)-4, 0):]...) }

func (r *run) program(bucket kind, steps int) {
	r.do("PUT", "", "", "X-Amz-Bucket-Object-Lock-Enabled", fmt.Sprint(bucket == locked))
	var all []*key
	for _, name := range keys {
		all = append(all, &key{name: name, path: "/" + s3client.Escape(name), ids: []string{"null"}})
	}
	for range steps {
		k, answer := all[r.IntN(len(all))], ""
		switch n := r.IntN(20); {
		case n < 6:
			answer = r.write(bucket, k, all[r.IntN(len(all))])
		case n < 9:
			answer = r.remove(k)
		case n < 11:
			r.list(k)
		case n < 12:
			r.configure(bucket)
		case n < 16 && (bucket == locked || n == 12):
			r.lock(k)
		default:
			r.read(k)
		}
		if id := idName.FindString(answer); id != "" && !slices.Contains(k.ids, id) {
			k.ids = append(k.ids, id)
		}
	}
	r.do("GET", "?versions", "")
	r.do("DELETE", "", "")
}

func (r *run) write(bucket kind, k, source *key) string {
	text := fmt.Sprint("text ", len(r.log))
	headers := append(r.atTimes("X-Amz-Tagging", "t=new"), "X-Amz-Meta-Step", text)
	if bucket == locked {
		headers = slices.Concat(headers, r.atTimes("X-Amz-Object-Lock-Mode", r.mode(), "X-Amz-Object-Lock-Retain-Until-Date", r.date()))
		if slices.Contains(headers, "X-Amz-Object-Lock-Mode") { // with a hold alone, MinIO drops the default retention
			headers = append(headers, r.atTimes("X-Amz-Object-Lock-Legal-Hold", r.oneOf("ON", "OFF"))...)
		}
	}
	switch r.IntN(7) {
	case 0:
		from := strings.TrimRight(r.version(source), "?&")
		if k == source && strings.Contains(r.do("GET", "?versioning", ""), "Suspended") { // MinIO would change the version in place
			return ""
		}
		if k == source && from != k.path && strings.Contains(r.do("HEAD", from, ""), `-1" X-Amz-Version-Id`) { // MinIO would keep the ETag of the parts
			return ""
		}
		if slices.Contains(headers, "X-Amz-Tagging") { // MinIO takes the tags also without it
			headers = append(headers, "X-Amz-Tagging-Directive", "REPLACE")
		}
		return r.do("PUT", k.path, "", append(headers, "X-Amz-Copy-Source", "{bucket}"+from, "X-Amz-Metadata-Directive", r.oneOf("COPY", "REPLACE"))...)
	case 1:
		upload := k.path + "?uploadId=" + idName.FindString(r.do("POST", k.path+"?uploads", "", headers...))
		r.do("PUT", upload+"&partNumber=1", text)
		r.do(r.oneOf("GET", "GET", "DELETE"), upload, "")
		return r.do("POST", upload, tag("CompleteMultipartUpload", tag("Part", tag("PartNumber", "1"), tag("ETag", etagOf(r.oneOf(text, text, "wrong"))))))
	case 2:
		headers = append(headers, "If-None-Match", "*")
	case 3:
		if r.exists(k) {
			headers = append(headers, "If-Match", etagOf(k.text))
		}
	}
	k.text = text
	return r.do("PUT", k.path, text, headers...)
}

// exists guards the requests after which the two buckets would differ for good. The manual has them too.
func (r *run) exists(k *key) bool { return strings.HasPrefix(r.do("HEAD", k.path, ""), "200") }

func (r *run) hasNullMarker(k *key) bool { return r.do("HEAD", k.path+"?versionId=null", "") == "405" }

func (r *run) bypass() []string { return r.atTimes("X-Amz-Bypass-Governance-Retention", "true") }

func (r *run) remove(k *key) string {
	query, element := "", ""
	if id := r.id(k); r.IntN(2) == 0 || !r.exists(k) {
		if id == "null" && r.hasNullMarker(k) { // MinIO would leave a marker
			return ""
		}
		query, element = "?versionId="+id, tag("VersionId", id)
	} else if r.hasNullMarker(k) && strings.Contains(r.do("GET", "?versioning", ""), "Suspended") { // MinIO would leave the object
		return ""
	}
	if r.IntN(3) == 0 {
		return r.do("POST", "?delete", tag("Delete", tag("Object", tag("Key", k.name), element)), r.bypass()...)
	}
	return r.do("DELETE", k.path+query, "", r.bypass()...)
}

func (r *run) read(k *key) {
	switch target := r.version(k); r.IntN(6) {
	case 0:
		r.do("PUT", target+"tagging", tag("Tagging", tag("TagSet", tag("Tag", tag("Key", "t"), tag("Value", fmt.Sprint(len(r.log)))))))
	case 1:
		r.do(r.oneOf("GET", "GET", "DELETE"), target+"tagging", "")
	case 2:
		r.do("GET", target, "", r.oneOf("If-Match", "If-None-Match"), etagOf(k.text))
	default:
		r.do(r.oneOf("GET", "HEAD"), target, "", r.atTimes("Range", "bytes="+r.oneOf("1-2", "-3", "2-", "99-"))...)
	}
}

func (r *run) list(k *key) {
	query := r.oneOf("?marker=", "?list-type=2&start-after=", "?versions&key-marker=")
	if r.IntN(3) == 0 {
		query += k.path[1:]
	} else {
		query += "&prefix=" + r.oneOf("", "", "a", "d", "d/", "d/e/", "none/")
	}
	r.do("GET", query+r.oneOf("", "&delimiter=/")+r.oneOf("", "", "&max-keys=2"), "")
}

func (r *run) configure(bucket kind) {
	if bucket != plain {
		r.do("PUT", "?versioning", tag("VersioningConfiguration", tag("Status", r.oneOf("Enabled", "Enabled", "Suspended"))))
	}
	if bucket != versioned {
		rule := r.oneOf("", "", tag("Rule", tag("DefaultRetention", tag("Mode", r.mode()), tag("Days", "1"))))
		r.do("PUT", "?object-lock", tag("ObjectLockConfiguration", tag("ObjectLockEnabled", "Enabled"), rule))
	}
	r.do("GET", "?"+r.oneOf("versioning", "object-lock", "lifecycle", "encryption", "policy", "tagging", "notification"), "")
}

func (r *run) lock(k *key) {
	switch target := r.version(k); r.IntN(3) {
	case 0:
		r.do("PUT", target+"retention", tag("Retention", tag("Mode", r.mode()), tag("RetainUntilDate", r.date())), r.bypass()...)
	case 1:
		r.do("PUT", target+"legal-hold", tag("LegalHold", tag("Status", r.oneOf("ON", "OFF"))))
	default:
		r.do("GET", target+r.oneOf("retention", "legal-hold"), "")
	}
}
