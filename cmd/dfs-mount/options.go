package main

import (
	"log/slog"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/pflag"

	"dfs"
	"dfs/auth"
	"dfs/client"
	"dfs/client/diskcache"
	"dfs/fuse"
	"dfs/internal/cli"
	"dfs/internal/cli/input"
	"dfs/internal/host/memshare"
)

// options is the configuration of one mount.
type options struct {
	masters    []string
	token      *auth.Token // nil: none was given
	mountpoint string
	source     string // the masters as they were given, without the token, for the mount table

	foreground  bool
	noWait      bool
	fake        bool // as a mount helper: do all but mount
	sloppy      bool // as a mount helper: ignore unknown options
	readOnly    bool
	rootSquash  bool
	allowOther  bool
	idmap       bool
	strictClose bool
	shortNames  bool
	debug       bool
	path        string
	notify      []string
	at          string // name or time of a snapshot; empty: the present
	opTimeout   time.Duration
	dirty       byteSize
	cache       byteSize
	metadata    byteSize
	readAhead   byteSize
	diskCache   string
	diskBytes   byteSize
	logLevel    slog.Level
	logFile     string
	pidFile     string
	adminListen string
	adminOpen   bool
	kernel      []string // dev, suid, noexec ...
	atime       client.AtimePolicy
	noDirAtime  bool
	remount     bool // as a mount helper: change the kernel's options of the mount that is there
}

func defaultOptions() *options {
	return &options{
		allowOther:  os.Geteuid() == 0,
		idmap:       fuse.SeesAllPrograms(),
		shortNames:  true,
		path:        "/",
		opTimeout:   time.Minute,
		dirty:       64 << 20,
		cache:       byteSize(memshare.Fit(128 << 20)),
		readAhead:   1 << 20,
		adminListen: "127.0.0.1:0",
	}
}

func (o *options) register(f *pflag.FlagSet) {
	f.BoolVarP(&o.foreground, "foreground", "f", o.foreground, "stay in the foreground")
	f.BoolVar(&o.noWait, "no-wait", o.noWait, "fail if the cluster does not answer, instead of waiting for it")
	f.BoolVar(&o.readOnly, "ro", o.readOnly, "mount read-only; the masters refuse changes from this mount too")
	f.BoolVar(&o.rootSquash, "root-squash", o.rootSquash, "give root of this machine the rights of the user nobody (65534) only; the masters check")
	f.BoolVar(&o.allowOther, "allow-other", o.allowOther, "let other users use the mount; needs user_allow_other in /etc/fuse.conf unless root mounts")
	f.BoolVar(&o.idmap, "idmap", o.idmap, "allow idmapped mounts of this one, unless root is squashed; on for root outside a container")
	f.BoolVar(&o.strictClose, "strict-close", o.strictClose, "let each close of a read-only descriptor end the process's fcntl locks on the file, as POSIX says; costs a request for each close")
	f.BoolVar(&o.shortNames, "short-names", o.shortNames, "let .snapshots and .trash lead to the hidden folders, as .dfs-snapshots and .dfs-trash do")
	f.StringVar(&o.path, "path", o.path, "which folder of the file system to mount")
	f.StringVar(&o.at, "at", o.at, "mount a snapshot, read-only: its name, or a time such as 14:05 or 2026-12-20T14:05Z")
	f.StringArrayVar(&o.notify, "notify", o.notify, "raise inotify events for other mounts' changes below this folder of the mount, such as /inbox; repeat it for more; needs root")
	f.DurationVar(&o.opTimeout, "op-timeout", o.opTimeout, "how long a call waits for the cluster before it fails with ETIMEDOUT")
	f.Var(&o.dirty, "dirty", "memory for written bytes that the servers do not have yet")
	f.Var(&o.cache, "cache", "memory for bytes that were read; the default is at most an eighth of the machine's memory")
	f.Var(&o.metadata, "metadata-cache", "memory for names, attributes and extents: 1 KiB for each file; 0: up to a sixteenth of the machine's memory")
	f.Var(&o.readAhead, "read-ahead", "what the kernel reads around a page fault, and ahead of a stream; 128K suits random reads of mapped files")
	f.StringVar(&o.diskCache, "disk-cache", o.diskCache, "a folder on a local disk that keeps bytes that were read, also for the next mount")
	f.Var(&o.diskBytes, "disk-cache-size", "space of the disk cache; 0: half of what is free")
	f.Var((*logLevel)(&o.logLevel), "log-level", "debug, info, warn or error")
	f.StringVar(&o.logFile, "log-file", o.logFile, "append the log to this file (default: stderr in the foreground or if it is a file, else syslog)")
	f.StringVar(&o.pidFile, "pid-file", o.pidFile, "write the id of the serving process to this file")
	f.StringVar(&o.adminListen, "admin-listen", o.adminListen, "address of /metrics, /healthz and /debug/pprof; empty: none")
	f.BoolVar(&o.adminOpen, "admin-open", o.adminOpen, "let everybody who reaches --admin-listen read metrics and profiles")
	f.BoolVar(&o.debug, "debug", o.debug, "log each request from the kernel")
	f.BoolVar(&o.fake, "fake", false, "check everything on the command line, do not mount")
	f.BoolVar(&o.sloppy, "sloppy", false, "ignore unknown mount options")
	cli.ReadsAddress(f, "admin-listen")
	cli.ReadAll(f)
	_ = f.MarkHidden("fake")
	_ = f.MarkHidden("sloppy")
}

