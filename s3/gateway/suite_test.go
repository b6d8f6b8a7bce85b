//go:build suite

package gateway

import (
	"bufio"
	"flag"
	"fmt"
	"maps"
	"os"
	"path"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/versity/versitygw/tests/integration"

	"dfs/object"
	"dfs/proto/metapb"
)

var sleepers = flag.Bool("sleepers", false, "TestSuiteOfVersitygw runs the cases that wait for the end of a retention, and no others")

// TestSuiteOfVersitygw runs the library's own tests of S3. testdata/skipped says which it leaves out, and why.
// scripts/test runs it, in a network of its own.
func TestSuiteOfVersitygw(t *testing.T) {
	text, err := os.ReadFile("testdata/skipped")
	must(t, err)
	for name, value := range map[string]string{"AWS_EC2_METADATA_DISABLED": "true", "AWS_CA_BUNDLE": "", "AWS_CONFIG_FILE": os.DevNull, "AWS_SHARED_CREDENTIALS_FILE": os.DevNull} {
		t.Setenv(name, value)
	}
	s, cases := newSite(t, Config{Region: object.Region}), integration.GetIntTests()
	s.playAdmin()
	for i, name := range slices.Sorted(maps.Keys(cases)) {
		t.Run(name, func(t *testing.T) {
			if reason := reasonToSkip(string(text), name); *sleepers && !strings.Contains(reason, "-sleepers") || !*sleepers && reason != "" {
				t.Skip(reason)
			}
			id := fmt.Sprint("case-", i) // no case sees the buckets that another has left
			c := s.key(&metapb.AccessKey{Id: id}, 1000, id)
			err := cases[name](integration.NewS3Conf(integration.WithAccess(c.ID), integration.WithSecret(c.Secret), integration.WithRegion(object.Region), integration.WithEndpoint(c.URL),
				integration.WithVersioningEnabled()))
			must(t, err)
		})
	}
}

// playAdmin stands in for the program by which the suite makes users. Each gets a key for a folder of its own.
func (s *site) playAdmin() {
	s.t.Chdir(s.t.TempDir())
	const script = "#!/bin/sh\nshift 7; [ $1 = create-user ] && echo $3 $5 >asked && read done <answered\n"
	must(s.t, os.WriteFile("versitygw", []byte(script), 0o755), syscall.Mkfifo("asked", 0o600), syscall.Mkfifo("answered", 0o600))
	asked, err := os.OpenFile("asked", os.O_RDWR, 0)
	must(s.t, err)
	// It stays open: a script that starts while the last answer's writer closes would read the end of the file.
	answered, err := os.OpenFile("answered", os.O_RDWR, 0)
	must(s.t, err)
	s.t.Cleanup(func() { must(s.t, asked.Close(), answered.Close()) })
	go func() {
		for lines := bufio.NewScanner(asked); lines.Scan(); {
			id, secret, _ := strings.Cut(lines.Text(), " ")
			s.key(&metapb.AccessKey{Id: id, Secret: secret}, 1001, id)
			_, err := answered.WriteString("\n")
			must(s.t, err)
		}
	}()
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
