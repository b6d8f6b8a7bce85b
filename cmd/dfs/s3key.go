package main

import (
	"bufio"
	"cmp"
	"context"
	"crypto/rand"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math"
	"net/http"
	"os"
	"os/user"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"dfs/cmd/dfs/internal/command"
	"dfs/internal/cli"
	"dfs/internal/cli/input"
	"dfs/internal/cli/text"
	"dfs/internal/protocol/format"
	"dfs/object"
	"dfs/proto/adminpb"
	"dfs/proto/metapb"
	"dfs/rpc"
)

// keyView is a key in the JSON of `dfs s3 key`.
type keyView struct {
	Schema   string   `json:"schema,omitempty"` // dfs.s3.key/v1
	Name     string   `json:"name"`
	ID       string   `json:"id"`
	Secret   string   `json:"secret,omitempty"` // only of a new key
	UID      uint32   `json:"uid"`
	GID      uint32   `json:"gid"`
	Groups   []uint32 `json:"groups"`
	Path     string   `json:"path"`
	ReadOnly bool     `json:"read_only"`
	Made     int64    `json:"made"`
	Ends     int64    `json:"ends"` // 0: never
	Lost     bool     `json:"secret_lost"`

	Policy json.RawMessage `json:"policy,omitempty"`
	Trust  []trustView     `json:"trust,omitempty"`
}

func viewOfKey(k *metapb.AccessKey) keyView {
	c := rpc.CredFromProto(k.Actor.GetCred())
	return keyView{
		Name: k.Name, ID: k.Id, UID: c.UID, GID: c.GID, Groups: append([]uint32{}, c.Groups...), Path: string(k.Actor.GetPath()), ReadOnly: k.ReadOnly, Made: k.Made, Ends: k.Ends, Lost: k.Lost,
		Policy: k.Policy, Trust: viewsOfTrust(k),
	}
}

// keyOptions are the flags of a new key.
type keyOptions struct {
	cmd *cobra.Command // that has the flags; nil: no admin has asked for the key

	user, path, valid, umask, policy string
	groups                           []string
	readOnly                         bool
}

func (o *keyOptions) register(cmd *cobra.Command) *cobra.Command {
	f := cmd.Flags()
	f.StringVar(&o.user, "user", "", "name or number of the user that the key acts as")
	f.StringSliceVar(&o.groups, "groups", nil, "names or numbers; new files get the first (default: those of the user on this machine, or the user's number)")
	f.StringVar(&o.path, "path", "", "folder that the key is limited to, and that gets its new buckets: on a mount of this machine, or from the root of the file system")
	f.StringVar(&o.valid, "for", "", "how long the key is valid, such as 30d (default: until it is removed)")
	f.StringVar(&o.umask, "umask", "022", "permissions that new files and folders do not get")
	f.BoolVar(&o.readOnly, "ro", false, "the key cannot change anything")
	f.StringVar(&o.policy, "policy", "", "limit the key further: a file with JSON, or addonly, readonly, writeonly or readwrite; see 'dfs s3 key policy'")
	o.cmd = cmd
	return levelFlag(cmd)
}

// cred finds the numbers of the user and the groups.
func (o *keyOptions) cred() (*metapb.Cred, error) {
	u, err := user.Lookup(o.user)
	if err != nil {
		u, err = user.LookupId(o.user)
	}
	ids := []string{o.user, o.user}
	if err == nil {
		more, _ := u.GroupIds() // without them the key has fewer rights
		ids = append([]string{u.Uid, u.Gid}, more...)
	}
	if len(o.groups) > 0 {
		ids = ids[:1]
	}
	for _, name := range o.groups {
		if found, err := user.LookupGroup(name); err == nil {
			name = found.Gid
		}
		ids = append(ids, name)
	}
	numbers := make([]uint32, len(ids))
	for i, id := range ids {
		n, err := strconv.ParseUint(id, 10, 32)
		if numbers[i] = uint32(n); err != nil || n == math.MaxUint32 {
			return nil, cli.Usagef("this machine knows no user or group %q: give the number", id)
		}
	}
	return &metapb.Cred{Uid: numbers[0], Gid: numbers[1], Groups: numbers[2:]}, nil
}

