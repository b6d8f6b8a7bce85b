package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math"
	"os"
	"path"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"dfs"
	"dfs/cmd/dfs/internal/command"
	"dfs/internal/base/subtree"
	"dfs/internal/cli"
	"dfs/internal/cli/input"
	"dfs/internal/cli/text"
	"dfs/internal/protocol/format"
	"dfs/object/trust"
	"dfs/proto/metapb"
)

const (
	keyFileSchema = "dfs.s3.keyfile/v1"
	keyFileMax    = 256 << 20 // the most keys, with the longest policies
)

// keyFile is what `dfs s3 key export` writes.
type keyFile struct {
	Schema string     `json:"schema"`
	Path   string     `json:"path"` // of the exported folder
	Exact  []byte     `json:"path_bytes,omitempty"`
	Keys   []savedKey `json:"keys"`
}

type savedKey struct {
	Name     string   `json:"name"`
	ID       string   `json:"id"`
	Secret   string   `json:"secret"`
	UID      *uint32  `json:"uid"` // a pointer, so that a missing one is not root
	GID      *uint32  `json:"gid"`
	Groups   []uint32 `json:"groups"`
	Umask    string   `json:"umask"`
	Path     string   `json:"path"` // from the root of the file system
	Exact    []byte   `json:"path_bytes,omitempty"`
	ReadOnly bool     `json:"read_only"`
	Ends     int64    `json:"ends"`             // 0: never
	Policy   string   `json:"policy,omitempty"` // as text, so that it comes back byte for byte

	Trust []trustView `json:"trust,omitempty"`
}

func savedKeyOf(k *metapb.AccessKey) savedKey {
	v := viewOfKey(k)
	return savedKey{
		Name: v.Name, ID: v.ID, Secret: k.Secret, UID: &v.UID, GID: &v.GID, Groups: k.Actor.GetCred().GetGroups(), Umask: fmt.Sprintf("%03o", k.Actor.GetUmask()),
		Path: v.Path, Exact: cli.Bytes(v.Path), ReadOnly: v.ReadOnly, Ends: v.Ends, Policy: string(k.Policy), Trust: v.Trust,
	}
}

func (k savedKey) folder() string { return path.Clean(cmp.Or(string(k.Exact), k.Path)) }

func (k savedKey) accessKey() (*metapb.AccessKey, error) {
	umask, err := strconv.ParseUint(k.Umask, 8, 6)
	if err != nil {
		return nil, errors.New("want a umask up to 077")
	}
	if k.UID == nil || k.GID == nil || !path.IsAbs(k.folder()) {
		return nil, errors.New("want a uid, a gid, and a path that begins with /")
	}
	for _, rule := range k.Trust {
		if err := trust.Check(rule.Issuer, rule.Audience, rule.Subject); err != nil {
			return nil, err
		}
	}
	actor := &metapb.Actor{Umask: uint32(umask), Cred: &metapb.Cred{Uid: *k.UID, Gid: *k.GID, Groups: k.Groups}}
	return &metapb.AccessKey{Name: k.Name, Id: k.ID, Secret: k.Secret, Actor: actor, ReadOnly: k.ReadOnly, Ends: k.Ends, Policy: []byte(k.Policy)}, nil
}

func newKeyExport(g *global) *cobra.Command {
	return &cobra.Command{
		Use:   "export [FOLDER]",
		Short: "Save access keys with their secrets, for a failover or a new cluster",
		Long: `Prints the keys within FOLDER, or all keys, as JSON for 'dfs s3 key import'. No mirror and no
backup has them, so keep the file outside of this cluster, and renew it when keys change.
It has the secrets. If the output is a file, the command makes it private to its owner.
The command needs an admin, and 'dfs auth log' shows it.`,
		Example: "  dfs s3 key export /mnt/dfs/home > keys.json",
		Args:    cobra.MaximumNArgs(1),
		RunE: func(cmd *cobra.Command, args []string) (err error) {
			folder := uint64(dfs.RootIno)
			if len(args) > 0 {
				if folder, err = g.s3Folder(cmd.Context(), args[0]); err != nil {
					return err
				}
			}
			if err := makePrivate(cmd.OutOrStdout()); err != nil {
				fmt.Fprintf(cmd.ErrOrStderr(), "warning: other users may be able to read the secrets: %v\n", err)
			}
			return g.exportKeys(cmd, folder)
		},
	}
}

