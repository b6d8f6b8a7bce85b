package e2e

import (
	"crypto/sha256"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"dfs/test/s3client"
)

// hasReleasedObjects starts the gateway of a release's cluster, and sends the requests of the file "objects" with the key
// that the release has stored. It returns the gateway's admin address.
func hasReleasedObjects(t *testing.T, c *cluster, requests string) (admin string) {
	t.Helper()
	must(t, buildS3())
	p, admin := c.releasedProcess(t, filepath.Join(c.dir, "s3-1.cmd"))
	t.Cleanup(p.kill)
	serveS3(t, p)
	key := strings.Fields(command(t, c.dir, "sh", "-ec", ". ./s3.env; echo $AWS_ENDPOINT_URL $AWS_ACCESS_KEY_ID $AWS_SECRET_ACCESS_KEY"))
	client := s3client.New(key[0], key[1], key[2])
	client.HTTP.Transport = &http.Transport{DialContext: dialInside(c.hosts.all["admin"].holder), DisableKeepAlives: true, DisableCompression: true}
	text, err := os.ReadFile(requests)
	must(t, err)
	for line := range strings.Lines(string(text)) {
		fields := strings.Split(strings.TrimSpace(line), "\t")
		var body, answer strings.Builder
		header, err := client.Do(&body, http.MethodGet, fields[0], nil)
		must(t, err)
		must(t, header.Write(&answer))
		fmt.Fprintf(&answer, "sha256=%x\n%s", sha256.Sum256([]byte(body.String())), &body)
		for _, want := range fields[1:] {
			if !strings.Contains(answer.String(), want) {
				t.Errorf("%s: no %s in %.1000q", fields[0], want, &answer)
			}
		}
	}
	return admin
}
