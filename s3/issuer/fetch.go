package issuer

import (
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

	"github.com/coreos/go-oidc/v3/oidc"
	"github.com/go-jose/go-jose/v4"

	"dfs/object/trust"
)

// documentMax bounds what an issuer answers.
const documentMax = 1 << 20

// origin is what a trust rule says about the way to the public keys.
type origin struct{ issuer, ca, jwks string }

type dialer func(ctx context.Context, network, address string) (net.Conn, error)

// Kubernetes is the API server of the cluster in which the gateway runs. It shows its public keys only to service accounts.
type Kubernetes struct {
	Address string // HOST:PORT; empty: the gateway runs in no pod
	Folder  string // with the files token and ca.crt of the gateway's service account
}

// InCluster returns what Kubernetes tells each pod.
func InCluster() Kubernetes {
	host, port := os.Getenv("KUBERNETES_SERVICE_HOST"), os.Getenv("KUBERNETES_SERVICE_PORT")
	if host == "" || port == "" {
		return Kubernetes{}
	}
	return Kubernetes{Address: net.JoinHostPort(host, port), Folder: "/var/run/secrets/kubernetes.io/serviceaccount"}
}

// account reads the files each time, because the kubelet replaces the token.
func (k Kubernetes) account() (token, ca string, _ error) {
	if k.Address == "" {
		return "", "", errors.New("this gateway runs in no pod: give the rule the URL of the issuer, and its keys with --jwks")
	}
	t, tokenErr := os.ReadFile(filepath.Join(k.Folder, "token"))
	c, caErr := os.ReadFile(filepath.Join(k.Folder, "ca.crt"))
	if err := errors.Join(tokenErr, caErr); err != nil {
		return "", "", fmt.Errorf("the gateway's pod needs the token of its service account: %w", err)
	}
	return strings.TrimSpace(string(t)), string(c), nil
}

// fetch returns the URL that the tokens of an issuer name, and its public keys.
func (c *Config) fetch(ctx context.Context, from origin) (issuer string, _ *oidc.StaticKeySet, err error) {
	if from.jwks != "" {
		set, err := parseKeys(strings.NewReader(from.jwks))
		return from.issuer, set, err
	}
	base, ca, ownCluster := from.issuer, from.ca, trust.IsKubernetes(from.issuer)
	t := &transport{next: &http.Transport{Proxy: http.ProxyFromEnvironment, DialContext: c.dial, DisableKeepAlives: true}}
	if ownCluster {
		if t.bearer, ca, err = c.Kubernetes.account(); err != nil {
			return "", nil, err
		}
		base, t.next.Proxy = "https://"+c.Kubernetes.Address, nil
	}
	if ca != "" {
		t.next.TLSClientConfig = &tls.Config{RootCAs: x509.NewCertPool(), MinVersion: tls.VersionTLS12}
		t.next.TLSClientConfig.RootCAs.AppendCertsFromPEM([]byte(ca)) // without one, no server is accepted
	}
	client := &http.Client{Transport: t}
	// The library would compare the issuer with the URL that it asks, and know neither of slashes nor of Kubernetes.
	provider, err := oidc.NewProvider(oidc.InsecureIssuerURLContext(oidc.ClientContext(ctx, client), base), base)
	if errors.As(err, new(x509.UnknownAuthorityError)) {
		err = fmt.Errorf("give the rule the authority of its certificate with --ca: %w", err)
	}
	var about struct {
		Issuer string `json:"issuer"`
		Keys   string `json:"jwks_uri"`
	}
	if err == nil {
		err = provider.Claims(&about)
	}
	switch {
	case err != nil:
		return "", nil, err
	case ownCluster: // the gateway's token must go to no other address, and a pod may not reach the one in jwks_uri
		about.Keys = base + "/openid/v1/jwks"
	case !trust.SameIssuer(about.Issuer, base):
		return "", nil, fmt.Errorf("it calls itself %.200q: give the rule that issuer", about.Issuer)
	case !trust.IsSafeURL(about.Keys) || strings.HasPrefix(base, "https:") && !strings.HasPrefix(about.Keys, "https:"):
		return "", nil, fmt.Errorf("its jwks_uri %.200q is no URL with https", about.Keys)
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, about.Keys, nil)
	if err != nil {
		return "", nil, err
	}
	reply, err := client.Do(req)
	if err != nil {
		return "", nil, err
	}
	defer reply.Body.Close()
	set, err := parseKeys(reply.Body)
	return about.Issuer, set, err
}

// parseKeys reads a JSON Web Key Set. It skips the keys that are for encryption or of an unknown kind.
func parseKeys(r io.Reader) (*oidc.StaticKeySet, error) {
	var doc struct{ Keys []json.RawMessage }
	if err := json.NewDecoder(r).Decode(&doc); err != nil {
		return nil, fmt.Errorf("its key set: %w", err)
	}
	set := &oidc.StaticKeySet{}
	for _, text := range doc.Keys {
		var k jose.JSONWebKey
		if k.UnmarshalJSON(text) == nil && k.IsPublic() && k.Use != "enc" {
			set.PublicKeys = append(set.PublicKeys, k.Key)
		}
	}
	if len(set.PublicKeys) == 0 {
		return nil, errors.New("its key set has no public key for signatures")
	}
	return set, nil
}

// transport takes only the status 200, so it follows no redirect, and no page of errors reaches a caller. It bounds the body.
type transport struct {
	next   *http.Transport
	bearer string
}

func (t *transport) RoundTrip(req *http.Request) (*http.Response, error) {
	if t.bearer != "" {
		req = req.Clone(req.Context())
		req.Header.Set("Authorization", "Bearer "+t.bearer)
	}
	reply, err := t.next.RoundTrip(req)
	if err != nil {
		return nil, err
	}
	if reply.StatusCode != http.StatusOK {
		_ = reply.Body.Close() // the status is the answer
		return nil, fmt.Errorf("it answers with the status %d", reply.StatusCode)
	}
	reply.Body = http.MaxBytesReader(nil, reply.Body, documentMax)
	return reply, nil
}
