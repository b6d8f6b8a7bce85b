// Package policy reads the policy of a bucket or an access key, and decides requests by it. It is pure.
//
// Parse refuses all that Decide would ignore: a misspelt condition would open the bucket, and a misspelt denial would stop nobody.
package policy

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"unicode/utf8"
)

// Effect is what a policy says of a request.
type Effect string

// The effects.
const (
	Silent Effect = ""
	Allow  Effect = "Allow"
	Deny   Effect = "Deny"
)

const (
	everybody = "*"
	arnPrefix = "arn:aws:s3:::"
)

// Policy is the statements of a bucket. A nil one is silent.
type Policy []statement

type statement struct {
	Sid                     string
	Effect                  Effect
	Principal, NotPrincipal principals
	Action, NotAction       list[string]
	Resource, NotResource   list[string]
	Condition               map[string]map[string]list[scalar]

	conditions []condition
	ofKey      bool
}

// Request has the caller, the action and the resource that a policy allows or denies.
type Request struct {
	Caller   string   // the id of a key; empty: anonymous
	Actions  []string // all names of the action, such as s3:GetObject and s3:GetObjectVersion
	Denied   []string // further names, which count only for a Deny that lists them
	Resource string   // BUCKET, or BUCKET/KEY
	Snapshot bool     // BUCKET names a snapshot, which is found with dots and with dashes
	Trimmed  bool     // the key may have had slashes at its beginning
	// Values returns what a condition compares. name is in lower case, and tag is what follows its slash.
	Values func(name, tag string) []string
	// Unknown reports whether a value exists and cannot be known, such as the address behind a proxy that nobody trusts.
	// A condition on it takes the safe side: it holds in a Deny, and fails in an Allow. Unknown may be nil.
	Unknown func(name string) bool
}

// list is one value, or an array of them.
type list[T any] []T

func (l *list[T]) UnmarshalJSON(b []byte) error {
	if b[0] != '[' {
		b = slices.Concat([]byte("["), b, []byte("]"))
	}
	return decode(b, (*[]T)(l))
}

// principals has the ids of keys.
type principals list[string]

func (p *principals) UnmarshalJSON(b []byte) error {
	var named struct{ AWS list[string] }
	var into any = &named
	if b[0] != '{' {
		into = &named.AWS
	}
	err := decode(b, into)
	for _, id := range named.AWS {
		if _, user, isARN := strings.Cut(id, ":user/"); isARN && user != everybody {
			id = user
		}
		*p = append(*p, id)
	}
	return err
}

func decode(b []byte, into any) error {
	d := json.NewDecoder(bytes.NewReader(b))
	d.DisallowUnknownFields()
	return d.Decode(into)
}

// Parse reads the policy of a bucket.
func Parse(text []byte, bucket string) (Policy, error) {
	if err := checkText(text); err != nil {
		return nil, err
	}
	return ParseStored(text, bucket)
}

// ParseStored is Parse for a policy that an earlier version has accepted. Of a name that is there twice, the last value counts.
func ParseStored(text []byte, bucket string) (Policy, error) {
	var doc struct {
		Version, ID string
		Statement   list[statement]
	}
	switch err := decode(text, &doc); {
	case err != nil || !json.Valid(text):
		return nil, cmp.Or(err, errors.New("text follows the policy"))
	case !slices.Contains([]string{"", "2008-10-17", "2012-10-17"}, doc.Version):
		return nil, errors.New("want the Version 2012-10-17")
	case doc.Statement == nil:
		return nil, errors.New("the policy has no Statement")
	}
	for i := range doc.Statement {
		s := &doc.Statement[i]
		if bucket == "" {
			if err := s.bindToKey(); err != nil {
				return nil, fmt.Errorf("statement %d: %w", i+1, err)
			} else if s.Principal == nil {
				continue
			}
		}
		if err := cmp.Or(s.checkFields(), s.checkScope(bucket), s.readConditions()); err != nil {
			return nil, fmt.Errorf("statement %d: %w", i+1, err)
		}
	}
	return Policy(doc.Statement), nil
}

func (s *statement) checkFields() error {
	either := func(a, b []string) bool { return len(a) > 0 != (len(b) > 0) }
	switch {
	case s.Effect != Allow && s.Effect != Deny:
		return errors.New("want the Effect Allow or Deny")
	case !either(s.Principal, s.NotPrincipal) || !either(s.Action, s.NotAction) || !either(s.Resource, s.NotResource):
		return errors.New("want Principal, Action and Resource, each once, with or without Not")
	case s.Effect == Allow && len(s.NotPrincipal) > 0:
		return errors.New("only Deny can have NotPrincipal")
	case len(s.Principal) > 1 && slices.Contains(s.Principal, everybody):
		return errors.New("the principal * stands alone")
	}
	return nil
}