func (g *global) exportKeys(cmd *cobra.Command, folder uint64) error {
	file, hints := keyFile{Schema: keyFileSchema, Keys: []savedKey{}}, cmd.ErrOrStderr()
	var above []string
	for from, first := uint64(0), true; first || from != 0; first = false {
		page, err := g.exportPage(cmd.Context(), &metapb.ExportKeysRequest{From: from, Folder: folder})
		if err != nil {
			return err
		}
		from, file.Path, file.Exact = page.Next, string(page.Path), cli.Bytes(string(page.Path))
		for _, k := range page.Keys {
			if k.Lost {
				fmt.Fprintf(hints, "warning: the key %s is left out, because it has ended with its CA\n", k.Name)
			} else if k.Secret == "" {
				above = append(above, k.Name)
			} else {
				file.Keys = append(file.Keys, savedKeyOf(k))
			}
		}
	}
	slices.SortFunc(file.Keys, func(a, b savedKey) int { return strings.Compare(a.Name, b.Name) })
	out := json.NewEncoder(cli.Raw(cmd.OutOrStdout()))
	out.SetIndent("", "  ")
	if err := out.Encode(file); err != nil {
		return err
	}
	fmt.Fprintf(hints, "exported %s within %s. The output has the secrets, so keep it private\n", text.Count(len(file.Keys), "key"), cli.Printable(file.Path))
	if len(above) > 0 {
		fmt.Fprintf(hints, "note: it lacks %s of folders above, such as %s. Without a folder, the command exports all\n", text.Count(len(above), "key"), slices.Min(above))
	}
	return nil
}

// readKeyFile reads the file of the arguments, or else standard input.
func readKeyFile(cmd *cobra.Command, args []string) (*keyFile, error) {
	const want = "want the file of 'dfs s3 key export', or NAME and ID of one key"
	in, name := cmd.InOrStdin(), "standard input"
	if len(args) > 0 && args[0] != "-" {
		f, err := os.Open(args[0])
		if err != nil {
			return nil, cli.Usagef("%s: %w", want, err)
		}
		defer f.Close()
		in, name = f, args[0]
	} else if command.IsTerminal(os.Stdin) {
		return nil, cli.Usagef(want)
	}
	saved, err := io.ReadAll(io.LimitReader(in, keyFileMax))
	if err != nil {
		return nil, fmt.Errorf("%s: %w", name, err)
	}
	content, file := input.Text(string(saved)), &keyFile{}
	if !strings.Contains(content, keyFileSchema) { // an error of the decoder could quote a secret
		return nil, cli.Usagef("%s: %s", name, want)
	}
	decoder := json.NewDecoder(strings.NewReader(content))
	decoder.DisallowUnknownFields() // a misspelt limit would give a key more rights
	if err := decoder.Decode(file); err != nil {
		return nil, fmt.Errorf("%s is damaged, so export the keys again: %w", name, err)
	}
	if decoder.More() {
		return nil, fmt.Errorf("%s has more than one export: import them one by one", name)
	}
	return file, nil
}

// importKeyFile adds all keys that it can. A folder that is missing must not keep the other users waiting.
func (g *global) importKeyFile(cmd *cobra.Command, args []string, from, to string) error {
	ctx, hints := cmd.Context(), cmd.ErrOrStderr()
	for _, flag := range []string{"user", "groups", "for", "umask", "ro", "policy"} {
		if cmd.Flags().Changed(flag) {
			return cli.Usagef("--%s is for one key, with its NAME and ID: the file of 'dfs s3 key export' has all that its keys need", flag)
		}
	}
	file, err := readKeyFile(cmd, args)
	if err != nil {
		return err
	}
	from = path.Clean("/" + cmp.Or(from, string(file.Exact), file.Path))
	top := from
	if cmd.Flags().Changed("path") {
		folder, err := g.s3Folder(ctx, to)
		if err != nil {
			return err
		}
		if top, err = g.realPath(ctx, folder); err != nil {
			return err
		}
	}
	keys := slices.DeleteFunc(file.Keys, func(k savedKey) bool {
		_, inside := subtree.Below(from, k.folder())
		return !inside && cmd.Flags().Changed("from")
	})
	if len(keys) == 0 {
		return fmt.Errorf("the file has no key within %s", from)
	}
	level := format.Objects
	if slices.ContainsFunc(keys, func(k savedKey) bool { return k.Policy != "" }) {
		level = format.KeyPolicies
	}
	if slices.ContainsFunc(keys, func(k savedKey) bool { return len(k.Trust) > 0 }) {
		level = format.TrustRules
	}
	if err := g.confirmLevel(cmd, "", level); err != nil {
		return err
	}
	now, err := g.LeaderTime(ctx)
	if err != nil {
		return err
	}
	var added []*metapb.AccessKey
	failed := 0
	for _, k := range keys {
		if k.Ends != 0 && k.Ends <= now.Unix() {
			fmt.Fprintf(hints, "note: the key %s is left out, because it has ended\n", cli.Printable(k.Name))
			continue
		}
		switch key, err := g.addSavedKey(ctx, k, from, top); {
		case err == nil:
			added = append(added, key)
		case errors.As(err, new(keyRefusal)):
			failed++
			fmt.Fprintf(hints, "warning: the key %s is not added: %s\n", cli.Printable(k.Name), cli.Plain(err.Error()))
		default:
			return fmt.Errorf("the key %s: %w; the same command goes on from here", k.Name, err)
		}
	}
	if len(added) > 0 || failed == 0 {
		if err := g.emitKeys(cmd, added...); err != nil || failed == 0 {
			return err
		}
	}
	return fmt.Errorf("the import lacks %d of %s: mend that, and run it again", failed, text.Count(len(keys), "key"))
}

