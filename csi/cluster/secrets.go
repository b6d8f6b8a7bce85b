package cluster

import (
	"context"
	"fmt"
	"net"

	"dfs/auth"
	"dfs/csi/kube"
)

// The Secrets of a release are not helm's, so they outlive an uninstall. NAME-cluster is the record of the founding.
// NAME-ROLE-token has the token of a role, and NAME-admin the certificate of the operator.
const (
	recordSecret = "cluster"
	founderKey   = "founder" // the node whose master may make the cluster, until there is an id
	idKey        = "id"
	policyKey    = "policy"  // what the masters have last set for the root
	pathKey      = "path"    // the folder of the volumes, which each later token has too
	nodesKey     = "nodes"   // that have daemons. The operator leaves the daemons of other machines alone
	serversKey   = "servers" // a ledger, as JSON
	optInKey     = "opt-in"  // a new node stores data only if the admin has chosen it. Installs of 0.3.0 lack it
	adminSecret  = "admin"
	adminKey     = "admin.pem"
	tokenKey     = "masters" // TOKEN@ADDRESS
)

func tokenSecret(role string) string { return role + "-token" }

// secret reads a Secret of the release. One that is not there has no data yet.
func (r *release) secret(ctx context.Context, name string) (*kube.Secret, error) {
	s := &kube.Secret{Meta: kube.Meta{Name: r.name + "-" + name, Labels: map[string]string{"dfs.io/release": r.name}}, Data: map[string][]byte{}}
	if err := r.api.Get(ctx, kube.Named(kube.In(r.namespace, "secrets"), s.Name), s); err != nil && !kube.IsNotFound(err) {
		return nil, err
	}
	return s, nil
}

// set changes one value of a Secret. It fails if another program has written the Secret since it was read.
func (r *release) set(ctx context.Context, s *kube.Secret, key, value string) error {
	secrets := kube.In(r.namespace, "secrets")
	s.Data[key] = []byte(value)
	if s.ResourceVersion == "" {
		return r.api.Create(ctx, secrets, s, s)
	}
	return r.api.Update(ctx, kube.Named(secrets, s.Name), s, s)
}

// tokenIn returns the token of a Secret.
func tokenIn(s *kube.Secret) (*auth.Token, error) {
	token, _, err := auth.CutToken(string(s.Data[tokenKey]))
	if err == nil && token == nil {
		err = fmt.Errorf("the masters have put no token into the Secret %s yet", s.Name)
	}
	return token, err
}

// token returns the token for a role.
func (r *release) token(ctx context.Context, role string) (*auth.Token, error) {
	s, err := r.secret(ctx, tokenSecret(role))
	if err != nil {
		return nil, err
	}
	return tokenIn(s)
}

// join returns the address of the masters, after the token if there is one.
func (r *release) join(token *auth.Token) string {
	address := net.JoinHostPort(r.masters, masterPorts.calls)
	if token == nil {
		return address
	}
	return token.String() + "@" + address
}
