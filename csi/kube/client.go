// Package kube calls the API server of Kubernetes by plain HTTPS. Its types have only the fields that the driver uses.
package kube

import (
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"time"
)

// accountDir is where the kubelet puts the credentials of a pod.
const accountDir = "/var/run/secrets/kubernetes.io/serviceaccount"

const (
	callTimeout   = 30 * time.Second
	pingAfter     = 30 * time.Second // of silence on a connection. Without pings a watch outlasts a dead API server.
	errorBytesMax = 64 << 10
)

// Client calls one API server. It is safe for concurrent use.
type Client struct {
	URL       string
	HTTP      *http.Client
	TokenFile string // empty: the client shows no token
}

// InCluster returns the client of the pod that this process runs in.
func InCluster() (*Client, error) {
	host, port := os.Getenv("KUBERNETES_SERVICE_HOST"), os.Getenv("KUBERNETES_SERVICE_PORT")
	if host == "" || port == "" {
		return nil, errors.New("this is no pod of Kubernetes: install the driver with its chart")
	}
	authority, err := os.ReadFile(filepath.Join(accountDir, "ca.crt"))
	if err != nil {
		return nil, fmt.Errorf("the pod needs the token of its service account: %w", err)
	}
	roots := x509.NewCertPool()
	if !roots.AppendCertsFromPEM(authority) {
		return nil, errors.New("the file ca.crt of the service account has no certificate")
	}
	transport := &http.Transport{
		TLSClientConfig:   &tls.Config{RootCAs: roots, MinVersion: tls.VersionTLS12},
		ForceAttemptHTTP2: true,
		HTTP2:             &http.HTTP2Config{SendPingTimeout: pingAfter},
		IdleConnTimeout:   pingAfter,
	}
	return &Client{URL: "https://" + net.JoinHostPort(host, port), HTTP: &http.Client{Transport: transport}, TokenFile: filepath.Join(accountDir, "token")}, nil
}

// Refusal is an error that the API server has answered with.
type Refusal struct {
	Code    int    `json:"code"`
	Message string `json:"message"`
}

func (r *Refusal) Error() string { return "Kubernetes: " + cmp.Or(r.Message, http.StatusText(r.Code)) }

func hasCode(err error, code int) bool {
	r, is := errors.AsType[*Refusal](err)
	return is && r.Code == code
}

// IsNotFound reports whether the object does not exist.
func IsNotFound(err error) bool { return hasCode(err, http.StatusNotFound) }

// IsConflict reports whether the object exists already, or has changed since it was read.
func IsConflict(err error) bool { return hasCode(err, http.StatusConflict) }

// Get reads the object at a path, such as /api/v1/nodes/NAME.
func (c *Client) Get(ctx context.Context, path string, out any) error {
	return c.call(ctx, http.MethodGet, path, nil, out)
}

// Create adds an object to the collection at a path. out may be nil.
func (c *Client) Create(ctx context.Context, path string, in, out any) error {
	return c.call(ctx, http.MethodPost, path, in, out)
}

// Update replaces an object. It drops the fields that the type of in lacks, which Patch keeps. out may be nil.
func (c *Client) Update(ctx context.Context, path string, in, out any) error {
	return c.call(ctx, http.MethodPut, path, in, out)
}

// Patch sets those fields of an object that in has (RFC 7386). out may be nil.
func (c *Client) Patch(ctx context.Context, path string, in, out any) error {
	return c.call(ctx, http.MethodPatch, path, in, out)
}

// Delete removes an object.
func (c *Client) Delete(ctx context.Context, path string) error {
	return c.call(ctx, http.MethodDelete, path, nil, nil)
}

func (c *Client) call(ctx context.Context, method, path string, in, out any) error {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	body, err := c.open(ctx, method, path, in)
	if err != nil {
		return err
	}
	defer body.Close()
	if out == nil {
		return nil
	}
	if err := json.NewDecoder(body).Decode(out); err != nil {
		return fmt.Errorf("the answer of Kubernetes for %s: %w", path, err)
	}
	return nil
}

// open sends a request, and returns the body of a successful answer.
func (c *Client) open(ctx context.Context, method, path string, in any) (io.ReadCloser, error) {
	var sent bytes.Buffer
	if in != nil {
		if err := json.NewEncoder(&sent).Encode(in); err != nil {
			return nil, err
		}
	}
	req, err := http.NewRequestWithContext(ctx, method, c.URL+path, &sent)
	if err != nil {
		return nil, err
	}
	req.Header.Set("Accept", "application/json")
	req.Header.Set("Content-Type", "application/json")
	if method == http.MethodPatch {
		req.Header.Set("Content-Type", "application/merge-patch+json")
	}
	if c.TokenFile != "" {
		token, err := os.ReadFile(c.TokenFile) // each time, because the kubelet replaces it
		if err != nil {
			return nil, err
		}
		req.Header.Set("Authorization", "Bearer "+strings.TrimSpace(string(token)))
	}
	resp, err := c.HTTP.Do(req)
	if err != nil {
		return nil, fmt.Errorf("no answer from Kubernetes: %w", err)
	}
	if resp.StatusCode/100 == 2 {
		return resp.Body, nil
	}
	defer resp.Body.Close()
	refusal := &Refusal{}
	_ = json.NewDecoder(io.LimitReader(resp.Body, errorBytesMax)).Decode(refusal) // a proxy answers in other forms
	refusal.Code = resp.StatusCode
	return nil, refusal
}