// keyRefusal is an error that concerns only one key.
type keyRefusal struct{ error }

// addSavedKey gives a key of the folder from the same place in the folder top.
func (g *global) addSavedKey(ctx context.Context, saved savedKey, from, top string) (added *metapb.AccessKey, _ error) {
	k, err := saved.accessKey()
	if err != nil {
		return nil, keyRefusal{err}
	}
	below, inside := subtree.Below(from, saved.folder())
	if !inside {
		return nil, keyRefusal{fmt.Errorf("its folder is not within %s", from)}
	}
	at := path.Join(top, below)
	if k.Folder, err = g.plainFolder(ctx, at); err != nil {
		return nil, err
	} else if k.Folder == 0 {
		return nil, keyRefusal{fmt.Errorf("this cluster has no folder %s: make it, or say with --path where %s is here", at, from)}
	}
	var refusal error
	err = g.Objects(ctx, "", func(ctx context.Context, c metapb.ObjectsClient) (err error) {
		if len(k.Policy) > 0 { // an older leader would add the key, and ignore its policy. It fails at this call
			_, err = c.SetKeyPolicy(ctx, &metapb.AccessKey{Policy: k.Policy})
		}
		if err == nil {
			added, err = c.AddAccessKey(ctx, k)
		}
		if s := status.Convert(err); s.Code() == codes.AlreadyExists || s.Code() == codes.InvalidArgument {
			refusal, err = keyRefusal{errors.New(s.Message())}, nil
		}
		return err
	})
	if err = cmp.Or(err, refusal); err != nil {
		return nil, err
	}
	for _, rule := range saved.Trust {
		if err := g.setTrust(ctx, added, rule, false); err != nil {
			return nil, err
		}
	}
	return added, nil
}

// plainFolder returns the folder at a path from the root; 0 if there is none. One behind a symlink does not count: its user
// could lead the key anywhere.
func (g *global) plainFolder(ctx context.Context, at string) (uint64, error) {
	where, err := g.AskWhere(ctx, at, true, 0, 1)
	if errors.As(err, new(dfs.Errno)) {
		return 0, nil
	} else if err != nil {
		return 0, err
	}
	if where.Mode&dfs.TypeMask != dfs.TypeDir || dfs.Ino(where.Ino).IsHidden() {
		return 0, nil
	}
	if real, err := g.realPath(ctx, where.Ino); real != at {
		return 0, err
	}
	return where.Ino, nil
}

// realPath returns the path of a folder from the root of the file system. Its request begins after all keys, and exports none.
func (g *global) realPath(ctx context.Context, folder uint64) (string, error) {
	page, err := g.exportPage(ctx, &metapb.ExportKeysRequest{From: math.MaxUint64, Folder: folder})
	return string(page.GetPath()), err
}

func (g *global) exportPage(ctx context.Context, req *metapb.ExportKeysRequest) (page *metapb.ExportKeysReply, _ error) {
	old := false
	err := g.Objects(ctx, "", func(ctx context.Context, c metapb.ObjectsClient) (err error) {
		page, err = c.ExportAccessKeys(ctx, req)
		old = status.Code(err) == codes.Unimplemented
		return err
	})
	if old {
		return nil, errors.New("the masters are of a version without exports of keys: update them")
	}
	return page, err
}
