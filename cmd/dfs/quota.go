package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os/user"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"dfs/internal/cli"
	"dfs/internal/input"
	"dfs/internal/text"
	"dfs/internal/wait"
	"dfs/proto/adminpb"
)

// quotasView is the schema of `dfs quota list -o json`.
type quotasView struct {
	Schema string      `json:"schema"` // dfs.quotas/v1
	Quotas []quotaView `json:"quotas"`
}

type quotaView struct {
	Kind     string `json:"kind"` // folder, user, group
	ID       uint64 `json:"id"`   // inode, user or group
	Name     string `json:"name"` // path from the root of the file system, or the name on this machine
	Exact    []byte `json:"name_bytes,omitempty"`
	Bytes    int64  `json:"bytes"`
	BytesMax int64  `json:"bytes_limit"` // 0: none
	Files    int64  `json:"files"`
	FilesMax int64  `json:"files_limit"`
	Counted  bool   `json:"counted"` // else the leader is still counting the use
}

func newQuota(g *global) *cobra.Command {
	return cli.Group(&cobra.Command{
		Use:     "quota",
		Aliases: []string{"quotas"},
		Short:   "Limit the bytes and files of a folder, a user or a group",
		Long: `A quota limits the bytes and files of a folder, a user or a group, exactly. Copies,
parity, snapshots and trash do not count. At the limit, programs get "Disk quota exceeded".`,
	}, newQuotaSet(g), newQuotaRemove(g), newQuotaList(g))
}

// quotaOf is the flags that say whose quota a command means.
type quotaOf struct {
	user, group string
	fromRoot    bool
}

func (o *quotaOf) register(cmd *cobra.Command) {
	cmd.Flags().StringVar(&o.user, "user", "", "name or number of a user, instead of FOLDER")
	cmd.Flags().StringVar(&o.group, "group", "", "name or number of a group, instead of FOLDER")
	rootFlag(cmd, &o.fromRoot)
}

// request finds the quota, and returns the arguments after the folder.
func (o *quotaOf) request(ctx context.Context, g *global, args []string) (req *adminpb.SetQuotaRequest, rest []string, err error) {
	req, id := &adminpb.SetQuotaRequest{Kind: adminpb.Quota_USER}, strings.TrimSpace(o.user+o.group)
	switch {
	case o.user != "" && o.group != "", id == "" && len(args) == 0:
		return nil, nil, cli.Usagef("name one folder, or one --user, or one --group")
	case id == "":
		req.Kind = adminpb.Quota_FOLDER
		req.Number, err = g.realFolder(ctx, args[0], o.fromRoot)
		return req, args[1:], err
	case o.group != "":
		req.Kind = adminpb.Quota_GROUP
		if found, err := user.LookupGroup(id); err == nil {
			id = found.Gid
		}
	default:
		if found, err := user.Lookup(id); err == nil {
			id = found.Uid
		}
	}
	if req.Number, err = strconv.ParseUint(id, 10, 32); err != nil {
		err = cli.Usagef("this machine knows no %s %s: give the number", strings.ToLower(req.Kind.String()), id)
	}
	return req, args, err
}

// limitOf reads a limit; 0 is none.
func limitOf(text string, parse func(string) (int64, error)) (*int64, error) {
	if _, err := input.Word(text, "none", "off", "unlimited"); err == nil {
		return new(int64), nil
	}
	n, err := parse(text)
	if err != nil {
		return nil, cli.Usagef("%s: %w, or none", text, err)
	}
	return &n, nil
}

func newQuotaSet(g *global) *cobra.Command {
	var of quotaOf
	var files string
	cmd := &cobra.Command{
		Use:   "set {FOLDER | --user USER | --group GROUP} [BYTES] [--files N]",
		Short: "Set a quota, or change its limits",
		Long: `Sets a quota, or changes its limits. A limit below the present use stops growth, and
removes nothing. For a new quota the leader first counts the files that exist.

A name cannot move or lead into a folder with a quota, or out of it. mv copies then.
This border stays when the quota is removed.`,
		Example: `  dfs quota set /mnt/dfs/site 100G --files 1M
  dfs quota set --user alice 20G`,
		Args: cobra.MaximumNArgs(2),
		RunE: func(cmd *cobra.Command, args []string) error {
			req, rest, err := of.request(cmd.Context(), g, args)
			if err == nil && (len(rest) > 1 || len(rest) == 0 && files == "") {
				err = cli.Usagef("want one limit of bytes such as 100G, or --files, or both")
			}
			if err == nil && len(rest) == 1 {
				req.BytesMax, err = limitOf(rest[0], input.Size)
			}
			if err == nil && files != "" {
				req.FilesMax, err = limitOf(files, input.Count)
			}
			if err != nil {
				return err
			}
			return g.setQuota(cmd, req, args)
		},
	}
	cmd.Flags().StringVar(&files, "files", "", "most files, folders and other inodes, such as 500k; none: no limit")
	of.register(cmd)
	return cmd
}

