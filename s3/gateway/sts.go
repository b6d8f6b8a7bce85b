package gateway

import (
	"bytes"
	"cmp"
	"encoding/json"
	"encoding/xml"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"regexp"
	"strconv"
	"strings"
	"time"

	"github.com/versity/versitygw/s3api/utils"
	"github.com/versity/versitygw/s3err"

	"dfs/internal/cli/input"
	"dfs/object/policy"
	"dfs/object/trust"
	"dfs/proto/metapb"
	"dfs/s3/issuer"
	"dfs/s3/session"
)

// This file answers the calls of AWS's Security Token Service, which share the address of S3. A role is an access key.

const (
	stsNamespace   = "https://sts.amazonaws.com/doc/2011-06-15/"
	sessionDefault = time.Hour
	webIdentity    = "AssumeRoleWithWebIdentity"
)

var stsCall = &operation{name: "STS", serve: own(http.StatusOK, (*request).answerSTS)}

var stsActions = map[string]func(*request, url.Values) (*stsResult, error){
	"AssumeRole":        (*request).assumeRole,
	webIdentity:         (*request).assumeRoleWithWebIdentity,
	"GetCallerIdentity": (*request).getCallerIdentity,
}

// isSTS reports whether a request for no bucket is a call of STS. Its parameters are in a form or in the URL.
func (r *request) isSTS() bool {
	return r.http.IsPost() && (r.asks("Action") || strings.HasPrefix(strings.ToLower(r.header("Content-Type")), "application/x-www-form-urlencoded")) ||
		r.http.IsGet() && stsActions[r.parameter("Action")] != nil
}

func (r *request) stsParameters() (url.Values, error) {
	in, err := url.ParseQuery(string(r.http.URI().QueryString()) + "&" + string(r.stsBody()))
	if err != nil {
		return nil, badParameter("The parameters are not URL-encoded: %.100v.", err)
	}
	for name, values := range in {
		if len(values) > 1 {
			return nil, badParameter("The parameter %.64q is there twice.", name)
		} else if strings.HasPrefix(name, "PolicyArns.") { // the caller counts on a limit
			return nil, badParameter("dfs has no managed policies: give the JSON as Policy.")
		}
	}
	return in, nil
}

// stsBody returns what readSmallDocument has read.
func (r *request) stsBody() []byte {
	if r.length() == 0 {
		return nil
	}
	return r.http.Request.Body()
}

func badParameter(format string, args ...any) error {
	return refusal(http.StatusBadRequest, "ValidationError", fmt.Sprintf(format, args...))
}

// identifyForSTS checks the signature of a call. One with a web identity needs none, and some SDKs sign it with any key that they find.
func (r *request) identifyForSTS() error {
	in, err := r.stsParameters()
	if err != nil {
		return err
	}
	action := in.Get("Action")
	if stsActions[action] == nil {
		return refusal(http.StatusBadRequest, "InvalidAction", fmt.Sprintf("dfs has AssumeRole, %s and GetCallerIdentity, but not %.64q.", webIdentity, action))
	}
	if r.op.Kind = action; action == webIdentity {
		return nil
	}
	return r.checkSTSSignature()
}

// stsResult has the elements of all three answers.
type stsResult struct {
	XMLName         xml.Name
	Credentials     *stsCredentials
	AssumedRoleUser *stsUser

	SubjectFromWebIdentityToken, Provider, Audience string `xml:",omitempty"`

	UserID       string `xml:"UserId,omitempty"`
	Account, Arn string `xml:",omitempty"`
}

type stsCredentials struct {
	ID string `xml:"AccessKeyId"`

	SecretAccessKey, SessionToken, Expiration string
}

type stsUser struct {
	ID  string `xml:"AssumedRoleId"`
	Arn string
}

func userOf(s *session.Session) *stsUser {
	return &stsUser{ID: s.Key + ":" + s.Label, Arn: "arn:aws:sts::0:assumed-role/" + s.Key + "/" + s.Label}
}

func (r *request) answerSTS() error {
	in, _ := r.stsParameters() // identifyForSTS has checked them
	result, err := stsActions[r.op.Kind](r, in)
	if err != nil {
		return err
	}
	result.XMLName.Local = r.op.Kind + "Result"
	id, _ := utils.EnsureRequestIDs(&r.routed)
	r.setHeader("Cache-Control", "no-store")
	return r.marshal(struct {
		XMLName   xml.Name
		Result    *stsResult
		RequestID string `xml:"ResponseMetadata>RequestId"`
	}{xml.Name{Space: stsNamespace, Local: r.op.Kind + "Response"}, result, id})
}

func (r *request) getCallerIdentity(url.Values) (*stsResult, error) {
	user := &stsUser{ID: r.caller.Id, Arn: "arn:aws:iam::0:user/" + r.caller.Id}
	if r.session != nil {
		user = userOf(r.session)
	}
	return &stsResult{UserID: user.ID, Account: "0", Arn: user.Arn}, nil
}

// roleOf returns the last part of RoleArn. The account and the path before it mean nothing here.
func roleOf(in url.Values) string {
	arn := strings.TrimSpace(in.Get("RoleArn"))
	return arn[strings.LastIndex(arn, "/")+1:]
}

