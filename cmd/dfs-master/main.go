// Command dfs-master runs one metadata master: a member of the Raft group that
// keeps the namespace and the cluster map.
package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"dfs"
	"dfs/auth"
	"dfs/client"
	"dfs/internal/cli"
	"dfs/internal/cli/input"
	"dfs/internal/daemon/enroll"
	"dfs/internal/daemon/health"
	"dfs/internal/host/memshare"
	"dfs/meta"
	"dfs/meta/integrity/masterdir"
	"dfs/meta/server"
	"dfs/rpc"
)

func main() {
	cli.BeginDaemon()
	keepPrivate()
	os.Exit(cli.Run(context.Background(), newCommand(), os.Args[1:]))
}

const (
	masterPort = 7400
	pagePort   = 7402
)

const long = `Runs a metadata master. A cluster has one, three or five. A majority of them must be up.

Start the first master of a new cluster once with --bootstrap. It prints a token. Start the
others with --join TOKEN@ADDRESS. Later starts need neither: the folder says to which cluster
the master belongs. Each flag is also a variable of the environment: --dir is DFS_DIR.

With --secure the cluster lets in no program without a certificate. Without it, programs get
certificates too, and 'dfs auth require' closes the cluster later.`

const example = `  dfs-master --name master-1 --dir /var/lib/dfs/master --listen 10.0.0.1:7400 --bootstrap --secure
  dfs-master --name master-2 --dir /var/lib/dfs/master --listen 10.0.0.2:7400 --join dfs1-...@10.0.0.1
  dfs-master --name master-3 --dir /var/lib/dfs/master --listen 10.0.0.3:7400 --join dfs1-...@10.0.0.1`