// checkScope refuses actions and resources that no request has.
func (s *statement) checkScope(bucket string) error {
	var ofBucket, ofObjects bool
	for _, resource := range slices.Concat(s.Resource, s.NotResource) {
		pattern, isARN := strings.CutPrefix(resource, arnPrefix)
		name, _, deep := strings.Cut(pattern, "/")
		if !isARN && pattern != "*" || !s.ofKey && !matches(name, bucket) {
			return fmt.Errorf("the resource %q is not within %s%s", resource, arnPrefix, bucket)
		}
		if err := checkVariables(pattern); err != nil {
			return err
		}
		ofBucket, ofObjects = ofBucket || !deep, ofObjects || deep || strings.HasSuffix(name, "*")
	}
	for _, name := range slices.Concat(s.Action, s.NotAction) {
		switch onObjects := slices.Contains(objectActions, strings.TrimPrefix(name, "s3:")); {
		case !isAction(name) && !(s.ofKey && s.Effect == Deny && name == Replace):
			return fmt.Errorf("no action is named %q", name)
		case s.ofKey || strings.Contains(name, "*") || len(s.NotAction)+len(s.NotResource) > 0:
		case onObjects && !ofObjects:
			return fmt.Errorf("%s needs a resource with keys, such as %s%s/*", name, arnPrefix, bucket)
		case !onObjects && !ofBucket:
			return fmt.Errorf("%s needs the resource %s%s", name, arnPrefix, bucket)
		}
	}
	return nil
}

// Keys returns the ids of the keys that the policy names.
func (p Policy) Keys() (ids []string) {
	for i := range p {
		ids = slices.Concat(ids, []string(p[i].Principal), []string(p[i].NotPrincipal))
	}
	return slices.DeleteFunc(ids, func(id string) bool { return id == everybody })
}

// Names reports whether a statement with an effect has the id of a key as its principal.
func (p Policy) Names(effect Effect, id string) bool {
	return slices.ContainsFunc(p, func(s statement) bool { return s.Effect == effect && slices.Contains(s.Principal, id) })
}

// MayDeny reports whether the policy denies a caller an action for any resource, under any condition. An Allow with
// NotResource counts too.
func (p Policy) MayDeny(caller, action string) bool {
	return slices.ContainsFunc(p, func(s statement) bool {
		s.Resource, s.conditions = list[string]{"*"}, nil
		return (s.Effect == Deny || len(s.NotResource) > 0) && s.concerns(&Request{Caller: caller, Actions: []string{action}})
	})
}

// Covers reports whether an Allow is about a request, whatever its conditions say.
func (p Policy) Covers(r *Request) bool {
	return slices.ContainsFunc(p, func(s statement) bool {
		s.conditions = nil
		return s.Effect == Allow && s.concerns(r)
	})
}

// Allows reports whether the policy lets anybody in.
func (p Policy) Allows() bool {
	return slices.ContainsFunc(p, func(s statement) bool { return s.Effect == Allow })
}

// Guards reports whether a Deny may concern a bucket or a resource with a prefix, and would miss them under another name.
func (p Policy) Guards(bucket, prefix string) bool {
	all := func(pattern string) bool { return strings.TrimPrefix(pattern, arnPrefix) == "*" }
	byName := func(c condition) bool { return c.name == "s3:prefix" || c.name == "s3:x-amz-copy-source" }
	touches := func(pattern string) bool {
		pattern = strings.TrimPrefix(pattern, arnPrefix)
		if i := strings.IndexAny(pattern, "*?$"); i >= 0 && strings.HasPrefix(prefix, pattern[:i]) {
			return true
		}
		return pattern == bucket || strings.HasPrefix(pattern, prefix)
	}
	return slices.ContainsFunc(p, func(s statement) bool {
		if s.Effect != Deny || s.ofKey && (s.Principal == nil || slices.ContainsFunc(s.Resource, all) && !slices.ContainsFunc(s.conditions, byName)) {
			return false
		}
		return len(s.NotResource) > 0 || slices.ContainsFunc(s.Resource, touches)
	})
}

// HasConditions reports whether Decide may ask for values of a request.
func (p Policy) HasConditions() bool {
	return slices.ContainsFunc(p, func(s statement) bool { return len(s.conditions) > 0 })
}

