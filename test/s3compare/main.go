// Command s3compare sends the same random requests to dfs and to MinIO, and fails if the answers differ in a way that the
// manual does not explain. scripts/s3-test runs it.
package main

import (
	"cmp"
	"crypto/md5"
	"encoding/base64"
	"flag"
	"fmt"
	"html"
	"io"
	"maps"
	"math/rand/v2"
	"os"
	"regexp"
	"slices"
	"strings"

	"dfs/test/s3client"
)

// request names the ids of versions and uploads by the step that has made them, as in {12.0}.
type request struct {
	method, target, body string // the target follows the bucket
	headers              []string
}

func (r request) String() string {
	return fmt.Sprintf("%s %s %v %.200s", r.method, r.target, r.headers, r.body)
}

// side is one server.
type side struct {
	*s3client.Client
	ids, names map[string]string // each by the other
}

var (
	idName   = regexp.MustCompile(`\{[\w.]+\}`)
	elements = regexp.MustCompile(`<(Code|Key|Size|ETag|IsLatest|IsTruncated|KeyCount|VersionId|DeleteMarker|DeleteMarkerVersionId|UploadId|PartNumber|Status|Mode|Days|Value|CommonPrefixes><Prefix)>([^<]*)|<(RetainUntilDate)>(.{4})`)
	headers  = strings.Fields("ETag Content-Range X-Amz-Version-Id X-Amz-Delete-Marker X-Amz-Meta-Step X-Amz-Tagging-Count X-Amz-Object-Lock-Mode X-Amz-Object-Lock-Legal-Hold")
)

// send returns what is compared of the answer: status, code, some headers, and the data or the listing.
func (s *side) send(step int, r request) (string, error) {
	fill := func(text string) string {
		return idName.ReplaceAllStringFunc(text, func(name string) string { return s.ids[name] })
	}
	body := []byte(fill(r.body))
	sum := md5.Sum(body)
	sent := []string{"Content-MD5", base64.StdEncoding.EncodeToString(sum[:])}
	for _, text := range r.headers {
		sent = append(sent, fill(text))
	}
	req, err := s.Request(r.method, fill("{bucket}"+r.target), body, sent...)
	if err != nil {
		return "", err
	}
	req.Close = true // MinIO closes some connections without saying so
	reply, err := s.HTTP.Do(req)
	if err != nil {
		return "", err
	}
	defer reply.Body.Close()
	data, err := io.ReadAll(reply.Body)
	text, words, made := string(data), []string{fmt.Sprint(reply.StatusCode)}, 0
	if reply.StatusCode >= 300 {
		_, code, _ := strings.Cut(text, "<Code>")
		code, _, _ = strings.Cut(code, "<")
		return strings.TrimSpace(words[0] + " " + code), err
	}
	word := func(name, value string) string {
		if strings.HasSuffix(name, "Id") && value != "null" && s.names[value] == "" {
			id := fmt.Sprintf("{%d.%d}", step, made)
			s.names[value], s.ids[id], made = id, value, made+1
		}
		return name + "=" + cmp.Or(s.names[value], html.UnescapeString(value))
	}
	for _, name := range headers {
		if value := reply.Header.Get(name); value != "" {
			words = append(words, word(name, value))
		}
	}
	if !strings.HasPrefix(text, "<") {
		return strings.TrimSpace(strings.Join(words, " ") + " " + text), err
	}
	// The order of different elements has no meaning, so each kind has a list of its own.
	var found []string
	for _, m := range elements.FindAllStringSubmatch(text, -1) {
		if m[2]+m[4] != "" {
			found = append(found, word(m[1]+m[3], m[2]+m[4]))
		}
	}
	slices.SortStableFunc(found, func(a, b string) int {
		return strings.Compare(a[:strings.IndexByte(a, '=')], b[:strings.IndexByte(b, '=')])
	})
	return strings.Join(append(words, found...), " "), err
}

// run is the requests of one seed, in a bucket of its own.
type run struct {
	*rand.Rand
	dfs, minio side
	log        []string
	counts     map[string]int // of equal answers by their status, and of known differences
	failure    error
}

// do returns the answer of dfs.
func (r *run) do(method, target, body string, headers ...string) string {
	if r.failure != nil {
		return ""
	}
	req := request{method, target, body, headers}
	got, err := r.dfs.send(len(r.log), req)
	want, otherErr := r.minio.send(len(r.log), req)
	r.log = append(r.log, fmt.Sprintf("%d: %s: %s", len(r.log), req, got))
	if r.failure = cmp.Or(err, otherErr); r.failure != nil {
		return ""
	}
	if got == want {
		r.counts["the same "+got[:3]]++
	} else if reason := r.explain(req, got, want); reason != "" {
		r.counts["known: "+reason]++
	} else {
		r.failure = fmt.Errorf("%s\n    dfs: %s\n  MinIO: %s", req, got, want)
	}
	return got
}

func main() {
	first, seeds := flag.Uint64("seed", 1, "the first seed"), flag.Uint64("seeds", 30, "how many seeds")
	steps, verbose := flag.Int("steps", 300, "steps of each seed"), flag.Bool("v", false, "print all requests of a seed that fails")
	dfs, minio := flag.String("dfs", "", "URL of the gateway"), flag.String("minio", "", "URL of MinIO")
	flag.Parse()
	counts, code := map[string]int{}, 0
	for seed := *first; seed < *first+*seeds; seed++ {
		at := func(url string) side {
			bucket := fmt.Sprintf("seed-%d-%d", seed, os.Getpid())
			return side{s3client.New(url, os.Getenv("AWS_ACCESS_KEY_ID"), os.Getenv("AWS_SECRET_ACCESS_KEY")), map[string]string{"{bucket}": bucket}, map[string]string{}}
		}
		r := &run{Rand: rand.New(rand.NewPCG(seed, 0)), dfs: at(*dfs), minio: at(*minio), counts: counts}
		if r.program(kind(seed%3), *steps); r.failure != nil {
			if code = 1; *verbose {
				fmt.Println(strings.Join(r.log, "\n"))
			}
			fmt.Printf("seed %d, request %d: %v\n", seed, len(r.log)-1, r.failure)
		}
	}
	for _, name := range slices.Sorted(maps.Keys(counts)) {
		fmt.Printf("%6d %s\n", counts[name], name)
	}
	os.Exit(code)
}
