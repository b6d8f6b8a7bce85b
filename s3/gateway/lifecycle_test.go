package gateway

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"
	"time"

	"dfs/client/objects"
	"dfs/object"
	"dfs/proto/metapb"
)

func rulesOf(rules ...string) []byte {
	const begin = "<Rule><Status>Enabled</Status>"
	return []byte("<LifecycleConfiguration>" + begin + strings.Join(rules, "</Rule>"+begin) + "</Rule></LifecycleConfiguration>")
}

const afterOneDay = "<Expiration><Days>1</Days></Expiration>"

// sweepLater applies the rules once, when all that exists is many short days old.
func (s *site) sweepLater() error {
	now := time.Now().Unix()
	s.cluster.Eventually("the next second", func() error {
		if before, err := s.store.IdleBefore(s.ctx, 10*time.Millisecond); err != nil || before <= now {
			return fmt.Errorf("it is %d: %v", before, err)
		}
		return nil
	})
	return errors.Join((&Gateway{cfg: Config{Day: time.Millisecond, Client: s.cfg.Client}, store: s.store, ctx: s.ctx, metrics: s.metrics}).sweepAll()...)
}

func TestRulesRemoveOnlyWhatTheyName(t *testing.T) {
	t.Parallel()
	s, past := newSite(t, Config{}), time.Now().AddDate(-1, 0, 0)
	for _, key := range strings.Fields("logs/a/1 logs2 off past future size/small") {
		must(t, s.root.Put("box/"+key, []byte("x")))
	}
	begin(t, s.root, "logs/upload")
	begin(t, s.root, "upload")
	rules := rulesOf("<Prefix>off</Prefix>"+afterOneDay,
		"<ID>logs</ID><Filter><Prefix>logs/</Prefix></Filter><AbortIncompleteMultipartUpload><DaysAfterInitiation>1</DaysAfterInitiation></AbortIncompleteMultipartUpload>"+afterOneDay,
		"<Filter><Tag><Key>a</Key><Value>1</Value></Tag></Filter>"+afterOneDay,
		"<Filter><And><Prefix>size/</Prefix><ObjectSizeGreaterThan>1</ObjectSizeGreaterThan></And></Filter>"+afterOneDay,
		"<Prefix>tar</Prefix><Expiration><Days>100000</Days></Expiration>",
		"<Prefix>past</Prefix><Expiration><Date>2020-01-01T00:00:00Z</Date></Expiration>", "<Prefix>future</Prefix><Expiration><Date>2999-01-01T00:00:00.000Z</Date></Expiration>")
	must(t, s.root.Put("box/size/large", []byte("xx")), s.root.Put("box/tag1", nil, "X-Amz-Tagging", "a=1"), s.root.Put("box/tag2", nil, "X-Amz-Tagging", "a=2"),
		s.tree.WriteFile("box/logs/mounted", nil, 0o644), s.tree.WriteFile("box/tar", nil, 0o644), s.tree.Chtimes("box/tar", past, past),
		s.root.Put("box?lifecycle", bytes.Replace(rules, []byte("Enabled"), []byte("Disabled"), 1)))
	shows(t, s.root, "box?lifecycle", "Prefix", "off logs/ size/ tar past future")
	if h, err := s.root.Do(io.Discard, http.MethodHead, "box/logs/a/1", nil); !strings.HasSuffix(h.Get("X-Amz-Expiration"), `rule-id="logs"`) {
		t.Errorf("the headers are %v, %v", h, err)
	}
	must(t, s.sweepLater())
	shows(t, s.root, "box", "Key", "future logs2 off size/small tag2 tar")
	shows(t, s.root, "box?uploads", "Key", "upload")

	for text, want := range map[string]string{
		"<Filter><prefix>a</prefix></Filter>" + afterOneDay: "MalformedXML", "<Filter>a</Filter>" + afterOneDay: "MalformedXML", "<Prefix>a</Prefix><Prefix/>" + afterOneDay: "MalformedXML",
		"<Expiration><Days>0</Days></Expiration>": "InvalidArgument", "<Expiration><Days>999999999</Days></Expiration>": "InvalidArgument", "<Transition><Days>1</Days></Transition>": "InvalidStorageClass",
	} {
		refused(t, s.root.Put("box?lifecycle", rulesOf(text)), want)
	}

	seen := s.attr("box/off")
	must(t, s.root.Put("box/off", []byte("x")))
	late := objects.Removal{Key: "off", If: object.Condition{Ino: seen.Ino, Change: seen.Change}}
	if err := s.store.Bucket(&metapb.Scope{Actor: &metapb.Actor{Cred: &metapb.Cred{}}, Path: []byte("/box")}).Remove(s.ctx, late)[0]; !errors.Is(err, object.Unmet) {
		t.Errorf("the removal after a newer write of the same bytes: %v", err)
	}
}

// jumpAhead moves the clocks of all servers by over a year, and waits until the leader goes by them.
func (s *site) jumpAhead() {
	status, err := s.cluster.Status()
	must(s.t, err)
	names := []string{s.cluster.Leader()}
	for _, server := range status.Servers {
		names = append(names, server.Name)
	}
	s.cluster.SetClocks(400*24*time.Hour, names...)
	s.cluster.Eventually("the jump", func() error {
		if now, err := s.store.IdleBefore(s.ctx, 0); now < time.Now().AddDate(1, 0, 0).Unix() {
			return fmt.Errorf("it is %d: %v", now, err)
		}
		return nil
	})
}

func TestJumpOfTheClocksExpiresNothing(t *testing.T) {
	t.Parallel()
	s := newSite(t, Config{})
	date := "<Expiration><Date>" + time.Now().AddDate(0, 0, 3).Format(time.DateOnly) + "T00:00:00Z</Date></Expiration>"
	must(t, s.root.Put("box/k", nil), s.root.Put("box?lifecycle", rulesOf(afterOneDay, date)))
	s.jumpAhead()
	must(t, s.sweepAll()...)
	has(t, s.root, "box/k", nil)
}
