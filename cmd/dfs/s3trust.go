package main

import (
	"bytes"
	"cmp"
	"context"
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"dfs/cmd/dfs/internal/command"
	"dfs/internal/cli"
	"dfs/internal/cli/input"
	"dfs/internal/protocol/format"
	"dfs/object/trust"
	"dfs/proto/metapb"
)

// trustView is a trust rule in JSON.
type trustView struct {
	Issuer   string `json:"issuer"`
	Audience string `json:"audience"`
	Subject  string `json:"subject"`
	CA       string `json:"ca,omitempty"`
	JWKS     string `json:"jwks,omitempty"`
}

func viewsOfTrust(k *metapb.AccessKey) (views []trustView) {
	for _, r := range k.Trust {
		views = append(views, trustView{Issuer: r.Issuer, Audience: r.Audience, Subject: r.Subject, CA: r.Ca, JWKS: r.Jwks})
	}
	return views
}

func (v trustView) rule() *metapb.TrustRule {
	return &metapb.TrustRule{Issuer: v.Issuer, Audience: v.Audience, Subject: v.Subject, Ca: v.CA, Jwks: v.JWKS}
}

func newKeyTrust(g *global) *cobra.Command {
	var given trustView // with the names of the files in place of their text
	var remove bool
	cmd := &cobra.Command{
		Use:   "trust NAME|ID [--issuer URL --audience TEXT --subject TEXT]",
		Short: "Let pods and CI jobs use a key with their OpenID Connect tokens, and no secret",
		Long: `Adds a trust rule to a key; without flags, lists its rules. Whoever has a token with that issuer,
audience and subject gets temporary credentials of the key, by AssumeRoleWithWebIdentity. They
work on objects and listings, and never allow more than the key. They end when you remove the
rule or the key.

The issuer 'kubernetes' is the cluster in which the gateway runs. From any other issuer, gateways
fetch the public keys over HTTPS. If they cannot reach it, give those keys with --jwks, and run
the command again when they change.`,
		Example: `  dfs s3 key trust etl --issuer kubernetes --audience dfs --subject system:serviceaccount:etl:loader
  dfs s3 key trust ci --issuer https://token.actions.githubusercontent.com --audience dfs --subject 'repo:acme/site:*'
  dfs s3 key trust etl --remove --subject system:serviceaccount:etl:loader`,
		Args: cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) (err error) {
			given.Issuer, given.Audience, given.Subject = issuerOf(given.Issuer), strings.TrimSpace(given.Audience), strings.TrimSpace(given.Subject)
			adds := !remove && slices.ContainsFunc([]string{"issuer", "audience", "subject", "ca", "jwks"}, cmd.Flags().Changed)
			if adds {
				err = given.complete()
			} else if remove && (given == trustView{} || given.CA+given.JWKS != "") {
				err = errors.New("--remove takes --issuer, --audience or --subject, and removes each rule that has those")
			}
			if err != nil {
				return cli.Usagef("%w", err)
			}
			k, err := g.findKey(cmd.Context(), args[0])
			switch {
			case err != nil:
			case remove:
				err = g.removeTrust(cmd.Context(), k, given)
			case adds:
				if err = g.confirmLevel(cmd, "", format.TrustRules); err == nil {
					err = g.setTrust(cmd.Context(), k, given, false)
				}
			}
			if err != nil {
				return err
			}
			return g.emitTrust(cmd, k, !remove)
		},
	}
	f := cmd.Flags()
	f.StringVar(&given.Issuer, "issuer", "", "the URL in the claim iss of the tokens, or kubernetes")
	f.StringVar(&given.Audience, "audience", "", "what their claim aud must have, such as dfs")
	f.StringVar(&given.Subject, "subject", "", "their claim sub; a * at the end stands for any text")
	f.StringVar(&given.CA, "ca", "", "file with the authority of the issuer's HTTPS certificate, as PEM (default: those of the gateway's machine)")
	f.StringVar(&given.JWKS, "jwks", "", "file with the issuer's public keys, so that gateways need not reach it")
	f.BoolVar(&remove, "remove", false, "remove the rules that have the given issuer, audience and subject, and end their credentials")
	return levelFlag(cmd)
}

// issuerOf also takes a URL without its scheme, and that of the issuer's configuration.
func issuerOf(text string) string {
	text = strings.TrimSuffix(strings.TrimSpace(text), "/.well-known/openid-configuration")
	if strings.EqualFold(text, trust.Kubernetes) {
		return trust.Kubernetes
	} else if strings.Contains(text, ".") && !strings.Contains(text, "://") {
		return "https://" + text
	}
	return text
}

// complete checks a new rule, and replaces the names of its files with their text.
func (v *trustView) complete() (err error) {
	if v.Issuer == "" || v.Audience == "" || v.Subject == "" {
		return errors.New("a rule needs --issuer, --audience and --subject")
	} else if err := trust.Check(v.Issuer, v.Audience, v.Subject); err != nil {
		return err
	} else if v.Issuer == trust.Kubernetes && v.CA+v.JWKS != "" {
		return errors.New("gateways in Kubernetes need neither --ca nor --jwks. For other gateways, give as --issuer the URL that 'kubectl get --raw /.well-known/openid-configuration' names")
	}
	if v.CA, err = readTrustFile(v.CA, certificatesIn); err != nil {
		return fmt.Errorf("--ca: %w", err)
	}
	if v.JWKS, err = readTrustFile(v.JWKS, publicKeysIn); err != nil {
		return fmt.Errorf("--jwks: %w", err)
	}
	return nil
}

