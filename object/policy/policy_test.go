package policy

import (
	"strings"
	"testing"
)

const open = `{"Effect":"Allow","Principal":"*","Action":"s3:GetObject","Resource":"arn:aws:s3:::box/*"}`

// changed parses the open statement, with some texts replaced.
func changed(pairs ...string) (Policy, error) {
	return Parse([]byte(`{"Statement":[`+strings.NewReplacer(pairs...).Replace(open)+`]}`), "box")
}

func when(condition string) []string { return []string{`}`, `,"Condition":{` + condition + `}}`} }

func TestDecisions(t *testing.T) {
	values := map[string][]string{"aws:sourceip": {"10.1.2.3"}, "aws:currenttime": {"2020-06-01T00:00:00Z"}, "s3:existingobjecttagKind": {"open"}, "aws:useragent": {"a", "b"}, "aws:epochtime": {"9"}, "s3:prefix": {"a"}}
	r := &Request{Caller: "ann", Actions: []string{"s3:GetObject"}, Resource: "box/ann/é*.jpg", Values: func(name, tag string) []string { return values[name+tag] }}
	for want, changes := range map[Effect][][]string{
		Allow: {
			nil, {`"*"`, `{"AWS":["bob","arn:aws:iam:::user/ann"]}`}, {"s3:GetObject", "*"}, {"/*", "/${aws:username}/??.jpg"}, {"/*", "/*n/é*g"},
			when(`"IpAddress":{"aws:SourceIp":["::1","10.0.0.0/8"]}`), when(`"StringEquals":{"s3:ExistingObjectTag/Kind":"open"}`),
			when(`"StringNotLike":{"aws:Referer":"x*"}`), when(`"StringLikeIfExists":{"aws:Referer":"x*"}`), when(`"Null":{"aws:Referer":true}`),
			when(`"ForAnyValue:StringEquals":{"aws:UserAgent":"a"}`), when(`"NumericLessThan":{"aws:EpochTime":10}`),
		},
		Silent: {
			{`"*"`, `"bob"`}, {"Get", "Put"}, {"/*", "/*.png"}, {"Action", "NotAction"}, {"Resource", "NotResource"}, {"Allow", "Deny", `Principal":"*`, `NotPrincipal":"ann`},
			when(`"NotIpAddress":{"aws:SourceIp":"10.1.2.3"}`), when(`"StringLike":{"aws:Referer":"*"}`), when(`"DateLessThan":{"aws:CurrentTime":"2020-01-01"}`),
			append(when(`"StringEquals":{"s3:prefix":"a"}`), "GetObject", "*"),
			when(`"ForAllValues:StringEquals":{"aws:UserAgent":"a"}`), when(`"Null":{"aws:Referer":true,"aws:SourceIp":true}`),
		},
		Deny: {{"Allow", "Deny", "}", "}," + open}, {"Allow", "Deny", `Principal":"*`, `NotPrincipal":"bob`}},
	} {
		for _, pairs := range changes {
			if p, err := changed(pairs...); err != nil || p.Decide(r) != want {
				t.Errorf("%s: %q, %v; want %q", pairs, p.Decide(r), err, want)
			}
		}
	}
}

func TestMistakesAreRefused(t *testing.T) {
	for _, pairs := range [][]string{
		{open, "null"}, {"Allow", "allow"}, {"Principal", "NotPrincipal"}, {`"*"`, `{"Service":"x"}`}, {"GetObject", "GetObjects"}, {"GetObject", "ListBucket"},
		{"/*", ""}, {"box", "box2"}, {"/*", "/${jwt:sub}"}, {"}", `,"Conditions":{}}`},
		when(`"StringEquals":{"s3:prefix":"a"}`), when(`"StringEqual":{"s3:prefix":"a"}`), when(`"StringEquals":{"s3:prefixes":"a"}`), when(`"IpAddress":{"aws:SourceIp":"10.0.0"}`), when(`"Bool":{"aws:SecureTransport":"no"}`),
	} {
		if _, err := changed(pairs...); err == nil {
			t.Errorf("%s is accepted", pairs)
		}
	}
}

func TestOnlyKeysAndNetworksMakeAPolicyPrivate(t *testing.T) {
	for condition, want := range map[string]bool{
		``: true, `"StringLike":{"aws:Referer":"x"}`: true, `"IpAddress":{"aws:SourceIp":"0.0.0.0/1"}`: true, `"NotIpAddress":{"aws:SourceIp":"10.0.0.1"}`: true,
		`"IpAddress":{"aws:SourceIp":"10.0.0.0/8"}`: false, `"StringEquals":{"aws:userid":"ann"}`: false,
	} {
		if p, err := changed(when(condition)...); err != nil || p.IsPublic() != want {
			t.Errorf("%s: public is not %v: %v", condition, want, err)
		}
	}
}

func TestErrorsNameTheirCause(t *testing.T) {
	with := func(more string) string { return "{\"Statement\":\n" + strings.Replace(open, "}", ",\n"+more+"}}", 1) }
	for text, want := range map[string]string{
		" \n": "empty", "{}": "no Statement", with(""): "line 3", with(`"resource":"*"`): `line 3: "resource" is there twice`,
		with(`"Condition":{"StringLike":{"aws:Referer":"a"},"StringLike":{"aws:UserAgent":"*"}}`): `"StringLike" is there twice`,
		with(`"Condition":{"StringLike":{"aws:Referer":"a","aws:Referer":"*"}}`):                  `"aws:Referer" is there twice`,
	} {
		if _, err := Parse([]byte(text), "box"); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v, want %s", text, err, want)
		}
		if _, err := ParseStored([]byte(text), "box"); (err == nil) != strings.Contains(want, "twice") {
			t.Errorf("%s, stored: %v", text, err)
		}
	}
}

func TestPatternOfObjectsGrantsNoAdministration(t *testing.T) {
	for _, effect := range []Effect{Allow, Deny} {
		p, err := ParseForKey([]byte(`{"Statement":{"Effect":"` + effect + `","Action":"s3:*","Resource":"arn:aws:s3:::box/*"}}`))
		for action, granted := range map[string]bool{
			"ListBucket": true, "GetBucketLocation": true, "CreateBucket": true,
			"PutBucketPolicy": false, "PutBucketVersioning": false, "PutLifecycleConfiguration": false, "DeleteBucket": false, "DeleteBucketPolicy": false,
		} {
			if got := p.Decide(&Request{Actions: []string{"s3:" + action}, Resource: "box"}); err != nil || (got == effect) != (granted || effect == Deny) {
				t.Errorf("%s of %s: %q, %v", effect, action, got, err)
			}
		}
	}
}
