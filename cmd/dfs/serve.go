package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"dfs"
	"dfs/client"
	"dfs/client/files"
	"dfs/internal/cli"
	"dfs/internal/cli/input"
	"dfs/internal/host/loopback"
	"dfs/internal/host/machine"
	"dfs/object"
	"dfs/object/policy"
	"dfs/proto/metapb"
)

// serveOptions is what `dfs serve` adds to `dfs dev`.
type serveOptions struct {
	listen, browserListen, id, secret string
	buckets                           []string
	webhooks                          []*metapb.AddWebhookRequest
}

func newServe() *cobra.Command {
	var ready bool
	s := &serveOptions{}
	o := devOptions{masters: 1, chunks: 1, opTimeout: time.Minute, serve: s}
	cmd := &cobra.Command{
		Use:   "serve",
		Short: "Run a whole dfs with S3 on one port, with its data in one folder",
		Long: `Runs one master, one chunk server and the dfs-s3 that is beside this program. It needs neither
root nor FUSE. It keeps one copy of the data, so the loss of that disk loses it.

DFS_ACCESS_KEY and DFS_SECRET_KEY give the key for all files. MINIO_ROOT_USER, MINIO_ROOT_PASSWORD
and MINIO_DEFAULT_BUCKETS work too. With _FILE behind its name, a variable of the key names a file
with the value. Without a key, the first start makes one. DIR/s3.env has it.

In --buckets, NAME:download lets everybody list and read a new bucket, NAME:upload lets them
write and delete, and NAME:public does both. A bucket that exists keeps its policy.

The page for buckets is on port 9001. If that is taken, or S3 is not on port 9000, it gets a free
port. The start prints its address.

MINIO_NOTIFY_WEBHOOK_ENABLE_NAME=on, with _ENDPOINT_NAME and _AUTH_TOKEN_NAME, adds the webhook
NAME for all buckets. It stays until 'dfs s3 webhook remove'.

The gateway speaks plain HTTP, allows all origins, and drops slashes at the beginning of keys.
It reads the variables of dfs-s3, such as DFS_TLS_CERTIFICATE and DFS_CORS_ORIGINS.`,
		Example: `  DFS_ACCESS_KEY=admin DFS_SECRET_KEY=change-me-now dfs serve --dir data --buckets photos,logs
  dfs serve --ready`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if _, port, err := net.SplitHostPort(s.listen); err != nil || strings.Trim(port, "0") == "" {
				return cli.Usagef("--listen=%s: want HOST:PORT or :PORT", s.listen)
			}
			if ready {
				_, err := probeGateway(cmd.Context(), s.url(s.listen))
				return err
			}
			if err := s.placeBrowser(cmd.Flags().Changed("browser-listen")); err != nil {
				return err
			}
			if names := ignoredVariables(); len(names) > 0 {
				fmt.Fprintf(cmd.ErrOrStderr(), "warning: dfs ignores %s: see 'dfs serve --help' for its own settings\n", strings.Join(names, ", "))
			}
			if err := s.readVariables(); err != nil {
				return err
			}
			if machine.Exists(filepath.Join(o.dir, ".minio.sys")) {
				return cli.Usagef("%s has the data of MinIO, which dfs cannot read: name an empty folder, and copy each bucket with 'dfs import'", o.dir)
			}
			for machine.Exists(filepath.Join(o.dir, fmt.Sprint("chunk-", o.chunks+1))) { // the folder is one of `dfs dev`
				o.chunks++
			}
			return runDev(cmd, o)
		},
	}
	f := cmd.Flags()
	f.StringVar(&o.dir, "dir", "dfs-data", "folder of all data")
	f.StringVar(&s.listen, "listen", ":9000", "address to serve S3 on")
	f.StringVar(&s.browserListen, "browser-listen", ":9001", "address of the page for buckets; without a host, that of --listen; empty: no page")
	cli.EmptyCounts(f, "browser-listen")
	cli.ReadsAddress(f, "browser-listen")
	f.StringSliceVar(&s.buckets, "buckets", nil, "buckets to make if they are missing, separated by commas")
	f.StringVar(&o.mount, "mount", "", "folder to mount the file system on; empty: no mount")
	f.StringVar(&o.logLevel, "log-level", "warn", "debug, info, warn or error")
	f.BoolVar(&ready, "ready", false, "start nothing, and fail unless S3 is ready at --listen: a health check for containers")
	return cmd
}

var (
	idVariables     = []string{"DFS_ACCESS_KEY", "MINIO_ROOT_USER", "MINIO_ACCESS_KEY"}
	secretVariables = []string{"DFS_SECRET_KEY", "MINIO_ROOT_PASSWORD", "MINIO_SECRET_KEY"}
)

// ignoredVariables names the settings for MinIO that have no effect. A user may rely on them, as for encryption.
func ignoredVariables() (names []string) {
	for _, pair := range os.Environ() {
		name, _, _ := strings.Cut(pair, "=")
		if strings.HasPrefix(name, "MINIO_") && name != "MINIO_DEFAULT_BUCKETS" && !isWebhookVariable(name) && !slices.Contains(slices.Concat(idVariables, secretVariables), strings.TrimSuffix(name, "_FILE")) {
			names = append(names, name)
		}
	}
	return names
}