// restrictions are what the masters are asked to refuse.
func (o *options) restrictions() dfs.Restrictions {
	var r dfs.Restrictions
	if o.readOnly {
		r |= dfs.ReadOnly
	}
	if o.rootSquash {
		r |= dfs.SquashRoot
	}
	return r
}

// Options of mount(8) which the kernel or mount itself has already taken care
// of, or which mean nothing to a file system without a local disk. Some of them can have a value.
var ignoredOptions = map[string]bool{
	"defaults": true, "auto": true, "noauto": true, "nofail": true, "_netdev": true, "comment": true,
	"user": true, "nouser": true, "users": true, "nousers": true, "owner": true, "noowner": true, "group": true, "nogroup": true,
	"norelatime": true, "nostrictatime": true, "lazytime": true, "nolazytime": true, "default_permissions": true, "nonempty": true,
	"silent": true, "loud": true, "mand": true, "nomand": true, "iversion": true, "noiversion": true,
	"fsname": true, "subtype": true, "helper": true, "uhelper": true,
}

// Security labels that SELinux gives to all files of a mount.
var labelOptions = map[string]bool{"context": true, "fscontext": true, "defcontext": true, "rootcontext": true}

// seLinux is the folder that is there when the kernel uses SELinux.
const seLinux = "/sys/fs/selinux/enforce"

// atimeOptions say which reads change access times. The kernel leaves those to us.
var atimeOptions = map[string]func(o *options){
	"atime":       func(o *options) { o.atime = client.Relatime },
	"relatime":    func(o *options) { o.atime = client.Relatime },
	"noatime":     func(o *options) { o.atime = client.NoAtime },
	"strictatime": func(o *options) { o.atime = client.StrictAtime },
	"diratime":    func(o *options) { o.noDirAtime = false },
	"nodiratime":  func(o *options) { o.noDirAtime = true },
}

var kernelOptions = map[string]bool{
	"dev": true, "nodev": true, "suid": true, "nosuid": true, "exec": true, "noexec": true,
	"sync": true, "async": true, "dirsync": true, "symfollow": true, "nosymfollow": true,
}

// complete applies -o words, then the environment where neither a flag nor a
// word said anything, then the arguments.
func (o *options) complete(f *pflag.FlagSet, words, args []string) error {
	for _, list := range words {
		for _, word := range input.Options(list) {
			if err := o.apply(f, strings.TrimSpace(word)); err != nil {
				return err
			}
		}
	}
	var err error
	f.VisitAll(func(fl *pflag.Flag) {
		name := cli.EnvName(fl.Name)
		value, ok := os.LookupEnv(name)
		if !ok || fl.Changed || fl.Hidden || notOption(fl.Name) || err != nil || value == "" && fl.Value.Type() != "string" {
			return
		}
		if serr := fl.Value.Set(value); serr != nil {
			err = cli.Usagef("%s=%s: %w", name, value, serr)
		}
	})
	if err != nil {
		return err
	}
	o.source = os.Getenv(cli.EnvName("masters"))
	if len(args) == 2 {
		o.source = args[0]
	}
	o.mountpoint = args[len(args)-1]
	// mount.fuse3 writes PROGRAM#SOURCE in the old form of /etc/fstab.
	o.source = strings.TrimPrefix(o.source, "dfs#")
	if o.token, o.source, err = auth.CutToken(o.source); err != nil {
		return cli.Usagef("masters: %w", err)
	}
	if token, err := auth.ParseToken(os.Getenv(tokenEnv)); err == nil && o.token == nil {
		o.token = &token
	}
	if o.remount {
		return nil // it is about a mount that is there
	}
	if o.masters, err = parseMasters(o.source); err != nil {
		return err
	}
	if o.opTimeout <= 0 {
		return cli.Usagef("op-timeout=%v: must be more than 0, for example 60s", o.opTimeout)
	}
	if !strings.HasPrefix(o.path, "/") {
		return cli.Usagef("path=%s: must begin with /, the root of the file system", o.path)
	}
	o.readOnly = o.readOnly || o.at != ""
	if err := (&fuse.Config{ReadOnly: o.readOnly, Replay: o.notify}).CheckReplay(); err != nil {
		return cli.Usagef("%w", err)
	}
	if o.dirty < minDirty {
		return cli.Usagef("dirty=%s: want at least %s", o.dirty.String(), byteSize(minDirty))
	}
	if o.readAhead < 4<<10 || o.readAhead > 64<<20 {
		return cli.Usagef("read-ahead=%s: want 4K to 64M", o.readAhead.String())
	}
	return o.checkDiskCache()
}

