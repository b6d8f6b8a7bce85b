// Command dfs-s3 is the gateway: it serves the file system by the protocol of S3.
package main

import (
	"cmp"
	"context"
	"net"
	"os"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"dfs/auth"
	"dfs/client"
	"dfs/internal/cli"
	"dfs/internal/cli/input"
	"dfs/object"
	"dfs/s3/gateway"
)

func main() {
	cli.BeginDaemon()
	os.Exit(cli.Run(context.Background(), newCommand(), os.Args[1:]))
}

const masterPort = 7400

const long = `Runs a gateway, which serves the file system by the protocol of S3.

An object is a file, and a bucket is a folder. 'dfs s3 key add' makes access keys. A gateway
keeps no data, so any number of them can run behind a load balancer.

On a loopback address it speaks HTTP, and on any other HTTPS. Without --tls-certificate it makes
a certificate in --dir. Give its clients the file s3.crt from there, as AWS_CA_BUNDLE,
SSL_CERT_FILE and NODE_EXTRA_CA_CERTS.

With --browser-listen, people can browse, upload, download and share objects in a web browser.
The page has the same certificate as S3, and no rights of its own: each user types a key.

Each flag is also a variable of the environment: --admin-listen is DFS_ADMIN_LISTEN.`

const example = `  dfs-s3 --masters 10.0.0.1 --listen 127.0.0.1:7600

  # for the network, with a token of 'dfs auth token --role s3'
  dfs-s3 --masters dfs1-...@10.0.0.1 --listen :7600 --dir /var/lib/dfs-s3`

type options struct {
	client  client.Config
	gateway gateway.Config

	browserListen string

	masters, listen, advertise, dir, certificate, adminListen, uploadsIdle, proxies, level string
	plain, adminOpen                                                                       bool
}

func newCommand() *cobra.Command {
	var o options
	cmd := &cobra.Command{
		Use:     "dfs-s3 --masters ADDR,...",
		Short:   "Run an S3 gateway",
		Long:    long,
		Example: example,
		Version: cli.Version(),
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if err := o.complete(cmd); err != nil || cmd.Flags().Changed("check") {
				return err
			}
			return o.run(cmd.Context())
		},
	}
	host, _ := os.Hostname() // for people
	f := cmd.Flags()
	f.StringVar(&o.masters, "masters", "", "addresses of the masters, separated by commas. The first start needs a token before them: TOKEN@ADDRESS,...")
	f.StringVar(&o.listen, "listen", "127.0.0.1:7600", "address to serve on, HOST:PORT")
	f.StringVar(&o.advertise, "advertise", "", "name or address by which clients reach this gateway (default: from --listen, or --host)")
	f.StringVar(&o.browserListen, "browser-listen", "", "address of the page for buckets, such as :7601; without a host, that of --listen (default: no page)")
	f.StringVar(&o.gateway.BrowserEndpoint, "browser-endpoint", "", "URL at which browsers reach S3, for the page's downloads and links (default: the page's host, with the port of --listen)")
	f.StringVar(&o.client.Host, "host", host, "name of the machine")
	f.StringVar(&o.dir, "dir", "", "folder for the gateway's certificates (default: that for the cluster goes where those of mounts are)")
	f.StringVar(&o.certificate, "tls-certificate", "", "file with a certificate for HTTPS and its key, as PEM; it is read again each minute")
	f.BoolVar(&o.plain, "plain-http", false, "speak HTTP on a network too, for instance behind a proxy")
	f.StringVar(&o.proxies, "trusted-proxies", "", "addresses or networks of the proxies whose X-Forwarded-For and X-Forwarded-Proto count in bucket policies, separated by commas")
	f.StringVar(&o.gateway.Region, "region", "", "region that clients have to name (default: any)")
	f.StringSliceVar(&o.gateway.Origins, "cors-origins", nil, "origins of the web pages that may use buckets without CORS rules, separated by commas; * allows all")
	f.BoolVar(&o.gateway.TrimSlashes, "trim-slashes", false, "drop the slashes at the beginning of keys and prefixes, as MinIO does")
	f.DurationVar(&o.gateway.Day, "lifecycle-day", 0, "length of a day in lifecycle rules, for tests")
	f.Lookup("lifecycle-day").Hidden = true
	f.StringVar(&o.gateway.Domain, "domain", "", "also serve each bucket as BUCKET.DOMAIN")
	f.StringVar(&o.uploadsIdle, "uploads-idle", "7d", "remove a multipart upload after so long without a new part; 0: never")
	f.DurationVar(&o.client.OpTimeout, "op-timeout", 30*time.Second, "how long each step of a request waits for the cluster")
	f.StringVar(&o.adminListen, "admin-listen", "127.0.0.1:7680", "address of /metrics, /healthz and /debug/pprof; empty: none")
	f.BoolVar(&o.adminOpen, "admin-open", false, "let everybody who reaches --admin-listen read metrics and profiles")
	f.StringVar(&o.level, "log-level", "info", "debug, info, warn or error; debug logs each request")
	f.Bool("check", false, "check the flags and variables, and end")
	cli.EmptyCounts(f, "admin-listen")
	cli.ReadsAddress(f, "listen", "admin-listen")
	cli.Reads(f, "browser-listen", func(text string) (string, error) { return input.Listen(text, ":7601") })
	return cli.Documented(cmd)
}