func newCommand() *cobra.Command {
	var cfg server.Config
	var join []string
	var peers, reserve, memory, logLevel, onHealth string
	var secure, insecure bool
	cmd := &cobra.Command{
		Use:     "dfs-master",
		Short:   "Run a metadata master of a dfs cluster",
		Long:    long,
		Example: example,
		Version: cli.Version(),
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if err := cli.BindEnv(cmd.Flags()); err != nil {
				return err
			}
			switch {
			case secure && insecure:
				return cli.Usagef("--secure and --insecure exclude each other")
			case secure && !cfg.Bootstrap && cmd.Flags().Changed("secure"):
				return cli.Usagef("--secure is for a new cluster, with --bootstrap; 'dfs auth require' secures one that runs")
			case secure:
				cfg.Security = server.SecurityRequired
			case !insecure:
				cfg.Security = server.SecurityOffered
			}
			for _, list := range join {
				token, list, err := auth.CutToken(list)
				if err != nil {
					return cli.Usagef("--join: %w", err)
				}
				if token != nil {
					cfg.Token = token
				}
				addrs, err := input.Addresses(list, masterPort)
				if err != nil {
					return cli.Usagef("--join: %w", err)
				}
				cfg.Join = append(cfg.Join, addrs...)
			}
			if err := countPeers(&cfg, peers); err != nil {
				return err
			}
			var err error
			if cfg.Reserve, err = cli.ParseSize(reserve); err != nil {
				return cli.Usagef("--reserve=%s: %w", reserve, err)
			}
			if cfg.Memory, err = cli.ParseSize(memory); err != nil {
				return cli.Usagef("--memory=%s: %w", memory, err)
			}
			if memory != "" && cfg.Memory < server.DefaultMemory {
				return cli.Usagef("--memory=%s: want at least 1GiB, for example 8GiB", memory)
			}
			if has := uint64(memshare.Total()); cfg.Memory > max(has, server.DefaultMemory) {
				fmt.Fprintf(cmd.ErrOrStderr(), "warning: --memory=%s is more than the %d MiB of this machine or container: the kernel may kill this master\n", memory, has>>20)
			}
			if !cmd.Flags().Changed("page-listen") {
				cfg.PageListen = pageBeside(cfg.Listen)
			}
			hook, err := health.ParseHook(onHealth)
			if err != nil {
				return cli.Usagef("--on-health: %w", err)
			}
			if err = run(cmd, cfg, logLevel, hook); errors.Is(err, masterdir.ErrShutOut) || errors.Is(err, masterdir.ErrClusterLives) {
				return cli.Refusedf("%w", err) // systemd does not restart it
			}
			return err
		},
	}
	host, _ := os.Hostname() // without a host name, --name has no default
	f := cmd.Flags()
	f.StringVar(&cfg.Name, "name", host, "name of this master, unique in the cluster")
	f.StringVar(&cfg.Dir, "dir", "", "folder for the data (required)")
	f.StringVar(&cfg.Listen, "listen", fmt.Sprintf(":%d", masterPort), "address for clients and other daemons")
	f.StringVar(&cfg.Advertise, "advertise", "", "address by which clients and daemons reach this master (default: from --listen)")
	f.StringVar(&cfg.GossipListen, "gossip-listen", fmt.Sprintf(":%d", masterPort+1), "address for gossip, TCP and UDP")
	f.StringVar(&cfg.GossipAdvertise, "gossip-advertise", "", "address by which daemons reach its gossip (default: from --gossip-listen)")
	f.StringVar(&cfg.AdminListen, "admin-listen", "127.0.0.1:0", "address of /metrics, /healthz and /debug/pprof; empty: none")
	f.BoolVar(&cfg.AdminOpen, "admin-open", false, "let everybody who reaches --admin-listen read metrics and profiles")
	f.StringVar(&cfg.PageListen, "page-listen", fmt.Sprintf(":%d", pagePort), "address of the web UI, see 'dfs page'; empty: none. The default has the host of --listen, and any free port unless that has 7400")
	f.StringVar(&cfg.PageCertificate, "page-certificate", "", "file with a certificate for the web UI and its key, as PEM (default: the master makes one)")
	f.BoolVar(&cfg.Bootstrap, "bootstrap", false, "make a new cluster: once, on the first master")
	f.BoolVar(&secure, "secure", false, "with --bootstrap: let in no program without a certificate")
	f.BoolVar(&insecure, "insecure", false, "with --bootstrap: make a cluster without certificates and encryption")
	f.StringSliceVar(&join, "join", nil, "TOKEN@ADDRESS,...: to join the cluster of these masters with an empty folder; later addresses alone, to find masters that have moved")
	f.StringVar(&peers, "peers", "", "with --bootstrap: all masters of the new cluster, NAME=ADDR,...; sets --expected")
	f.IntVar(&cfg.Expected, "expected", 0, "number of masters that the cluster should have; dfs status warns about fewer, and the first token admits no more")
	f.DurationVar(&cfg.SessionTTL, "session-ttl", server.DefaultSessionTTL, "end the session of a client that is silent this long")
	f.DurationVar(&cfg.BackupEvery, "backup-every", server.DefaultBackupEvery, "how often to copy the metadata to chunk servers, for the loss of all masters")
	cfg.NoLegacy = true
	f.DurationVar(&cfg.SnapshotEvery, "snapshot-every", dfs.DefaultSnapshotEvery, "with --bootstrap: how often the new cluster creates a snapshot; 0: never")
	f.Uint32Var(&cfg.FormatLevel, "format-level", meta.Level, "with --bootstrap: format level of the new cluster; a lower one lets masters of older versions join")
	f.DurationVar(&cfg.RepairAfter, "repair-after", dfs.DefaultRepairAfter, "restore a chunk server's data on other servers after it has been down this long")
	f.StringVar(&reserve, "reserve", "", "free space to keep on the disk, such as 2GiB; below it a master with free space becomes the leader (default: a twentieth, at most 1GiB)")
	f.StringVar(&memory, "memory", "1GiB", "memory that this master may use for caches, leases and its own work; give 1GiB for each 10 million files. Without this flag, leases may grow to a sixteenth of the machine's memory")
	f.StringVar(&cfg.Zone, "zone", "", "zone of the machine: room, rack or data centre")
	f.StringVar(&cfg.Host, "host", host, "name of the machine")
	f.StringVar(&onHealth, "on-health", "", "web hook (https://...) or path of a program that the master calls when the health of the cluster changes")
	f.StringVar(&logLevel, "log-level", "info", "debug, info, warn or error")
	f.Bool("check", false, "check the flags and variables, and end")
	cli.EmptyCounts(f, "admin-listen", "page-listen")
	cli.ReadsAddress(f, "listen", "advertise", "gossip-listen", "gossip-advertise", "admin-listen", "page-listen")
	return cli.Documented(cmd)
}

// pageBeside returns the default address of the page. Beside another port than the usual one it takes any free port,
// because a fixed one may be another daemon's.
func pageBeside(listen string) string {
	host, port, _ := net.SplitHostPort(listen) // the master refuses a wrong address
	if port == strconv.Itoa(masterPort) {
		return net.JoinHostPort(host, strconv.Itoa(pagePort))
	}
	return net.JoinHostPort(host, "0")
}

