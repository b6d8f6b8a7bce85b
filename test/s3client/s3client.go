// Package s3client signs and sends requests of S3, for tests and benchmarks. It repeats no request, and mends none.
package s3client

import (
	"bytes"
	"cmp"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/xml"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"
)

// Client is a key for one server.
type Client struct {
	URL, ID, Secret string // without an ID, requests have no signature
	Token           string // of temporary credentials
	HTTP            *http.Client
}

// New returns a client that uses no proxy.
func New(url, id, secret string) *Client {
	return &Client{URL: url, ID: id, Secret: secret, HTTP: &http.Client{Timeout: 10 * time.Minute, Transport: &http.Transport{MaxIdleConnsPerHost: 256, DisableCompression: true}}}
}

// Escape returns a key as a part of a target.
func Escape(key string) string {
	return strings.NewReplacer("+", "%20", "%2F", "/").Replace(url.QueryEscape(key))
}

// Request returns a signed request. target is BUCKET/KEY?QUERY, and headers are names and values in turn.
func (c *Client) Request(method, target string, body []byte, headers ...string) (*http.Request, error) {
	return c.request("s3", method, target, body, headers...)
}

func (c *Client) request(service, method, target string, body []byte, headers ...string) (*http.Request, error) {
	req, err := http.NewRequest(method, c.URL+"/"+target, bytes.NewReader(body))
	if err != nil {
		return nil, err
	}
	now := time.Now().UTC().Format("20060102T150405Z")
	signed := map[string]string{"host": req.Host, "x-amz-date": now, "x-amz-content-sha256": "UNSIGNED-PAYLOAD"}
	if c.Token != "" {
		signed["x-amz-security-token"] = c.Token
	}
	for pair := range slices.Chunk(headers, 2) {
		signed[strings.ToLower(pair[0])] = pair[1]
	}
	req.URL.RawQuery = strings.ReplaceAll(req.URL.Query().Encode(), "+", "%20")
	names, text := slices.Sorted(maps.Keys(signed)), method+"\n"+req.URL.EscapedPath()+"\n"+req.URL.RawQuery+"\n"
	for _, name := range names {
		req.Header.Set(name, signed[name])
		text += name + ":" + signed[name] + "\n"
	}
	list, scope := strings.Join(names, ";"), now[:8]+"/us-east-1/"+service+"/aws4_request"
	text = fmt.Sprintf("AWS4-HMAC-SHA256\n%s\n%s\n%x", now, scope, sha256.Sum256([]byte(text+"\n"+list+"\n"+signed["x-amz-content-sha256"])))
	sum := []byte("AWS4" + c.Secret)
	for _, part := range append(strings.Split(scope, "/"), text) {
		mac := hmac.New(sha256.New, sum)
		mac.Write([]byte(part))
		sum = mac.Sum(nil)
	}
	if c.ID != "" {
		req.Header.Set("Authorization", fmt.Sprintf("AWS4-HMAC-SHA256 Credential=%s/%s, SignedHeaders=%s, Signature=%x", c.ID, scope, list, sum))
	}
	return req, nil
}

// Do sends a request, and copies the body of the answer to w. A refusal is an error with its status and body.
func (c *Client) Do(w io.Writer, method, target string, body []byte, headers ...string) (http.Header, error) {
	req, err := c.Request(method, target, body, headers...)
	if err != nil {
		return nil, err
	}
	reply, err := c.HTTP.Do(req)
	if err != nil {
		return nil, err
	}
	defer reply.Body.Close()
	if reply.StatusCode >= http.StatusMultipleChoices {
		text, _ := io.ReadAll(reply.Body) // the status is the answer
		return reply.Header, fmt.Errorf("%s %.100s: %s %s", method, target, reply.Status, text)
	}
	_, err = io.Copy(w, reply.Body)
	return reply.Header, err
}

// AssumeRole returns a client with temporary credentials, which a policy limits.
func (c *Client) AssumeRole(policy string) (*Client, error) {
	req, err := c.request("sts", http.MethodPost, "?Action=AssumeRole&Policy="+url.QueryEscape(policy), nil, "X-Amz-Content-Sha256", fmt.Sprintf("%x", sha256.Sum256(nil)))
	if err != nil {
		return nil, err
	}
	reply, err := c.HTTP.Do(req)
	if err != nil {
		return nil, err
	}
	defer reply.Body.Close()
	var answer struct {
		ID      string `xml:"AssumeRoleResult>Credentials>AccessKeyId"`
		Secret  string `xml:"AssumeRoleResult>Credentials>SecretAccessKey"`
		Token   string `xml:"AssumeRoleResult>Credentials>SessionToken"`
		Refusal string `xml:"Error>Message"`
	}
	if err := xml.NewDecoder(reply.Body).Decode(&answer); err != nil || answer.Token == "" {
		return nil, cmp.Or(err, fmt.Errorf("AssumeRole: %s %s", reply.Status, answer.Refusal))
	}
	return &Client{URL: c.URL, ID: answer.ID, Secret: answer.Secret, Token: answer.Token, HTTP: c.HTTP}, nil
}

// Put makes an object or a bucket.
func (c *Client) Put(target string, body []byte, headers ...string) error {
	_, err := c.Do(io.Discard, http.MethodPut, target, body, headers...)
	return err
}

// Get returns the body of an answer.
func (c *Client) Get(target string, headers ...string) ([]byte, error) {
	var b bytes.Buffer
	_, err := c.Do(&b, http.MethodGet, target, nil, headers...)
	return b.Bytes(), err
}