// firstVariable returns the first of some variables that is set, or the text of the file that it names.
func firstVariable(names ...string) (string, error) {
	for _, name := range names {
		if value, file := os.Getenv(name), os.Getenv(name+"_FILE"); value != "" {
			return value, nil
		} else if file != "" {
			text, err := os.ReadFile(file)
			return strings.TrimSpace(input.Text(string(text))), err
		}
	}
	return "", nil
}

func (s *serveOptions) readVariables() (err error) {
	if s.id, err = firstVariable(idVariables...); err == nil {
		s.secret, err = firstVariable(secretVariables...)
	}
	if bad := object.CheckAccessKey(s.id, s.secret); err == nil && s.id+s.secret != "" && bad != nil { // before the old key goes
		return cli.Usagef("set both DFS_ACCESS_KEY and DFS_SECRET_KEY, or MINIO_ROOT_USER and MINIO_ROOT_PASSWORD: %v", bad)
	}
	if err == nil {
		s.webhooks, err = webhooksOfVariables()
	}
	s.buckets = strings.FieldsFunc(cmp.Or(strings.Join(s.buckets, ","), os.Getenv("MINIO_DEFAULT_BUCKETS")), func(c rune) bool { return c == ',' || c == ';' || c == ' ' })
	for _, text := range s.buckets {
		name, access, _ := strings.Cut(text, ":")
		if _, known := policy.Anonymous(name, access); !known {
			return cli.Usagef("%q: want NAME, or NAME:ACCESS with none, download, upload or public", text)
		} else if !object.IsBucketName(name) {
			return cli.Usagef("%q: the name of a bucket has %s", name, object.BucketRule)
		}
	}
	return err
}

func (*serveOptions) secure() bool { return os.Getenv("DFS_TLS_CERTIFICATE") != "" }

// placeBrowser completes the address of the page. A port that the user has not asked for must not keep S3 from starting, nor be
// taken from another dfs serve on this machine.
func (s *serveOptions) placeBrowser(given bool) error {
	if s.browserListen == "" {
		return nil
	}
	s3Host, s3Port, _ := net.SplitHostPort(s.listen)
	host, port, _ := net.SplitHostPort(s.browserListen)
	if strings.Trim(port, "0") == "" {
		return cli.Usagef("--browser-listen=%s: want HOST:PORT or :PORT, or nothing for no page", s.browserListen)
	}
	if s.browserListen = net.JoinHostPort(cmp.Or(host, s3Host), port); given || s3Port == "9000" && canListen(s.browserListen) {
		return nil
	}
	free, err := loopback.Free(1)
	if err != nil {
		return err
	}
	_, port, _ = net.SplitHostPort(free[0])
	s.browserListen = net.JoinHostPort(s3Host, port)
	return nil
}

func canListen(address string) bool {
	l, err := net.Listen("tcp", address)
	return err == nil && l.Close() == nil
}

// url returns the URL by which this machine reaches an address of the gateway.
func (s *serveOptions) url(address string) string {
	host, port, _ := net.SplitHostPort(address)
	if host == "" || net.ParseIP(host).IsUnspecified() {
		host = "127.0.0.1"
	}
	if s.secure() {
		return "https://" + net.JoinHostPort(host, port)
	}
	return "http://" + net.JoinHostPort(host, port)
}

// gatewayDefaults are those of MinIO. The variables of the user come later, and win.
func (s *serveOptions) gatewayDefaults() []string {
	host, _, _ := net.SplitHostPort(s.listen)
	if host == "" || net.ParseIP(host).IsUnspecified() {
		host, _ = os.Hostname()
	}
	return []string{"DFS_ADVERTISE=" + cmp.Or(host, "localhost"), fmt.Sprint("DFS_PLAIN_HTTP=", !s.secure()), "DFS_CORS_ORIGINS=*", "DFS_TRIM_SLASHES=true"}
}

// prepareBuckets gives a single chunk server a policy that it can meet, and makes the missing buckets as the key would.
func (d *dev) prepareBuckets(ctx context.Context, g *global, key *metapb.AccessKey) (err error) {
	c, err := client.Dial(ctx, client.Config{Masters: d.masters, Host: d.host, Mountpoint: "dfs serve", OpTimeout: d.o.opTimeout, Logger: d.logger})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, c.Close()) }()
	status, err := g.fetchStatus(ctx)
	if err != nil {
		return err
	}
	if one, _ := dfs.Copies(1); len(status.Servers) == 1 {
		if err := c.SetPolicy(ctx, dfs.Cred{}, dfs.RootIno, one); err != nil {
			return err
		}
	}
	have, err := g.Buckets(ctx)
	for _, text := range d.o.serve.buckets {
		name, access, _ := strings.Cut(text, ":")
		if err != nil || slices.ContainsFunc(have, func(b *metapb.Bucket) bool { return b.Name == name }) {
			continue
		}
		b := &metapb.Bucket{
			Name: name, Path: []byte("/" + name), Settings: map[string][]byte{object.OwnerSetting: []byte(key.Id)},
			Owner: &metapb.Actor{Cred: &metapb.Cred{}, Umask: 0o022, Path: []byte("/")},
		}
		if rules, _ := policy.Anonymous(name, access); rules != nil {
			b.Settings[object.PolicySetting] = rules
		}
		if err := files.As(ctx, c, dfs.Cred{}).MkdirAll(name, 0o755); err != nil {
			return err
		}
		if err = c.Sync(ctx); err == nil {
			err = g.putBucket(ctx, "", &metapb.PutBucketRequest{Bucket: b})
		}
	}
	return err
}
