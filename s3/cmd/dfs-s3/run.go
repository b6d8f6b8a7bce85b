package main

import (
	"cmp"
	"context"
	"crypto/tls"
	"encoding/pem"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"runtime/debug"
	"strings"
	"time"

	"dfs/auth"
	"dfs/client"
	"dfs/internal/cli"
	"dfs/internal/clock"
	"dfs/internal/daemon/adminhttp"
	"dfs/internal/daemon/enroll"
	"dfs/internal/daemon/webui"
	"dfs/internal/disk"
	"dfs/proto/metapb"
	"dfs/rpc"
	"dfs/s3/gateway"
	"dfs/s3/issuer"
)

// Bounds of memory.
const (
	cacheBytes    = 32 << 20 // of small objects
	metadataBytes = 4 << 20
	memoryLimit   = 400 << 20 // near this the garbage collector works harder
	garbageShare  = 400       // percent: an idle heap is so small that each few requests would start a collection
)

// certificateValid is long, because each client has a copy of the certificate.
const certificateValid = 20 * 365 * 24 * time.Hour

// run serves until ctx ends.
func (o *options) run(ctx context.Context) (err error) {
	o.client.Clock = clock.Cheap()
	logger := o.client.Logger
	defer context.AfterFunc(ctx, func() { cli.MustEnd(logger, os.Exit) })()
	if os.Getenv("GOMEMLIMIT")+os.Getenv("GOGC") == "" {
		debug.SetMemoryLimit(memoryLimit)
		debug.SetGCPercent(garbageShare)
	}
	if o.dir != "" {
		if err := cmp.Or(os.MkdirAll(o.dir, 0o755), os.Setenv(enroll.FolderVariable, o.dir)); err != nil {
			return err
		}
	}
	if err := o.open(); err != nil {
		return err
	}
	c, err := client.Dial(ctx, o.client)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, c.Close()) }()
	if _, _, err := c.Gateway().Registered(ctx, &metapb.RegisteredRequest{}); err != nil {
		return fmt.Errorf("a gateway needs masters of this version, and a token of 'dfs auth token --role s3': %w", err)
	}
	registry := adminhttp.NewRegistry()
	o.gateway.Client, o.gateway.Registry, o.gateway.Kubernetes = c, registry, issuer.InCluster()
	o.gateway.Host, o.gateway.URL = o.client.Host, o.client.Mountpoint
	g := gateway.Start(ctx, o.gateway)
	defer func() { err = errors.Join(err, g.Close()) }()
	if o.adminListen != "" {
		s, err := adminhttp.Serve(adminhttp.Config{Addr: o.adminListen, Registry: registry, Health: guard{c}.health, Ring: c.Keys(), Guard: guard{c}, Open: o.adminOpen})
		if err != nil {
			return err
		}
		defer s.Close()
	}
	logger.Info("serving S3", "url", o.client.Mountpoint)
	if l := o.gateway.BrowserListener; l != nil {
		logger.Info("serving the page for buckets", "address", l.Addr().String(), "https", o.secure())
	}
	cli.NotifyReady(logger)
	for !c.Gateway().RolledBack() {
		select {
		case <-ctx.Done():
			return nil
		case <-g.Done():
			return errors.New("the gateway cannot accept connections")
		case <-time.After(time.Second):
		}
	}
	return errors.New("the masters have gone back to old folders, so the gateway's caches are wrong: start it again")
}

// open listens, and finds the URL of the gateway.
func (o *options) open() (err error) {
	if o.gateway.Listener, err = net.Listen("tcp", o.listen); err != nil {
		return fmt.Errorf("--listen: %w", err)
	}
	if o.browserListen != "" {
		if o.gateway.BrowserListener, err = net.Listen("tcp", o.browserListen); err != nil {
			return fmt.Errorf("--browser-listen: %w", err)
		}
	}
	host, port, _ := net.SplitHostPort(o.gateway.Listener.Addr().String())
	if net.ParseIP(host).IsUnspecified() {
		host = o.client.Host
	}
	if h, p, err := net.SplitHostPort(o.advertise); err == nil {
		host, port = h, p
	} else if o.advertise != "" {
		host = strings.Trim(o.advertise, "[]")
	}
	if o.client.Mountpoint = "http://" + net.JoinHostPort(host, port); !o.secure() {
		return nil
	}
	o.client.Mountpoint = "https://" + net.JoinHostPort(host, port)
	hosts := []string{host}
	if d := o.gateway.Domain; d != "" {
		hosts = append(hosts, d, "*."+d)
	}
	certificate := webui.Certificates(webui.Config{
		Master: "s3", Hosts: hosts, Valid: certificateValid, Logger: o.client.Logger, Now: time.Now, FS: disk.OS(), OwnFile: filepath.Join(o.dir, "s3.key"), GivenFile: o.certificate,
	})
	o.gateway.TLS = &tls.Config{GetCertificate: certificate, MinVersion: tls.VersionTLS12}
	first, err := certificate(nil)
	if err != nil || o.certificate != "" {
		return err
	}
	return os.WriteFile(filepath.Join(o.dir, "s3.crt"), pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: first.Certificate[0]}), 0o644)
}

// guard has the rules of the cluster for the admin's address.
type guard struct{ client *client.FS }

func (g guard) Open() bool { return rpc.Open(g.client.ClusterMap(), g.client.Keys()) }

func (g guard) Revoked(caller auth.Identity) bool { return g.client.ClusterMap().Revoked(caller.ID) }

func (g guard) health() error {
	if g.client.Silent() {
		return errors.New("no leader answers")
	}
	return nil
}