// mastersMax is more masters than any cluster is made for.
const mastersMax = 15

// countPeers takes the number of expected masters from a list of them, and where they are.
func countPeers(cfg *server.Config, peers string) error {
	n, found := 0, false
	for peer := range strings.SplitSeq(peers, ",") {
		if peer = strings.TrimSpace(peer); peer == "" {
			continue
		}
		name, addr, ok := input.Pair(peer)
		if !ok || name == "" || addr == "" {
			return cli.Usagef("--peers=%s: want NAME=ADDR,...", peers)
		}
		n++
		if at := rpc.ParseMasters(addr, masterPort); name == cfg.Name {
			found, cfg.Peers = true, append(at, cfg.Peers...)
		} else {
			cfg.Peers = append(cfg.Peers, at...)
		}
	}
	switch {
	case n > 0 && !found:
		return cli.Usagef("--peers=%s: this master, %s, is not among them", peers, cfg.Name)
	case cfg.Expected == 0:
		cfg.Expected = n
	}
	if cfg.Expected < 0 || cfg.Expected > mastersMax {
		return cli.Usagef("--expected=%d: want 0 to %d", cfg.Expected, mastersMax)
	}
	return nil
}

// sessionTTLMin leaves a client time for some heartbeats.
const sessionTTLMin = time.Second

// moverCache is the cache of the client that converts files, in bytes. It is small, because that client reads nothing twice.
const moverCache = 8 << 20

func run(cmd *cobra.Command, cfg server.Config, logLevel string, hook *health.Hook) error {
	switch {
	case cfg.Dir == "":
		return cli.Usagef("--dir is missing: want a folder for the data")
	case cfg.FormatLevel < meta.BaseLevel || cfg.FormatLevel > meta.Level:
		return cli.Usagef("--format-level %d: want %d to %d", cfg.FormatLevel, meta.BaseLevel, meta.Level)
	case cfg.Bootstrap && len(cfg.Join) > 0:
		return cli.Usagef("--bootstrap makes a new cluster, --join enters one: choose one of them")
	case cfg.BackupEvery <= 0:
		return cli.Usagef("--backup-every=%v: want more than 0, for example 1h", cfg.BackupEvery)
	case cfg.RepairAfter <= 0:
		return cli.Usagef("--repair-after=%v: want more than 0, for example 10m", cfg.RepairAfter)
	case cfg.SessionTTL < sessionTTLMin:
		return cli.Usagef("--session-ttl=%v: want at least %v", cfg.SessionTTL, sessionTTLMin)
	}
	logger, err := cli.Logger(cmd.ErrOrStderr(), logLevel)
	if err == nil {
		err = cli.CheckNames(cmd.Flags(), "name", "host", "zone")
	}
	if err != nil || cmd.Flags().Changed("check") {
		return err
	}
	cfg.Logger, cfg.Version, cfg.ReadFile = logger, cli.Version(), os.ReadFile
	cfg.Mover = func(ctx context.Context, masters []string) (server.Mover, error) {
		fs, err := client.Dial(ctx, client.Config{Masters: masters, Keys: enroll.OfMaster(cfg.Dir), Host: cfg.Host, Mountpoint: meta.JobsMountpoint + cfg.Name, Version: cfg.Version, CacheBytes: moverCache, Logger: logger})
		return client.Packer{FS: fs}, err
	}
	defer context.AfterFunc(cmd.Context(), func() { cli.MustEnd(logger, os.Exit) })()
	memory := &budget{given: max(cfg.Memory, server.DefaultMemory)}
	if !cmd.Flags().Changed("memory") {
		cfg.LeaseBound = memory.growWith(memshare.New(0))
	}
	s, err := server.Start(cmd.Context(), cfg)
	if err != nil {
		return err
	}
	go limitMemory(cmd.Context(), memory) // ends with the process
	founds := server.AwaitFounding(s)
	logger.Info("serving", "name", cfg.Name, "address", s.Addr())
	cli.NotifyReady(logger)
	if hook != nil {
		defer hook.Follow(cmd.Context(), s.Health, logger)()
	}
	if founds {
		go printToken(cmd, s, cfg.Expected, logger) // ends with the server
	}
	select {
	case <-cmd.Context().Done():
		logger.Info("received a signal, ending")
		return s.Close()
	case <-s.Done():
		err := s.Err()
		cli.MustEnd(logger, os.Exit)
		_ = s.Close() // the server has ended already, and its reason matters more
		return err
	}
}
