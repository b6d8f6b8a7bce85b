package policy

import (
	"errors"
	"slices"
	"strings"
)

// Replace is the action of a write to a key that has an object. S3 has none for that. Only a Deny that names it counts.
const Replace = "dfs:ReplaceObject"

func allowAll(actions string) string {
	return `{"Effect":"Allow","Resource":"arn:aws:s3:::*","Action":["s3:` + strings.ReplaceAll(actions, " ", `","s3:`) + `"]}`
}

// Builtin returns the policy for keys that has a name, or nil. All but the last are MinIO's names.
func Builtin(name string) []byte {
	statements, is := map[string]string{
		"readonly":  allowAll("GetBucketLocation GetObject"),
		"writeonly": allowAll("PutObject"),
		"readwrite": allowAll("*"),
		"addonly":   allowAll("Get* List* CreateBucket PutObject AbortMultipartUpload") + `,{"Effect":"Deny","Resource":"arn:aws:s3:::*","Action":"` + Replace + `"}`,
	}[name]
	if !is {
		return nil
	}
	return []byte(`{"Version":"2012-10-17","Statement":[` + statements + `]}`)
}

// ParseForKey reads the policy of an access key. It has no principals, and may name any bucket.
func ParseForKey(text []byte) (Policy, error) { return Parse(text, "") }

// bindToKey lets a statement concern whoever has the key. One that is only about MinIO's other services concerns nobody.
func (s *statement) bindToKey() error {
	if len(s.Principal)+len(s.NotPrincipal) > 0 {
		return errors.New("the policy of a key has no Principal")
	}
	had := len(s.Action)
	s.Action = slices.DeleteFunc(s.Action, func(action string) bool {
		service, _, _ := strings.Cut(action, ":")
		return service == "admin" || service == "kms" || service == "sts"
	})
	if s.ofKey = true; had == 0 || len(s.Action) > 0 {
		s.Principal = principals{everybody}
	}
	return nil
}

// DeniesByName reports whether a Deny concerns a request, and names its first action without a pattern.
func (p Policy) DeniesByName(r *Request) bool {
	return slices.ContainsFunc(p, func(s statement) bool {
		return s.Effect == Deny && slices.Contains(s.Action, r.Actions[0]) && s.concerns(r)
	})
}