// add completes a key by the flags, and gives it to the leader.
func (o *keyOptions) add(ctx context.Context, g *global, k *metapb.AccessKey) (added *metapb.AccessKey, err error) {
	if o.user == "" || o.path == "" {
		return nil, cli.Usagef("a key needs --user and --path; --user root --path / gives it all files")
	}
	umask, err := strconv.ParseUint(o.umask, 8, 6)
	if err != nil {
		return nil, cli.Usagef("--umask=%s: want an octal number up to 077", o.umask)
	}
	if o.valid != "" {
		d, err := input.Duration(o.valid)
		if err != nil || d < time.Second {
			return nil, cli.Usagef("--for=%s: want a time, for example 30d", o.valid)
		}
		now, err := g.LeaderTime(ctx)
		if err != nil {
			return nil, err
		}
		k.Ends = now.Add(d).Unix()
	}
	k.Actor, k.ReadOnly = &metapb.Actor{Umask: uint32(umask)}, o.readOnly
	if k.Actor.Cred, err = o.cred(); err != nil {
		return nil, err
	}
	if k.Folder, err = g.s3Folder(ctx, o.path); err != nil {
		return nil, err
	}
	if o.cmd != nil && o.cmd.Flags().Changed("policy") {
		// An older leader would add the key, and ignore its policy. It fails at this call.
		if k.Policy, err = g.setKeyPolicy(o.cmd, o.path, "", o.policy); err != nil {
			return nil, err
		}
	}
	if o.cmd != nil {
		if err := g.confirmLevel(o.cmd, o.path, format.Objects); err != nil {
			return nil, err
		}
	}
	err = g.Objects(ctx, o.path, func(ctx context.Context, c metapb.ObjectsClient) (err error) {
		added, err = c.AddAccessKey(ctx, k)
		return err
	})
	return added, err
}

func randomKey(name string) *metapb.AccessKey {
	return &metapb.AccessKey{Name: name, Id: "DFS" + rand.Text()[:17], Secret: strings.ToLower(rand.Text() + rand.Text())[:40]}
}

// s3Variables returns the lines of a shell that give a key to S3 clients.
func s3Variables(ctx context.Context, endpoint string, k *metapb.AccessKey) string {
	region, _ := probeGateway(ctx, endpoint) // the usual one is right for most gateways
	// boto3 reads only the second name of the region, and cannot sign a call of STS without one.
	lines := fmt.Sprintf("export AWS_REGION=%s\nexport AWS_DEFAULT_REGION=%[1]s\nexport AWS_ACCESS_KEY_ID=%s\nexport AWS_SECRET_ACCESS_KEY=%s\n", region, k.Id, shellWord(k.Secret))
	if endpoint != "" {
		lines = "export AWS_ENDPOINT_URL=" + endpoint + "\n" + lines
	}
	return lines
}

var plainWord = regexp.MustCompile(`^[\w.+/=-]+$`)

func shellWord(s string) string {
	if plainWord.MatchString(s) {
		return s
	}
	return text.ShellQuoted(s)
}

// probeGateway fails unless a gateway is healthy. It returns its region, or else the usual one.
func probeGateway(ctx context.Context, endpoint string) (region string, _ error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodHead, endpoint+"/healthz", nil)
	if err != nil {
		return object.Region, err
	}
	// Most gateways sign their own certificates. The request has no secret, and a wrong region opens nothing.
	c := http.Client{Timeout: 2 * time.Second, Transport: &http.Transport{TLSClientConfig: &tls.Config{InsecureSkipVerify: true}, DisableKeepAlives: true}}
	c.CheckRedirect = func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }
	reply, err := c.Do(req)
	if err != nil {
		return object.Region, err
	}
	if err = reply.Body.Close(); reply.StatusCode != http.StatusOK {
		err = fmt.Errorf("%s answers %d", endpoint, reply.StatusCode)
	}
	return cmp.Or(plainWord.FindString(reply.Header.Get("X-Amz-Bucket-Region")), object.Region), err
}

// endpoint returns the URL of the gateway that was heard of last; empty if none runs.
func (g *global) endpoint(ctx context.Context, path string) (url string) {
	_ = g.Admin(ctx, path, func(ctx context.Context, c adminpb.AdminClient) error { // the key is of use without it
		r, err := c.Status(ctx, &adminpb.StatusRequest{})
		idle := int64(math.MaxInt64)
		for _, s := range r.GetSessions() {
			if object.IsEndpoint(s.Mountpoint) && s.IdleNanos < idle {
				url, idle = s.Mountpoint, s.IdleNanos
			}
		}
		return err
	})
	return url
}

// makePrivate leaves a file to its owner alone, before a secret goes into it. A shell creates files that all can read.
func makePrivate(out io.Writer) error {
	f, ok := cli.Raw(out).(*os.File)
	if !ok {
		return nil
	}
	info, err := f.Stat()
	if err != nil || !info.Mode().IsRegular() || info.Mode()&0o077 == 0 {
		return err
	}
	return f.Chmod(info.Mode() &^ 0o077)
}

