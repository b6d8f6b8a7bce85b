//go:build suite

package gateway

import (
	"fmt"
	"maps"
	"os"
	"path"
	"slices"
	"strings"
	"testing"

	"github.com/versity/versitygw/tests/integration"

	"dfs/object"
	"dfs/proto/metapb"
)

// TestSuiteOfVersitygw runs the library's own tests of S3. testdata/skipped says which it leaves out, and why.
// scripts/test long runs it, in a network of its own.
func TestSuiteOfVersitygw(t *testing.T) {
	text, err := os.ReadFile("testdata/skipped")
	must(t, err)
	for name, value := range map[string]string{"AWS_EC2_METADATA_DISABLED": "true", "AWS_CA_BUNDLE": "", "AWS_CONFIG_FILE": os.DevNull, "AWS_SHARED_CREDENTIALS_FILE": os.DevNull} {
		t.Setenv(name, value)
	}
	s, cases := newSite(t, Config{}), integration.GetIntTests()
	for i, name := range slices.Sorted(maps.Keys(cases)) {
		t.Run(name, func(t *testing.T) {
			if reason := reasonToSkip(string(text), name); reason != "" {
				t.Skip(reason)
			}
			id := fmt.Sprint("case-", i) // no case sees the buckets that another has left
			c := s.key(&metapb.AccessKey{Id: id}, 1000, id)
			err := cases[name](integration.NewS3Conf(integration.WithAccess(c.ID), integration.WithSecret(c.Secret), integration.WithRegion(object.Region), integration.WithEndpoint(c.URL)))
			if err != nil && strings.Contains(err.Error(), "./versitygw") {
				t.Skip("it makes users with the program versitygw")
			}
			must(t, err)
		})
	}
}

// reasonToSkip reads paragraphs that each have a line with a reason, and then patterns of names.
func reasonToSkip(text, name string) string {
	for paragraph := range strings.SplitSeq(text, "\n\n") {
		reason, patterns, _ := strings.Cut(paragraph, "\n")
		for pattern := range strings.FieldsSeq(patterns) {
			if matches, _ := path.Match(pattern, name); matches {
				return reason
			}
		}
	}
	return ""
}
