package rpc

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"strings"
	"sync"
	"syscall"
	"testing"

	"dfs"
	"dfs/auth"
	"dfs/proto/chunkpb"
)

// localDaemon starts a daemon that listens on TCP and on its Unix socket.
func localDaemon(t *testing.T, ring *auth.Ring) (addr string) {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	s := NewServer(func() dfs.ClusterID { return 1 })
	chunkpb.RegisterChunkServer(s, &mirror{})
	s.Secure(ring, &porter{})
	s.ServeLocal(l.Addr().String())
	var wg sync.WaitGroup
	wg.Go(func() { _ = s.Serve(l) })
	t.Cleanup(func() { s.Stop(); wg.Wait() })
	return l.Addr().String()
}

func TestHandshakesAreTiedToTheirKindOfSocket(t *testing.T) {
	a, err := auth.NewAuthority(1)
	if err != nil {
		t.Fatal(err)
	}
	addr, client := localDaemon(t, keys(t, a, auth.Chunk)), keys(t, a, auth.Admin)
	for network, at := range map[string]string{"tcp": addr, "unix": localName(addr)} {
		for kind, shake := range map[string]func(context.Context, net.Conn, *tls.Config) (net.Conn, error){"tcp": sealClient, "unix": meetLocal} {
			conn, err := net.Dial(network, at)
			if err != nil {
				t.Fatal(err)
			}
			if _, err := shake(t.Context(), conn, client.Client()); (err == nil) != (kind == network) {
				t.Errorf("the handshake for %s over %s: %v", kind, network, err)
			}
			conn.Close()
		}
	}
}

// otherUserEnv has what the other process is to be: a daemon's keys, or the address of a daemon to stand before.
const otherUserEnv = "DFS_TEST_OTHER_USER"

// beOtherUser is the other process of TestDaemonOfAnotherUserIsTrusted. It ends with its input.
func beOtherUser(t *testing.T, text string) {
	if err := syscall.Setuid(4242); err != nil {
		t.Fatal(err)
	}
	addr := "before-" + text
	if ring, err := auth.DecodeRing([]byte(text)); err == nil {
		addr = localDaemon(t, ring)
	} else {
		l, err := listenLocal(addr)
		if err != nil {
			t.Fatal(err)
		}
		go func() { // these end with the process
			from, _ := l.Accept()
			to, _ := net.Dial("unix", localName(text))
			go func() { _, _ = io.Copy(to, from) }()
			_, _ = io.Copy(from, to)
		}()
	}
	files, err := ServeFiles("files-"+addr, func([]byte) (*os.File, error) { return os.Open(os.DevNull) })
	if err != nil {
		t.Fatal(err)
	}
	defer files.Close()
	fmt.Println(addr)
	_, _ = io.Copy(io.Discard, os.Stdin)
}

func startOtherUser(t *testing.T, what string) (addr string) {
	t.Helper()
	cmd := exec.Command(os.Args[0], "-test.run=^"+t.Name()+"$")
	cmd.Env = append(os.Environ(), otherUserEnv+"="+what)
	in, err := cmd.StdinPipe()
	out, outErr := cmd.StdoutPipe()
	if err = errors.Join(err, outErr, cmd.Start()); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { in.Close(); _ = cmd.Wait() })
	if _, err := fmt.Fscanln(out, &addr); err != nil {
		t.Fatal(err)
	}
	return addr
}

func TestDaemonOfAnotherUserIsTrusted(t *testing.T) {
	if text := os.Getenv(otherUserEnv); text != "" {
		beOtherUser(t, text)
		return
	}
	if os.Geteuid() != 0 {
		t.Skip("this machine lacks root, to run a daemon as another user")
	}
	a, err := auth.NewAuthority(1)
	if err != nil {
		t.Fatal(err)
	}
	pem, err := keys(t, a, auth.Chunk).Encode()
	if err != nil {
		t.Fatal(err)
	}
	daemon, client, p := startOtherUser(t, string(pem)), keys(t, a, auth.Admin), testPool(t, 1)
	if _, err := p.OpenFile(t.Context(), "files-"+daemon, []byte("key")); !errors.Is(err, errStranger) {
		t.Errorf("a file from a process that has proved nothing: %v", err)
	}
	for local, tries := false, 0; !local; tries++ { // a slow handshake ends on TCP
		conn, _, err := p.prove(t.Context(), target{addr: daemon}, client, p.dialer)
		if err != nil || tries == 20 {
			t.Fatalf("no connection over the Unix socket: %v", err)
		}
		local = isLocal(conn)
		conn.Close()
	}
	if f, err := p.OpenFile(t.Context(), "files-"+daemon, []byte("key")); err != nil {
		t.Errorf("a file from the daemon: %v", err)
	} else {
		f.Close()
	}

	between := startOtherUser(t, daemon)
	conn, err := net.Dial("unix", localName(between))
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	if _, err := meetLocal(t.Context(), conn, client.Client()); err == nil || !strings.Contains(err.Error(), "which is not the daemon") {
		t.Errorf("a handshake through another process: %v", err)
	}
	if _, err := p.OpenFile(t.Context(), "files-"+between, []byte("key")); !errors.Is(err, errStranger) {
		t.Errorf("a file from another process of the daemon's user: %v", err)
	}
}