func (o *options) complete(cmd *cobra.Command) (err error) {
	if err := cmp.Or(cli.BindEnv(cmd.Flags()), cli.CheckNames(cmd.Flags(), "host", "region", "domain")); err != nil {
		return err
	}
	c := &o.client
	if c.Logger, err = cli.Logger(cmd.ErrOrStderr(), o.level); err != nil {
		return err
	}
	if c.Token, o.masters, err = auth.CutToken(o.masters); err == nil {
		c.Masters, err = input.Addresses(o.masters, masterPort)
	}
	if err != nil {
		return cli.Usagef("--masters: %w", err)
	}
	if o.gateway.TrustedProxies, err = gateway.ParseProxies(o.proxies); err != nil {
		return cli.Usagef("--trusted-proxies: %w", err)
	}
	idle, err := input.Duration(o.uploadsIdle)
	o.gateway.UploadsIdle, o.gateway.Logger = idle, c.Logger
	c.Version, c.Gateway, c.RestAfter, c.CacheBytes, c.MetadataBytes = cli.Version(), true, -1, cacheBytes, metadataBytes
	switch {
	case err != nil || idle != 0 && idle < time.Second:
		return cli.Usagef("--uploads-idle=%s: want a time, for example 7d, or 0", o.uploadsIdle)
	case len(c.Masters) == 0:
		return cli.Usagef("--masters (or %s) must be set", cli.EnvName("masters"))
	case o.gateway.Day < 0:
		return cli.Usagef("--lifecycle-day=%v: want more than 0", o.gateway.Day)
	case c.OpTimeout <= 0:
		return cli.Usagef("--op-timeout=%v: want more than 0, for example 30s", c.OpTimeout)
	case o.advertise != "" && !object.IsEndpoint("http://"+o.advertise):
		return cli.Usagef("--advertise=%q: want HOST or HOST:PORT", o.advertise)
	case o.plain && o.certificate != "":
		return cli.Usagef("--plain-http and --tls-certificate exclude each other")
	case o.secure() && o.certificate == "" && o.dir == "":
		return cli.Usagef("--listen=%s is on a network: give --dir for a certificate of its own, or --tls-certificate, or --plain-http", o.listen)
	}
	return o.completeBrowser()
}

func (o *options) completeBrowser() error {
	endpoint := &o.gateway.BrowserEndpoint
	if *endpoint = strings.TrimRight(strings.TrimSpace(*endpoint), "/"); *endpoint != "" && !object.IsEndpoint(*endpoint) {
		return cli.Usagef("--browser-endpoint=%q: want the URL of S3 without a path, such as https://s3.example.org", *endpoint)
	}
	if o.browserListen == "" {
		return nil
	}
	s3Host, s3Port, _ := net.SplitHostPort(o.listen)
	host, port, _ := net.SplitHostPort(o.browserListen)
	o.browserListen = net.JoinHostPort(cmp.Or(host, s3Host), port)
	switch {
	case port == s3Port && strings.Trim(port, "0") != "":
		return cli.Usagef("--browser-listen and --listen both have the port %s: the page needs one of its own", port)
	case onNetwork(o.browserListen) && !onNetwork(o.listen):
		return cli.Usagef("--browser-listen=%s is on a network, but its downloads come from --listen=%s: put that on the network too", o.browserListen, o.listen)
	}
	return nil
}

// secure reports whether the gateway speaks HTTPS.
func (o *options) secure() bool {
	return o.certificate != "" || !o.plain && onNetwork(o.listen)
}

func onNetwork(address string) bool {
	host, _, _ := net.SplitHostPort(address)
	return host != "localhost" && !net.ParseIP(host).IsLoopback()
}