func (r *request) assumeRole(in url.Values) (*stsResult, error) {
	if r.session != nil {
		return nil, errSessionScope
	}
	// A caller that names another role expects other rights, and must not get those of its own key.
	if role := roleOf(in); role != "" && role != r.caller.Id && role != r.caller.Name {
		return nil, denied("A key can assume only its own role: give the RoleArn " + trust.RolePrefix + r.caller.Id + ", and a Policy for fewer rights.")
	}
	return r.issue(r.caller, in, issuer.Identity{})
}

// issuerRefusals has the codes of AWS. SDKs repeat a call after IDPCommunicationError.
var issuerRefusals = map[error]s3err.APIError{
	issuer.ErrInvalid:     {HTTPStatusCode: http.StatusBadRequest, Code: "InvalidIdentityToken"},
	issuer.ErrExpired:     {HTTPStatusCode: http.StatusBadRequest, Code: "ExpiredTokenException"},
	issuer.ErrUnreachable: {HTTPStatusCode: http.StatusBadRequest, Code: "IDPCommunicationError"},
	issuer.ErrUntrusted:   {HTTPStatusCode: http.StatusForbidden, Code: "AccessDenied"},
}

func (r *request) assumeRoleWithWebIdentity(in url.Values) (*stsResult, error) {
	role, token := roleOf(in), strings.TrimSpace(in.Get("WebIdentityToken")) // a file often ends with a line break
	if role == "" || token == "" {
		return nil, badParameter("Give a WebIdentityToken, and the RoleArn %sKEYID that 'dfs s3 key trust' prints.", trust.RolePrefix)
	}
	k, err := r.accessKey(role)
	if err != nil {
		return nil, err
	}
	who, err := r.issuers.Verify(r.ctx, token, k.GetTrust()) // a stranger does not learn which keys exist
	if err != nil {
		answer, text := issuerRefusals[errors.Unwrap(err)], err.Error()
		return nil, refusal(answer.HTTPStatusCode, answer.Code, strings.ToUpper(text[:1])+text[1:]+".")
	}
	r.op.AccessKey, r.op.UID = k.Name, k.Actor.Cred.GetUid()
	result, err := r.issue(k, in, who)
	if err == nil {
		result.SubjectFromWebIdentityToken, result.Provider, result.Audience = who.Subject, who.Issuer, who.Rule.Audience
	}
	return result, err
}

var labelForm = regexp.MustCompile(`^[\w+=,.@-]+$`)

// issue makes temporary credentials of a key. who is empty if the key itself asks.
func (r *request) issue(k *metapb.AccessKey, in url.Values, who issuer.Identity) (_ *stsResult, err error) {
	s := &session.Session{Rule: who.Rule.GetSerial(), Label: cmp.Or(in.Get("RoleSessionName"), "session")}
	if len(s.Label) > 64 || !labelForm.MatchString(s.Label) {
		return nil, badParameter("A RoleSessionName has up to 64 letters, digits and _+=,.@-.")
	}
	seconds, most := int64(sessionDefault/time.Second), int64(session.Longest/time.Second)
	if text := strings.TrimSpace(in.Get("DurationSeconds")); text != "" {
		if seconds, err = strconv.ParseInt(text, 10, 64); err != nil || seconds < 1 || seconds > most {
			return nil, badParameter("DurationSeconds is a number up to %d, which is 12 hours.", most)
		}
	}
	if s.Ends = time.Now().Unix() + seconds; k.Ends != 0 {
		s.Ends = min(s.Ends, k.Ends)
	}
	if in.Has("Policy") {
		if s.Policy, err = sessionPolicy(in.Get("Policy")); err != nil {
			return nil, err
		}
	}
	token, secret := s.Issue(k)
	ends := time.Unix(s.Ends, 0).UTC().Format(time.RFC3339)
	// Nothing else records who has got credentials.
	r.cfg.Logger.Info("issued temporary credentials", "key", k.Name, "id", s.ID, "session", s.Label, "subject", who.Subject, "from", r.peer(), "ends", ends)
	return &stsResult{Credentials: &stsCredentials{ID: s.ID, SecretAccessKey: secret, SessionToken: token, Expiration: ends}, AssumedRoleUser: userOf(s)}, nil
}

// sessionPolicy checks a policy, and returns it without its spaces.
func sessionPolicy(given string) (string, error) {
	text := []byte(input.Text(given))
	var short bytes.Buffer
	if _, err := policy.ParseForKey(text); err != nil || json.Compact(&short, text) != nil {
		return "", refusal(http.StatusBadRequest, "MalformedPolicyDocument", fmt.Sprintf("The policy: %.300v.", err))
	}
	if short.Len() > session.PolicyMax {
		return "", refusal(http.StatusBadRequest, "PackedPolicyTooLarge", fmt.Sprintf("The policy has %d bytes without its spaces, and %d fit into a token.", short.Len(), session.PolicyMax))
	}
	return short.String(), nil
}

// stsError is a refusal in the form that clients of STS can read.
type stsError struct{ s3err.S3Error }

func (e stsError) XMLBody(requestID, _ string) []byte {
	answer := struct {
		XMLName   xml.Name
		Error     struct{ Type, Code, Message string }
		RequestID string `xml:"RequestId"`
	}{XMLName: xml.Name{Space: stsNamespace, Local: "ErrorResponse"}, RequestID: requestID}
	answer.Error.Type, answer.Error.Code, answer.Error.Message = "Sender", e.BaseError().Code, e.BaseError().Description
	if e.StatusCode() >= http.StatusInternalServerError {
		answer.Error.Type = "Receiver"
	}
	text, _ := xml.Marshal(answer) // strings cannot fail
	return append([]byte(xml.Header), text...)
}