func newQuotaRemove(g *global) *cobra.Command {
	var of quotaOf
	cmd := &cobra.Command{
		Use:   "remove {FOLDER | --user USER | --group GROUP}",
		Short: "Remove a quota",
		Args:  cobra.MaximumNArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			req, rest, err := of.request(cmd.Context(), g, args)
			if err == nil && len(rest) > 0 {
				err = cli.Usagef("name one folder, or one --user, or one --group")
			}
			if err != nil {
				return err
			}
			req.BytesMax, req.FilesMax = new(int64), new(int64)
			return g.setQuota(cmd, req, args)
		},
	}
	of.register(cmd)
	return cmd
}

// setQuota waits until the limits hold.
func (g *global) setQuota(cmd *cobra.Command, req *adminpb.SetQuotaRequest, args []string) error {
	ctx, reply := cmd.Context(), &adminpb.SetQuotaReply{}
	for reported := time.Now(); !reply.Ready; {
		err := g.adminStream(ctx, "", func(ctx context.Context, c adminpb.AdminClient) (err error) {
			reply, err = c.SetQuota(ctx, req)
			return err
		})
		if ctx.Err() != nil || err == nil && !reply.Ready && !wait.For(ctx, areaPoll) {
			return errors.New("interrupted: the limit may not hold yet, and the same command continues")
		}
		if err != nil {
			return err
		}
		if time.Since(reported) > areaReport {
			reported = time.Now()
			fmt.Fprintln(cmd.ErrOrStderr(), "counting the files that exist; programs can use them meanwhile")
		}
	}
	if reply.Quota == nil {
		return g.showQuotas(cmd, nil, "there is no such quota any more")
	}
	if req.Kind == adminpb.Quota_FOLDER {
		reply.Quota.Path = []byte(args[0])
	}
	return g.showQuotas(cmd, []*adminpb.Quota{reply.Quota}, "")
}

func newQuotaList(g *global) *cobra.Command {
	return &cobra.Command{
		Use:   "list [PATH]",
		Short: "List quotas with their use",
		Long: `Lists all quotas, for an admin. With a path on a mount, any user sees the quotas that
count there: those of the folders above, of the user, and of the user's groups.`,
		Args: cobra.MaximumNArgs(1),
		RunE: func(cmd *cobra.Command, args []string) (err error) {
			reply := &adminpb.QuotasReply{}
			if len(args) == 0 {
				err = g.admin(cmd.Context(), "", func(ctx context.Context, c adminpb.AdminClient) (err error) {
					reply, err = c.Quotas(ctx, &adminpb.QuotasRequest{})
					return err
				})
			}
			if _, notHere := mountOf("."); len(args) > 0 || notAllowed(err) && notHere == nil {
				path, question := append(args, ".")[0], &adminpb.Question{About: &adminpb.Question_Quotas{Quotas: &adminpb.QuotasRequest{}}}
				reply = &adminpb.QuotasReply{}
				err = byMount(path, g.ask(cmd.Context(), path, question, reply))
			}
			if err != nil {
				return err
			}
			return g.showQuotas(cmd, reply.Quotas, "there is no quota")
		},
	}
}

func (g *global) showQuotas(cmd *cobra.Command, list []*adminpb.Quota, none string) error {
	v, t := quotasView{Schema: "dfs.quotas/v1", Quotas: []quotaView{}}, table{columns: []string{"NAME", "KIND", "BYTES", "FILES"}}
	for _, q := range list {
		x := quotaView{strings.ToLower(q.Kind.String()), q.Number, quotaName(q), cli.Bytes(string(q.Path)), q.Bytes, q.BytesMax, q.Files, q.FilesMax, q.Counted}
		bytes, files := text.Bytes(uint64(max(x.Bytes, 0))), strconv.FormatInt(x.Files, 10)
		if !x.Counted {
			bytes, files = "counting", "counting"
		}
		if x.BytesMax > 0 {
			bytes += " of " + text.Bytes(uint64(x.BytesMax))
		}
		if x.FilesMax > 0 {
			files += " of " + strconv.FormatInt(x.FilesMax, 10)
		}
		v.Quotas, t.rows = append(v.Quotas, x), append(t.rows, []string{x.Name, x.Kind, bytes, files})
	}
	if len(list) == 0 {
		return g.emit(cmd, v, t, func(w io.Writer) { fmt.Fprintln(w, none) })
	}
	return g.emit(cmd, v, t, nil)
}

func quotaName(q *adminpb.Quota) string {
	id := strconv.FormatUint(q.Number, 10)
	switch {
	case q.Kind == adminpb.Quota_USER:
		return userText(uint32(q.Number))
	case q.Kind == adminpb.Quota_FOLDER && len(q.Path) > 0:
		return string(q.Path)
	case q.Kind == adminpb.Quota_FOLDER:
		return "inode " + id
	}
	if found, err := user.LookupGroupId(id); err == nil {
		return found.Name
	}
	return id
}