func readTrustFile(name string, extract func([]byte) (string, error)) (string, error) {
	if name == "" {
		return "", nil
	}
	f, err := os.Open(name)
	if err != nil {
		return "", err
	}
	defer f.Close()
	text, err := io.ReadAll(io.LimitReader(f, secretFileMax))
	if err != nil {
		return "", err
	}
	return extract([]byte(input.Text(string(text))))
}

// certificatesIn leaves out all else, because the file may have a private key too.
func certificatesIn(text []byte) (string, error) {
	var all []byte
	for block, rest := pem.Decode(text); block != nil; block, rest = pem.Decode(rest) {
		if _, err := x509.ParseCertificate(block.Bytes); err == nil {
			all = append(all, pem.EncodeToMemory(block)...)
		}
	}
	if all == nil {
		return "", errors.New("the file has no certificate in the form PEM")
	}
	return string(all), nil
}

func publicKeysIn(text []byte) (string, error) {
	type key struct{ Kty, D, K string } // D and K are secrets
	var set struct{ Keys []key }
	var short bytes.Buffer
	if json.Unmarshal(text, &set) != nil || json.Compact(&short, text) != nil || !slices.ContainsFunc(set.Keys, func(k key) bool { return k.Kty != "" }) {
		return "", errors.New("want a JSON Web Key Set, such as 'kubectl get --raw /openid/v1/jwks' prints")
	}
	if slices.ContainsFunc(set.Keys, func(k key) bool { return k.D+k.K != "" }) {
		return "", errors.New("the file has a private key: give only the public ones")
	}
	return short.String(), nil
}

// setTrust adds or removes a rule, and gives k the rules that it has then.
func (g *global) setTrust(ctx context.Context, k *metapb.AccessKey, v trustView, remove bool) error {
	return g.Objects(ctx, "", func(ctx context.Context, c metapb.ObjectsClient) error {
		now, err := c.SetKeyTrust(ctx, &metapb.KeyTrustRequest{Id: k.Id, Rule: v.rule(), Remove: remove})
		if err == nil {
			k.Trust = now.Trust
		} else if status.Code(err) == codes.Unimplemented {
			err = status.Error(codes.FailedPrecondition, "the masters are too old for trust rules: upgrade them and the gateways")
		}
		return err
	})
}

func (g *global) removeTrust(ctx context.Context, k *metapb.AccessKey, given trustView) error {
	named := slices.DeleteFunc(viewsOfTrust(k), func(v trustView) bool {
		return given.Issuer != "" && !trust.SameIssuer(given.Issuer, v.Issuer) ||
			given.Audience != "" && given.Audience != v.Audience || given.Subject != "" && given.Subject != v.Subject
	})
	if len(named) == 0 {
		return fmt.Errorf("the key has no such rule: see 'dfs s3 key trust %s'", k.Name)
	}
	for _, v := range named {
		if err := g.setTrust(ctx, k, v, true); err != nil {
			return err
		}
	}
	return nil
}

func (g *global) emitTrust(cmd *cobra.Command, k *metapb.AccessKey, withHint bool) error {
	views, t := append([]trustView{}, viewsOfTrust(k)...), command.Table{Columns: []string{"SUBJECT", "ISSUER", "AUDIENCE", "PUBLIC KEYS"}}
	for _, v := range views {
		keys := "from the issuer"
		if v.JWKS != "" {
			keys = "given"
		}
		t.Rows = append(t.Rows, []string{v.Subject, v.Issuer, v.Audience, keys})
	}
	role := trust.RolePrefix + k.Id
	err := g.Emit(cmd, map[string]any{"schema": "dfs.s3.trust/v1", "name": k.Name, "role_arn": role, "rules": views}, t, nil)
	if err == nil && withHint && slices.ContainsFunc(views, func(v trustView) bool { return v.JWKS == "" }) {
		fmt.Fprintln(cmd.ErrOrStderr(), "note: gateways ask the issuer when a token arrives; 'aws sts get-caller-identity' in a job shows whether that works")
	}
	if err == nil && withHint && len(views) > 0 {
		endpoint := g.endpoint(cmd.Context(), "")
		region, _ := probeGateway(cmd.Context(), endpoint) // the usual one is right for most gateways
		fmt.Fprintf(cmd.ErrOrStderr(), "programs need these variables, and no secret:\n  AWS_ENDPOINT_URL=%s\n  AWS_REGION=%s\n  AWS_ROLE_ARN=%s\n  AWS_WEB_IDENTITY_TOKEN_FILE=the file with their token\n",
			cmp.Or(endpoint, "the address of a gateway"), region, role)
	}
	return err
}
