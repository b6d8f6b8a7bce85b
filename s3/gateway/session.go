package gateway

import (
	"cmp"
	"errors"
	"net/http"
	"slices"
	"strings"
	"time"

	"dfs/object/policy"
	"dfs/proto/metapb"
	"dfs/s3/session"
)

// A request with temporary credentials acts as their access key: that is its caller, whose id the policies of buckets see.
// The session can only take rights away.

const tokenHeader = "X-Amz-Security-Token"

// sessionsKept is how many temporary credentials can be in use before requests begin to check them anew.
const sessionsKept = 2048

// sessionActions are all that temporary credentials can allow. A setting or an ACL would outlast them, and the key that has made
// a bucket may change its policy whatever that says.
var sessionActions = strings.Fields(`s3:GetObject s3:PutObject s3:DeleteObject s3:GetObjectAttributes
	s3:ListBucket s3:ListBucketVersions s3:GetBucketLocation s3:GetBucketVersioning
	s3:ListBucketMultipartUploads s3:ListMultipartUploadParts s3:AbortMultipartUpload
	s3:GetObjectTagging s3:PutObjectTagging s3:DeleteObjectTagging
	s3:GetObjectRetention s3:PutObjectRetention s3:GetObjectLegalHold s3:PutObjectLegalHold s3:BypassGovernanceRetention`)

var (
	errSessionScope  = denied("Temporary credentials work only on objects and listings. For buckets, their settings, ACLs, snapshots and further credentials, use the access key itself.")
	errSessionPolicy = denied("The policy of these temporary credentials does not allow that.")
)

// credentials returns the key behind the id in a signature, and the secret that must have signed. The key is nil if there is none.
func (r *request) credentials(id, token string) (_ *metapb.AccessKey, secret string, _ error) {
	if token == "" || !strings.HasPrefix(id, session.IDPrefix) {
		k, err := r.accessKey(id)
		return k, k.GetSecret(), err
	}
	t, err := r.prove(token)
	if err != nil {
		return nil, "", err
	} else if t.ID != id {
		return nil, "", sessionRefusal(session.ErrInvalid)
	} else if err := t.Check(t.key, time.Now()); err != nil {
		return nil, "", sessionRefusal(err)
	}
	r.session, r.sessionLimits = t.Session, t.limits
	return t.key, t.secret, nil
}

// provenToken is a token whose MAC is right. It never changes.
type provenToken struct {
	*session.Session
	key    *metapb.AccessKey // a changed key is another message
	secret string
	limits policy.Policy // nil: none
}

// prove checks that a key which is valid now has issued a token. Only such tokens are kept, so strangers cannot push them out.
func (r *request) prove(token string) (_ *provenToken, err error) {
	var s *session.Session
	known := r.tokens.find(token)
	if known != nil {
		s = known.Session
	} else if s, err = session.Parse(token); err != nil {
		return nil, sessionRefusal(err)
	}
	k, err := r.accessKey(s.Key)
	if k == nil {
		return nil, cmp.Or(err, sessionRefusal(session.ErrInvalid))
	} else if known != nil && known.key == k {
		return known, nil
	}
	t := &provenToken{Session: s, key: k}
	if t.secret, err = session.Secret(k, token); err != nil {
		return nil, sessionRefusal(err)
	}
	if s.Policy != "" {
		if t.limits, err = policy.ParseForKey([]byte(s.Policy)); err != nil {
			return nil, denied("This gateway cannot read the policy of the temporary credentials: upgrade it.")
		}
	}
	r.tokens.put(strings.Clone(token), t)
	return t, nil
}

// sessionRefusal has S3's codes, by which SDKs know that they need new credentials.
func sessionRefusal(err error) error {
	switch {
	case errors.Is(err, session.ErrExpired):
		return refusal(http.StatusBadRequest, "ExpiredToken", "The temporary credentials have expired: get new ones.")
	case errors.Is(err, session.ErrNoRule):
		return refusal(http.StatusBadRequest, "InvalidToken", "An admin has removed the trust rule by which these temporary credentials were issued.")
	}
	return refusal(http.StatusBadRequest, "InvalidToken", "The session token is damaged, belongs to other credentials or to another cluster, or its access key has ended.")
}

// sessionCovers reports whether the request has no temporary credentials, or an action is one that they can allow.
func (r *request) sessionCovers(action string) bool {
	return r.session == nil || slices.Contains(sessionActions, action)
}