func newKeyAdd(g *global) *cobra.Command {
	var o keyOptions
	return o.register(&cobra.Command{
		Use:   "add NAME --user USER --path FOLDER",
		Short: "Make an access key",
		Long: `Prints the key as variables for a shell, which the AWS CLI and the SDKs read. Only 'dfs s3 key
export' shows the secret again. If the output is a file, the command makes it private to its owner.
The key sees the buckets within its folder, with the permissions of its user.`,
		Example: `  dfs s3 key add ann --user ann --path /users/ann > ann.env
  dfs s3 key add reports --user 1200 --path /data --ro --for 30d`,
		Args: cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			if g.Output == "name" {
				return cli.Usagef("-o name would lose the secret: leave it out, or use -o json")
			}
			k := randomKey(args[0])
			added, err := o.add(cmd.Context(), g, k)
			if err != nil {
				return err
			}
			if err := makePrivate(cmd.OutOrStdout()); err != nil {
				fmt.Fprintf(cmd.ErrOrStderr(), "warning: other users may be able to read the secret: %v\n", err)
			}
			v := viewOfKey(added)
			v.Schema, v.Secret = "dfs.s3.key/v1", k.Secret
			return g.Emit(cmd, v, command.Table{}, func(out io.Writer) {
				endpoint := g.endpoint(cmd.Context(), o.path)
				fmt.Fprint(out, s3Variables(cmd.Context(), endpoint, k))
				fmt.Fprintf(cmd.ErrOrStderr(), "the key %s acts as %s within %s. With these variables:\n  aws s3 ls\n"+
					"  rclone config create dfs s3 provider=Other env_auth=true endpoint=$AWS_ENDPOINT_URL\n", v.Name, command.UserText(v.UID), cli.Printable(v.Path))
				fmt.Fprintln(cmd.ErrOrStderr(), "note: the key also reads what its user could in the folder's snapshots; to share no history, use a new folder")
				g.noteNoBucket(cmd, added)
				if endpoint == "" {
					fmt.Fprintln(cmd.ErrOrStderr(), "no gateway runs yet: run 'dfs setup s3', and set AWS_ENDPOINT_URL")
				}
			})
		},
	})
}

func newKeyImport(g *global) *cobra.Command {
	var o keyOptions
	var from string
	cmd := o.register(&cobra.Command{
		Use:   "import {FILE | NAME ID --user USER --path FOLDER}",
		Short: "Add the access keys of another cluster or server, so that their programs need no new ones",
		Long: `FILE comes from 'dfs s3 key export'. Its keys get their ids, secrets, users, folders, policies and
trust rules back. If the exported folder has another path here, give that as --path. Keys that this
cluster has already stay as they are, apart from getting those rules.

With NAME and ID, it adds one key of another server.
It reads the secret from standard input, where other users cannot see it. The input is the secret
alone, or a file that names it: variables such as MINIO_ROOT_PASSWORD, the credentials or the CSV
file of AWS, JSON, or the output of mc. Spaces and quotes around the secret are dropped. Put a
secret in single quotes to have it taken literally.`,
		Example: `  dfs s3 key import keys.json
  dfs s3 key import all-keys.json --from /home --path /mnt/dfs/standby/home
  dfs s3 key import backup backup-user --user backup --path /backups < secret.txt`,
		Args: cobra.MaximumNArgs(2),
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) < 2 {
				return g.importKeyFile(cmd, args, from, o.path)
			} else if cmd.Flags().Changed("from") {
				return cli.Usagef("--from is for the file of 'dfs s3 key export': leave out NAME and ID")
			}
			secret, err := readSecret(cmd, args[1])
			if err != nil {
				return err
			}
			added, err := o.add(cmd.Context(), g, &metapb.AccessKey{Name: args[0], Id: args[1], Secret: secret})
			if err != nil {
				return err
			}
			g.noteNoBucket(cmd, added)
			return g.emitKeys(cmd, added)
		},
	})
	cmd.Flags().StringVar(&from, "from", "", "take only the keys within this folder of the exporting cluster (default: the exported folder)")
	return cmd
}

// secretFileMax bounds a file with the secret of a key.
const secretFileMax = 1 << 20

// readSecret reads the secret of a key: one line from a terminal, or else the whole input.
func readSecret(cmd *cobra.Command, id string) (string, error) {
	in, typed := bufio.NewReader(io.LimitReader(cmd.InOrStdin(), secretFileMax+1)), command.IsTerminal(os.Stdin)
	if typed {
		fmt.Fprint(cmd.ErrOrStderr(), "secret: ")
	}
	var text []byte
	read := make(chan error, 1)
	go func() {
		var err error
		if typed {
			text, _, err = in.ReadLine()
		} else if text, err = io.ReadAll(in); len(text) > secretFileMax {
			err = errors.New("it is too long for a file with a secret")
		}
		read <- err
	}()
	select {
	case <-cmd.Context().Done():
		return "", errors.New("interrupted")
	case err := <-read:
		secret, refused := input.Secret(string(text), id)
		if err = cmp.Or(err, refused); err != nil {
			return "", fmt.Errorf("standard input: %w", err)
		}
		return secret, nil
	}
}

