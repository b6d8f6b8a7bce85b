package webhook

import (
	"encoding/xml"
	"errors"
	"fmt"
	"slices"
	"strings"

	"dfs/object"
	"dfs/s3/elements"
)

// The names of events. A rule may also name all of a class, by a star behind it.
const (
	created = "s3:ObjectCreated:"
	removed = "s3:ObjectRemoved:"

	deleted       = removed + "Delete"
	markerCreated = removed + "DeleteMarkerCreated"
)

// createdBy has the event for each object.Origin.
var createdBy = []string{object.ByPut: created + "Put", object.ByForm: created + "Post", object.ByCopy: created + "Copy", object.ByParts: created + "CompleteMultipartUpload"}

// Errors of Parse. Each other one is about an argument.
var (
	ErrMalformed = errors.New("the document is no NotificationConfiguration")
	ErrUnbuilt   = errors.New("dfs does not implement this")
)

// Document is the notification rules of a bucket, in the form of S3.
type Document struct {
	XMLName xml.Name `xml:"NotificationConfiguration"`
	Space   string   `xml:"xmlns,attr"`
	Queues  []queue  `xml:"QueueConfiguration"`
}

type queue struct {
	ID     string   `xml:"Id"`
	Filter *filter  `xml:"Filter"`
	Events []string `xml:"Event"`
	ARN    string   `xml:"Queue"`
}

type filter struct {
	Rules []filterRule `xml:"S3Key>FilterRule"`
}

type filterRule struct{ Name, Value string }

var schema = elements.Schema{
	"":                          "NotificationConfiguration",
	"NotificationConfiguration": "QueueConfiguration*",
	"QueueConfiguration":        "Id Filter Event* Queue",
	"Filter":                    "S3Key",
	"S3Key":                     "FilterRule*",
	"FilterRule":                "Name Value",
}

// Parse reads a Document.
func Parse(text []byte) (rules []object.NotificationRule, _ error) {
	var d Document
	if xml.Unmarshal(text, &d) != nil {
		return nil, ErrMalformed
	}
	if odd := schema.Check(text); odd != nil && odd.Element != "" && !odd.Twice {
		return nil, fmt.Errorf("%w: the element %.64s. Use a QueueConfiguration with an ARN such as %s", ErrUnbuilt, odd.Element, object.WebhookARN("NAME"))
	} else if odd != nil {
		return nil, fmt.Errorf("%w: %w", ErrMalformed, odd)
	}
	for _, q := range d.Queues {
		r, err := q.rule()
		if err != nil {
			return nil, err
		}
		rules = append(rules, r)
	}
	return rules, nil
}

func (q *queue) rule() (r object.NotificationRule, _ error) {
	if r.ID, r.ARN = q.ID, strings.TrimSpace(q.ARN); r.Webhook() == "" {
		return r, fmt.Errorf("%.100q names no webhook: want an ARN such as %s", r.ARN, object.WebhookARN("NAME"))
	}
	known := append([]string{created + "*", removed + "*", deleted, markerCreated}, createdBy...)
	// Without --event, 'mc event add' asks for reads too. That user has chosen nothing, and 'mc event ls' shows what holds.
	isDefault := slices.Contains(q.Events, created+"*") && slices.Contains(q.Events, removed+"*")
	for _, name := range q.Events {
		i := slices.IndexFunc(known, func(k string) bool { return strings.EqualFold(k, strings.TrimSpace(name)) })
		if i >= 0 {
			r.Events = append(r.Events, known[i])
		} else if !isDefault || name != "s3:ObjectAccessed:*" {
			return r, fmt.Errorf("%w: the event %.64q. It has %s, which mc calls put and delete", ErrUnbuilt, name, strings.Join(known[:2], " and "))
		}
	}
	if len(r.Events) == 0 {
		return r, fmt.Errorf("a rule needs an event, such as %s", known[0])
	}
	if q.Filter == nil {
		return r, nil
	}
	unset := map[string]*string{"prefix": &r.Prefix, "suffix": &r.Suffix}
	for _, f := range q.Filter.Rules {
		name := strings.ToLower(strings.TrimSpace(f.Name))
		if unset[name] == nil || len(f.Value) > object.KeyMax {
			return r, fmt.Errorf("a filter has at most one prefix and one suffix, of up to %d bytes", object.KeyMax)
		}
		*unset[name] = f.Value
		delete(unset, name)
	}
	return r, nil
}

// DocumentOf is the opposite of Parse.
func DocumentOf(rules []object.NotificationRule) Document {
	d := Document{Space: "http://s3.amazonaws.com/doc/2006-03-01/"}
	for _, r := range rules {
		q := queue{ID: r.ID, Events: r.Events, ARN: r.ARN}
		if list := slices.DeleteFunc([]filterRule{{"prefix", r.Prefix}, {"suffix", r.Suffix}}, func(f filterRule) bool { return f.Value == "" }); len(list) > 0 {
			q.Filter = &filter{list}
		}
		d.Queues = append(d.Queues, q)
	}
	return d
}

// rules are those of one bucket for one webhook.
type rules []object.NotificationRule

// prefixOf and suffixOf drop a star, which users of MinIO add: "photos/*", "*.jpg".
func prefixOf(r *object.NotificationRule) string { return strings.TrimSuffix(r.Prefix, "*") }
func suffixOf(r *object.NotificationRule) string { return strings.TrimPrefix(r.Suffix, "*") }

// match returns the id of the first rule that wants an event, and the event's name; no name if there is no such rule.
// A listing cannot tell how an object was made. So the bare class created passes for whichever of its events a rule has.
func (all rules) match(event, key string) (id, name string) {
	for i := range all {
		r := &all[i]
		if !strings.HasPrefix(key, prefixOf(r)) || !strings.HasSuffix(key, suffixOf(r)) {
			continue
		}
		for _, wanted := range r.Events {
			class, isAll := strings.CutSuffix(wanted, "*")
			switch {
			case isAll && event == created && class == created:
				return r.ID, createdBy[object.ByPut]
			case isAll && strings.HasPrefix(event, class):
				return r.ID, event
			case wanted == event, event == created && strings.HasPrefix(wanted, created):
				return r.ID, wanted
			}
		}
	}
	return "", ""
}

// mayWant reports whether a rule may want events of a class below a folder.
func (all rules) mayWant(class, folder string) bool {
	return slices.ContainsFunc(all, func(r object.NotificationRule) bool {
		overlaps := strings.HasPrefix(folder, prefixOf(&r)) || strings.HasPrefix(prefixOf(&r), folder)
		return overlaps && slices.ContainsFunc(r.Events, func(wanted string) bool { return strings.HasPrefix(wanted, class) })
	})
}