// IsPublic reports whether the policy lets in callers whom it names neither by key nor by address.
func (p Policy) IsPublic() bool {
	return slices.ContainsFunc(p, func(s statement) bool {
		return s.Effect == Allow && slices.Contains(s.Principal, everybody) && !slices.ContainsFunc(s.conditions, condition.namesCallers)
	})
}

// Decide returns the effect for a request. A denial wins.
func (p Policy) Decide(r *Request) (effect Effect) {
	for i := 0; i < len(p) && effect != Deny; i++ {
		if p[i].concerns(r) {
			effect = p[i].Effect
		}
	}
	return effect
}

func (s *statement) concerns(r *Request) bool {
	covers := func(these, allBut []string, fits func(string) bool) bool {
		return slices.ContainsFunc(these, fits) || len(allBut) > 0 && !slices.ContainsFunc(allBut, fits)
	}
	caller := func(id string) bool { return id == everybody || id == r.Caller && id != "" }
	action := func(pattern string) bool {
		return slices.ContainsFunc(r.Actions, func(name string) bool { return matches(pattern, name) })
	}
	denied := func(pattern string) bool {
		return slices.ContainsFunc(r.Denied, func(name string) bool { return matches(pattern, name) })
	}
	resource := func(pattern string) bool {
		pattern, known := expand(strings.TrimPrefix(pattern, arnPrefix), r.Caller)
		name, restricts := r.Resource, (s.Effect == Deny) == (len(s.Resource) > 0) // a match takes rights away
		if bucket, key, _ := strings.Cut(pattern, "/"); r.Trimmed && restricts && strings.HasPrefix(key, "/") && !matches(pattern, name) {
			pattern = bucket + "/" + strings.TrimLeft(key, "/")
		}
		if r.Snapshot && restricts && matches(dashed(pattern), dashed(name)) {
			return known
		}
		// Policies from MinIO rely on BUCKET/* to cover the bucket too. That must not let a key publish or reconfigure it.
		widens := s.ofKey && !strings.Contains(name, "/") && (restricts || !slices.ContainsFunc(r.Actions, administers))
		return known && (matches(pattern, name) || widens && matches(pattern, name+"/"))
	}
	fails := func(c condition) bool {
		if r.Unknown != nil && r.Unknown(c.name) {
			return s.Effect == Allow
		}
		return !c.holds(r)
	}
	return covers(s.Principal, s.NotPrincipal, caller) && (covers(s.Action, s.NotAction, action) || s.Effect == Deny && slices.ContainsFunc(s.Action, denied)) &&
		covers(s.Resource, s.NotResource, resource) && !slices.ContainsFunc(s.conditions, fails)
}

// dashed replaces the dots in the bucket of a resource, and ends a bucket without a key with a slash.
func dashed(resource string) string {
	bucket, key, deep := strings.Cut(resource, "/")
	if !deep && strings.HasSuffix(bucket, "*") {
		key = "*"
	}
	return strings.ReplaceAll(bucket, ".", "-") + "/" + key
}

// expand puts the id of a key in the place of the variables. They have no value for an anonymous caller.
func expand(text, caller string) (_ string, known bool) {
	if !strings.Contains(text, "${") {
		return text, true
	}
	text = strings.ReplaceAll(strings.ReplaceAll(text, "${aws:username}", caller), "${aws:userid}", caller)
	return text, caller != "" && !strings.Contains(text, "${")
}

func checkVariables(text string) error {
	if _, known := expand(text, "id"); !known {
		return fmt.Errorf("%q: the only variables are ${aws:username} and ${aws:userid}", text)
	}
	return nil
}

// matches compares a text with a pattern, in which * is any text and ? is one character.
func matches(pattern, text string) bool {
	starred, afterStar, rest := false, "", "" // where the last star goes on, with one more character
	skip := func(s string) string { _, n := utf8.DecodeRuneInString(s); return s[n:] }
	for text != "" {
		switch {
		case strings.HasPrefix(pattern, "*"):
			pattern = pattern[1:]
			starred, afterStar, rest = true, pattern, text
		case strings.HasPrefix(pattern, "?"):
			pattern, text = pattern[1:], skip(text)
		case strings.HasPrefix(pattern, text[:1]):
			pattern, text = pattern[1:], text[1:]
		case starred:
			rest = skip(rest)
			pattern, text = afterStar, rest
		default:
			return false
		}
	}
	return strings.Trim(pattern, "*") == ""
}