func (g *global) accessKeys(ctx context.Context) (all []*metapb.AccessKey, err error) {
	for from, first := uint64(0), true; err == nil && (first || from != 0); first = false {
		err = g.Objects(ctx, "", func(ctx context.Context, c metapb.ObjectsClient) error {
			page, err := c.AccessKeys(ctx, &metapb.RegistryPage{From: from})
			if err == nil {
				all, from = append(all, page.Keys...), page.Next
			}
			return err
		})
	}
	slices.SortFunc(all, func(a, b *metapb.AccessKey) int { return strings.Compare(a.Name, b.Name) })
	return all, err
}

func (g *global) emitKeys(cmd *cobra.Command, all ...*metapb.AccessKey) error {
	views, t := []keyView{}, command.Table{Columns: []string{"NAME", "ID", "USER", "FOLDER", "RIGHTS", "ENDS", "GROUPS", "UMASK"}, Narrow: 6}
	for _, k := range all {
		v, rights, ends := viewOfKey(k), "write", time.Unix(k.Ends, 0).Format(time.DateTime)
		if v.ReadOnly {
			rights = "read"
		}
		if len(k.Policy) > 0 {
			rights += ", policy"
		}
		if len(k.Trust) > 0 {
			rights += ", trust"
		}
		switch {
		case v.Lost:
			ends = "ended with its CA"
		case v.Ends == 0:
			ends = "never"
		case v.Ends <= time.Now().Unix():
			ends = "ended " + ends
		}
		groups := strings.Trim(fmt.Sprint(append([]uint32{v.GID}, v.Groups...)), "[]")
		views, t.Rows = append(views, v), append(t.Rows, []string{v.Name, v.ID, command.UserText(v.UID), v.Path, rights, ends, groups, fmt.Sprintf("%03o", k.Actor.GetUmask())})
	}
	return g.Emit(cmd, map[string]any{"schema": "dfs.s3.keys/v1", "keys": views}, t, nil)
}

func newKeyList(g *global) *cobra.Command {
	return &cobra.Command{
		Use:     "list",
		Short:   "List the access keys, without their secrets",
		Example: "  dfs s3 key list",
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			all, err := g.accessKeys(cmd.Context())
			if err != nil {
				return err
			}
			return g.emitKeys(cmd, all...)
		},
	}
}

func newKeyRemove(g *global) *cobra.Command {
	return &cobra.Command{
		Use:     "remove NAME|ID",
		Short:   "Remove an access key",
		Long:    "When this returns, no gateway accepts the key, its temporary credentials or its presigned\nURLs. Its buckets and their policies stay.",
		Example: "  dfs s3 key remove ann",
		Args:    cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			k, err := g.findKey(cmd.Context(), args[0])
			if err != nil {
				return err
			}
			err = g.removeKey(cmd.Context(), k)
			if err == nil {
				fmt.Fprintf(cmd.OutOrStdout(), "the key %s is removed\n", k.Name)
				fmt.Fprintln(cmd.ErrOrStderr(), "lifecycle rules, policies and ACLs that it has set stay, even public ones: check them if it was stolen")
				buckets, _ := g.Buckets(cmd.Context()) // the key is gone, so a failure here must not fail the command
				for _, b := range buckets {
					if strings.Contains(string(b.Settings[object.PolicySetting]), k.Id) {
						fmt.Fprintf(cmd.ErrOrStderr(), "warning: the policy of s3://%s names its id %s: a new key escapes each Deny there until you change that id\n", b.Name, k.Id)
					}
				}
			}
			return err
		},
	}
}

func (g *global) removeKey(ctx context.Context, k *metapb.AccessKey) error {
	return g.Objects(ctx, "", func(ctx context.Context, c metapb.ObjectsClient) error {
		_, err := c.RemoveAccessKey(ctx, k)
		return err
	})
}

// findKey finds a key by its name or id.
func (g *global) findKey(ctx context.Context, name string) (*metapb.AccessKey, error) {
	all, err := g.accessKeys(ctx)
	i := slices.IndexFunc(all, func(k *metapb.AccessKey) bool { return k.Name == name })
	if i < 0 {
		i = slices.IndexFunc(all, func(k *metapb.AccessKey) bool { return k.Id == name })
	}
	if err != nil || i < 0 {
		return nil, cmp.Or(err, fmt.Errorf("there is no key %q: see 'dfs s3 key list'", name))
	}
	return all[i], nil
}
