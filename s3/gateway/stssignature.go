package gateway

import (
	"bytes"
	"cmp"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"net/http"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/versity/versitygw/s3api/utils"
	"github.com/versity/versitygw/s3err"
)

// The library checks signatures only for the service s3. A call of STS is simpler: its path is "/", and its body is small and
// always signed.

const stsHeadersMax = 32

var stsAuthorization = regexp.MustCompile(`^` + version4 + ` +Credential=([^/,]+)/(\d{8})/([^/,]*)/sts/aws4_request, *SignedHeaders=([^, ]+), *Signature=(\w+)$`)

func (r *request) checkSTSSignature() error {
	m := stsAuthorization.FindStringSubmatch(r.header("Authorization"))
	if m == nil {
		return refusal(http.StatusForbidden, "MissingAuthenticationToken", "This call needs an Authorization header with a signature of version 4 for the service sts.")
	}
	id, day, region, names, given := m[1], m[2], m[3], m[4], m[5]
	date := r.header("X-Amz-Date")
	at, err := time.Parse("20060102T150405Z", date)
	if err != nil || date[:len(day)] != day {
		return apiError(s3err.ErrMissingDateHeader)
	} else if err := utils.ValidateDate(at); err != nil {
		return err
	}
	// A name that is repeated thousands of times would make the signed text huge.
	if list := strings.Split(names, ";"); !slices.Contains(list, "host") || len(list) > stsHeadersMax {
		return refusal(http.StatusBadRequest, "IncompleteSignature", fmt.Sprintf("The signature must cover the header Host, and at most %d headers.", stsHeadersMax))
	}
	k, secret, err := r.credentials(id, r.header(tokenHeader))
	if k == nil {
		return cmp.Or(err, refusal(http.StatusForbidden, "InvalidClientTokenId", "No access key has this id."))
	}
	text := fmt.Sprintf("%s\n%s\n%s/%s/sts/aws4_request\n%x", version4, date, day, region, sha256.Sum256(r.canonicalSTS(names)))
	if !hmac.Equal([]byte(given), []byte(hex.EncodeToString(mac(sha256.New, deriveKey(secret, day, region, "sts"), text)))) {
		return refusal(http.StatusForbidden, "SignatureDoesNotMatch", "The signature is wrong: check the secret of the key.")
	}
	r.admit(k, version4)
	return nil
}

// canonicalSTS returns the form of the request that is signed. names are the signed headers.
func (r *request) canonicalSTS(names string) []byte {
	query, _ := url.ParseQuery(string(r.http.URI().QueryString())) // stsParameters has checked it
	text := fmt.Appendf(nil, "%s\n/\n%s\n", r.http.Method(), strings.ReplaceAll(query.Encode(), "+", "%20"))
	for name := range strings.SplitSeq(names, ";") {
		value := bytes.Join(r.http.Request.Header.PeekAll(name), []byte(","))
		text = fmt.Appendf(text, "%s:%s\n", name, bytes.Join(bytes.Fields(value), []byte(" ")))
	}
	return fmt.Appendf(text, "\n%s\n%x", names, sha256.Sum256(r.stsBody()))
}
