package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/sys/unix"

	"dfs"
	"dfs/cmd/dfs/internal/command"
	"dfs/internal/cli"
	"dfs/internal/protocol/format"
	"dfs/object"
	"dfs/proto/metapb"
	"dfs/rpc"
)

func newS3(g *global) *cobra.Command {
	return cli.Group(&cobra.Command{
		Use:   "s3",
		Short: "Manage S3 access keys, buckets and webhooks",
		Long: `An object is a file, and a bucket is a folder. A key acts as one user, within one folder.
dfs-s3 serves them: 'dfs setup s3' runs it on this machine.`,
	},
		cli.Group(&cobra.Command{Use: "key", Short: "Add, export, import, list, limit and remove access keys, and say whom they trust"}, newKeyAdd(g), newKeyExport(g), newKeyImport(g), newKeyList(g), newKeyPolicy(g), newKeyRemove(g), newKeyTrust(g)),
		cli.Group(&cobra.Command{Use: "bucket", Short: "Serve folders as buckets, and list them"}, levelFlag(newBucketAdd(g)), newBucketList(g), newBucketOmitted(), newBucketRemove(g)),
		newWebhook(g),
		g.classes().StorageClass(),
	)
}

func (g *global) putBucket(ctx context.Context, path string, req *metapb.PutBucketRequest) error {
	return g.Objects(ctx, path, func(ctx context.Context, c metapb.ObjectsClient) error {
		r, err := c.PutBucket(ctx, req)
		return cmp.Or(err, rpc.Errno(r.GetErrno()))
	})
}

func newBucketAdd(g *global) *cobra.Command {
	return &cobra.Command{
		Use:   "add NAME FOLDER",
		Short: "Make a folder a bucket; nothing is copied",
		Long: `FOLDER is on a mount of this machine, or a path from the root of the file system. All keys
for that folder or one above it see the bucket. The owner of the folder owns the bucket.`,
		Example: "  dfs s3 bucket add photos /users/ann/photos",
		Args:    cobra.ExactArgs(2),
		RunE: func(cmd *cobra.Command, args []string) error {
			if !object.IsBucketName(args[0]) {
				return cli.Usagef("%q: the name of a bucket has %s", args[0], object.BucketRule)
			}
			folder, err := g.s3Folder(cmd.Context(), args[1])
			if err != nil {
				return err
			}
			if err := g.confirmLevel(cmd, args[1], format.Objects); err != nil {
				return err
			}
			switch err = g.putBucket(cmd.Context(), args[1], &metapb.PutBucketRequest{Bucket: &metapb.Bucket{Name: args[0], Nonce: rand.Uint64()}, Folder: folder}); {
			case errors.Is(err, dfs.EEXIST):
				return fmt.Errorf("there is a bucket %s: choose another name, or run 'dfs s3 bucket remove %[1]s'", args[0])
			case errors.Is(err, dfs.EMLINK):
				return errors.New("the cluster has as many buckets as it can: remove some")
			case err == nil:
				fmt.Fprintf(cmd.OutOrStdout(), "s3://%s is %s\n", args[0], cli.Printable(args[1]))
			}
			return err
		},
	}
}

// bucketView is a bucket in `dfs s3 bucket list -o json`.
type bucketView struct {
	Name  string `json:"name"`
	Path  string `json:"path"`
	Owner uint32 `json:"owner"`
	Made  int64  `json:"made"`
}

func newBucketList(g *global) *cobra.Command {
	return &cobra.Command{
		Use:     "list",
		Short:   "List the buckets with their folders",
		Example: "  dfs s3 bucket list",
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			all, err := g.Buckets(cmd.Context())
			if err != nil {
				return err
			}
			views, t := []bucketView{}, command.Table{Columns: []string{"NAME", "FOLDER", "OWNER", "MADE"}}
			for _, b := range all {
				v := bucketView{b.Name, string(b.Path), b.Owner.GetCred().GetUid(), b.Made}
				views, t.Rows = append(views, v), append(t.Rows, []string{v.Name, v.Path, command.UserText(v.Owner), time.Unix(v.Made, 0).Format(time.DateTime)})
			}
			return g.Emit(cmd, map[string]any{"schema": "dfs.s3.buckets/v1", "buckets": views}, t, nil)
		},
	}
}