// checkDiskCache refuses options with which the disk cache can never work.
func (o *options) checkDiskCache() error {
	switch {
	case o.diskCache == "" && o.diskBytes != 0:
		return cli.Usagef("disk-cache-size needs a folder: add disk-cache=FOLDER")
	case o.diskBytes != 0 && o.diskBytes < diskcache.SizeMin:
		return cli.Usagef("disk-cache-size=%s: want at least %s", o.diskBytes.String(), byteSize(diskcache.SizeMin))
	}
	return nil
}

// notOption names the flags that are neither options of -o nor variables.
func notOption(flag string) bool {
	return flag == "options" || cli.DescribesProgram(flag)
}

// minDirty is room for some records in flight; less would deadlock a writer.
const minDirty = 8 << 20

// apply carries out one word of -o.
func (o *options) apply(f *pflag.FlagSet, word string) error {
	name, value, hasValue := input.Pair(word)
	if !strings.HasPrefix(name, "X-") {
		name = strings.ToLower(name)
	}
	if !hasValue {
		word = name
	}
	switch {
	case word == "" || ignoredOptions[name] || strings.HasPrefix(name, "x-") || strings.HasPrefix(name, "X-"):
		return nil
	case labelOptions[name]:
		return o.label(word)
	case word == "rw":
		o.readOnly = false
		return nil
	case word == "remount":
		o.remount = true
		return nil
	case atimeOptions[word] != nil:
		atimeOptions[word](o)
		return nil
	case kernelOptions[word]:
		o.kernel = append(o.kernel, word)
		return nil
	}
	fl := f.Lookup(strings.ReplaceAll(name, "_", "-"))
	if fl == nil || fl.Hidden || notOption(fl.Name) {
		if o.sloppy || o.remount { // mount(8) says again what the table of mounts says
			return nil
		}
		return cli.Usagef("unknown mount option %q: 'dfs-mount --help' lists them", name)
	}
	if !hasValue {
		if fl.NoOptDefVal == "" {
			return cli.Usagef("mount option %s wants a value: %s=...", name, name)
		}
		value = fl.NoOptDefVal
	}
	if err := f.Set(fl.Name, value); err != nil {
		return cli.Usagef("mount option %s=%s: %w", name, value, err)
	}
	return nil
}

// label takes a security label for the kernel. mount(8) leaves labels out where SELinux is off,
// so that one /etc/fstab serves all machines.
func (o *options) label(word string) error {
	if _, err := os.Stat(seLinux); err != nil {
		return nil
	}
	if os.Geteuid() != 0 {
		return cli.Usagef("mount option %s: only root can set the labels of a mount: leave it out, or mount as root", word)
	}
	o.kernel = append(o.kernel, word)
	return nil
}

// parseMasters reads the addresses of the masters.
func parseMasters(s string) ([]string, error) {
	masters, err := input.Addresses(s, defaultPort)
	if err != nil {
		return nil, cli.Usagef("masters: %w", err)
	}
	if len(masters) == 0 {
		return nil, cli.Usagef("no masters: want their addresses, HOST:PORT,HOST:PORT, or set DFS_MASTERS")
	}
	return masters, nil
}

// defaultPort is where masters listen by default.
const defaultPort = 7400

// logLevel is a level on the command line.
type logLevel slog.Level

func (l *logLevel) String() string { return strings.ToLower(slog.Level(*l).String()) }

// Set reads one of the four words.
func (l *logLevel) Set(s string) error {
	level, err := cli.ParseLevel(s)
	*l = logLevel(level)
	return err
}

// Type is how help calls the value.
func (l *logLevel) Type() string { return "level" }

// byteSize is a number of bytes on the command line: 64M, 1G, 1048576.
type byteSize int64

func (b byteSize) String() string {
	n := int64(b)
	for _, unit := range []struct {
		shift int
		name  string
	}{{40, "T"}, {30, "G"}, {20, "M"}, {10, "K"}} {
		if n >= 1<<unit.shift && n%(1<<unit.shift) == 0 {
			return strconv.FormatInt(n>>unit.shift, 10) + unit.name
		}
	}
	return strconv.FormatInt(n, 10)
}

// Set reads a number of bytes.
func (b *byteSize) Set(s string) error {
	n, err := input.Size(s)
	*b = byteSize(n)
	return err
}

// Type is how help calls the value.
func (b *byteSize) Type() string { return "size" }