func newBucketOmitted() *cobra.Command {
	return &cobra.Command{
		Use:   "omitted FOLDER",
		Short: "List the files of a bucket that S3 does not show",
		Long: `FOLDER is the folder of a bucket, on a mount. A backup by S3 lacks the listed files, and all
below the listed folders. The command fails if there are any.`,
		Example: "  dfs s3 bucket omitted /mnt/dfs/users/ann/photos",
		Args:    cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			n, err := listOmitted(cmd, args[0], 0)
			if err == nil && n > 0 {
				err = fmt.Errorf("S3 omits %s", command.Count(n, "name"))
			}
			return err
		},
	}
}

// listOmitted walks a folder whose key has so many bytes.
func listOmitted(cmd *cobra.Command, folder string, keyBytes int) (n int, _ error) {
	entries, err := os.ReadDir(folder)
	for _, e := range entries {
		at, long, why := filepath.Join(folder, e.Name()), "", ""
		if object.IsHashed(e.Name()) {
			b := make([]byte, object.UploadKeyMax)
			size, _ := unix.Lgetxattr(at, object.LongXattr, b) // without it, no key leads here
			long = string(b[:max(size, 0)])
		}
		mode := map[os.FileMode]uint32{0: dfs.TypeFile, os.ModeDir: dfs.TypeDir}[e.Type()]
		switch part, ok := object.PartOf(e.Name(), mode, long); {
		case e.Name() == object.UploadsName:
		case mode == 0:
			why = "it is a symlink or a special file"
		case !ok:
			why = "its name is reserved, or is not UTF-8"
		case keyBytes+len(part) > object.KeyMax:
			why = "its key would be too long"
		case e.IsDir() && cmd.Context().Err() == nil:
			more, failure := listOmitted(cmd, at, keyBytes+len(part))
			n, err = n+more, cmp.Or(err, failure)
		}
		if why != "" {
			n++
			fmt.Fprintf(cmd.OutOrStdout(), "%s: %s\n", cli.Printable(at), why)
		}
	}
	return n, cmp.Or(err, cmd.Context().Err())
}

func newBucketRemove(g *global) *cobra.Command {
	return &cobra.Command{
		Use:     "remove NAME",
		Short:   "Remove a bucket with its policy; its folder and files stay",
		Example: "  dfs s3 bucket remove photos",
		Args:    cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			all, err := g.Buckets(cmd.Context())
			i := slices.IndexFunc(all, func(b *metapb.Bucket) bool { return b.Name == args[0] })
			if err != nil || i < 0 {
				return cmp.Or(err, fmt.Errorf("there is no bucket %q: see 'dfs s3 bucket list'", args[0]))
			}
			if err = g.putBucket(cmd.Context(), "", &metapb.PutBucketRequest{Bucket: all[i], Remove: true}); errors.Is(err, dfs.EEXIST) {
				return errors.New("a client has changed the bucket meanwhile: try again")
			} else if err == nil {
				fmt.Fprintf(cmd.OutOrStdout(), "s3://%s is removed; %s stays\n", args[0], cli.Printable(string(all[i].Path)))
				for _, name := range slices.Sorted(maps.Keys(all[i].Settings)) { // a Deny is gone too, and the admin may need it again
					fmt.Fprintf(cmd.ErrOrStderr(), "its setting %s is gone, also if you add the bucket again: %s\n", cli.Printable(name), cli.Printable(string(all[i].Settings[name])))
				}
			}
			return err
		},
	}
}

// s3Folder finds a folder on a mount of this machine, or else from the root of the file system.
func (g *global) s3Folder(ctx context.Context, path string) (uint64, error) {
	if path == "" { // a script's variable may be empty
		return 0, cli.Usagef("the path is empty: name a folder, or / for all files")
	}
	_, err := command.MountOf(path)
	if err != nil && !filepath.IsAbs(path) {
		return 0, cli.Usagef("%s is on no dfs mount: begin with / for a path from the root of the file system", path)
	}
	return g.RealFolder(ctx, path, err != nil)
}
