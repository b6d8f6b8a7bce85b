package auth

import (
	"crypto/ed25519"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"strings"
	"testing"

	"dfs"
)

// issue makes keys that an authority has signed.
func issue(t testing.TB, a *Authority, i Identity) *Keys {
	t.Helper()
	k, err := a.Issue(i)
	if err != nil {
		t.Fatal(err)
	}
	return k
}

func authority(t testing.TB, c dfs.ClusterID) *Authority {
	t.Helper()
	a, err := NewAuthority(c)
	if err != nil {
		t.Fatal(err)
	}
	return a
}

func TestKeysAndAuthorityAreReadBack(t *testing.T) {
	a := authority(t, 5)
	b, err := a.Encode()
	if err != nil {
		t.Fatal(err)
	}
	again, err := DecodeAuthority(b)
	if err != nil {
		t.Fatal(err)
	}
	want := Identity{ID: 1 << 63, Role: Mount, Cluster: 5, Restrict: dfs.ReadOnly}
	k := issue(t, again, want)
	if b, err = k.Encode(); err != nil {
		t.Fatal(err)
	}
	got, err := DecodeKeys(b)
	if err != nil || got.Identity != want {
		t.Errorf("got %+v, %v; want %+v", got, err, want)
	}
	if _, err := DecodeKeys([]byte(strings.Replace(string(b), "CERTIFICATE", "CERTIFICATES", 2))); err == nil {
		t.Error("a block of an unknown type is accepted")
	}
	if _, err := DecodeAuthority(b); err == nil {
		t.Error("the keys of a mount are an authority")
	}
	other := issue(t, authority(t, 5), want)
	if _, err := newKeys(got.own.PrivateKey.(ed25519.PrivateKey), got.own.Leaf, other.authority); err == nil {
		t.Error("a certificate of another authority is accepted")
	}
	if _, err := newKeys(other.own.PrivateKey.(ed25519.PrivateKey), got.own.Leaf, got.authority); err == nil {
		t.Error("another key is accepted")
	}
}

// shake connects both ends, and returns the identity that each end sees of its peer.
func shake(t *testing.T, server, client *tls.Config) (caller, daemon Identity, err error) {
	t.Helper()
	a, b := net.Pipe()
	defer a.Close()
	defer b.Close()
	done := make(chan error, 1)
	s, c := tls.Server(a, server), tls.Client(b, client)
	go func() {
		err := s.Handshake()
		if err == nil {
			_, err = s.Write([]byte{1}) // the client learns by it whether its certificate is accepted
		}
		a.Close()
		done <- err
	}()
	_, err = io.ReadFull(c, make([]byte, 1))
	return Peer(s.ConnectionState()), Peer(c.ConnectionState()), errors.Join(err, <-done)
}

func TestBothEndsProveWhoTheyAre(t *testing.T) {
	a, foreignA := authority(t, 5), authority(t, 5)
	master, mount := Identity{ID: 1, Role: Master, Cluster: 5}, Identity{ID: 2, Role: Mount, Cluster: 5, Restrict: dfs.SquashRoot}
	server := NewRing(issue(t, a, master))
	token, foreignToken := a.NewToken(5, 1), foreignA.NewToken(5, 1)
	for _, c := range []struct {
		name           string
		server, client *tls.Config
		caller         Identity
		ok             bool
	}{
		{"a mount", server.Server(), NewRing(issue(t, a, mount)).Client(), mount, true},
		{"a mount of several clusters", server.Server(), NewRing(issue(t, authority(t, 6), Identity{Role: Admin, Cluster: 6}), issue(t, a, mount)).Client(), mount, true},
		{"a mount of another cluster", server.Server(), NewRing(issue(t, foreignA, mount)).Client(), Identity{}, false},
		{"a false master", NewRing(issue(t, foreignA, master)).Server(), NewRing(issue(t, a, mount)).Client(), Identity{}, false},
		{"a mount that plays a server", NewRing(issue(t, a, mount)).Server(), NewRing(issue(t, a, mount)).Client(), Identity{}, false},
		{"a server without keys", NewRing().Server(), NewRing(issue(t, a, mount)).Client(), Identity{}, false},
		{"a token", server.Server(), token.Joining(), Identity{}, true},
		{"a token of another cluster", server.Server(), foreignToken.Joining(), Identity{}, false},
		{"a token at a chunk server", NewRing(issue(t, a, Identity{ID: 3, Role: Chunk, Cluster: 5})).Server(), token.Joining(), Identity{}, false},
	} {
		t.Run(c.name, func(t *testing.T) {
			caller, daemon, err := shake(t, c.server, c.client)
			if (err == nil) != c.ok {
				t.Fatalf("%v", err)
			}
			if c.ok && (caller != c.caller || daemon != master) {
				t.Errorf("the server sees %v, the client %v", caller, daemon)
			}
		})
	}
}

func TestTokenInAllForms(t *testing.T) {
	want := authority(t, 1<<60).NewToken(1<<60, 7)
	text := want.String()
	if len(text) != len(tokenPrefix)+76 {
		t.Errorf("%s has %d letters", text, len(text))
	}
	for _, form := range []string{text, strings.ToUpper(text), " " + text + "\n", text[:40] + "\n  " + text[40:]} {
		if got, err := ParseToken(form); err != nil || got != want {
			t.Errorf("%q: %v", form, err)
		}
	}
	typo := []byte(text)
	typo[30] = 'a' + (typo[30]-'a'+1)%20
	for form, says := range map[string]string{
		"": "not complete", "dfs1-": "not complete", text[:70]: "not complete", text + "a": "not complete",
		string(typo): "typing error", "10.0.0.1": "not complete",
	} {
		if _, err := ParseToken(form); err == nil || !strings.Contains(err.Error(), says) {
			t.Errorf("%q: %v, want %q", form, err, says)
		}
	}
	got, addresses, err := CutToken(text + "@10.0.0.1,[::1]:7400")
	if err != nil || got == nil || *got != want || addresses != "10.0.0.1,[::1]:7400" {
		t.Errorf("got %v, %q, %v", got, addresses, err)
	}
	if got, addresses, err := CutToken("10.0.0.1,user@host"); got != nil || addresses != "10.0.0.1,user@host" || err != nil {
		t.Errorf("got %v, %q, %v", got, addresses, err)
	}
	a := authority(t, 5)
	token, ring := a.NewToken(5, 1), NewRing(issue(t, a, Identity{Role: Mount, Cluster: 5}))
	for _, c := range []struct {
		token *Token
		ring  *Ring
		want  bool
	}{{nil, nil, true}, {nil, ring, false}, {&token, ring, false}, {&want, ring, true}, {&token, NewRing(), true}} {
		if got := c.token.Renews(c.ring); got != c.want {
			t.Errorf("%v renews %v: %v", c.token, c.ring.All(), got)
		}
	}
	for _, form := range []string{`"%s@a"`, `'%s'@a`, "\ufeff%s@a\r\n"} {
		if got, addresses, err := CutToken(fmt.Sprintf(form, strings.ToUpper(text))); err != nil || got == nil || *got != want || addresses != "a" {
			t.Errorf("%q: got %v, %q, %v", form, got, addresses, err)
		}
	}
	if got, addresses, err := CutToken("dfs1-ib,dfs2-ib"); got != nil || addresses != "dfs1-ib,dfs2-ib" || err != nil {
		t.Errorf("a host whose name begins like a token: %v, %q, %v", got, addresses, err)
	}
	if _, _, err := CutToken("a," + text + "@b"); err == nil || strings.Contains(err.Error(), text[10:]) {
		t.Errorf("a token behind an address: %v", err)
	}
	if _, _, err := CutToken(text); err == nil {
		t.Error("a token without addresses is accepted")
	}
}

func FuzzToken(f *testing.F) {
	f.Add(authority(f, 9).NewToken(9, 1).String())
	f.Add("dfs1-aaaa@")
	f.Fuzz(func(t *testing.T, text string) {
		token, err := ParseToken(text)
		if err != nil {
			return
		}
		if again, err := ParseToken(token.String()); err != nil || again != token {
			t.Errorf("%q: %v", text, err)
		}
	})
}

func FuzzKeys(f *testing.F) {
	a := authority(f, 9)
	b, err := issue(f, a, Identity{Role: Admin, Cluster: 9}).Encode()
	if err != nil {
		f.Fatal(err)
	}
	f.Add(b)
	f.Fuzz(func(t *testing.T, b []byte) {
		_, _ = DecodeKeys(b)
		_, _ = DecodeAuthority(b)
	})
}

// TestTwoAuthoritiesCountForAWhile connects programs with certificates of the old authority, of the new one, or of both.
func TestTwoAuthoritiesCountForAWhile(t *testing.T) {
	a, b := authority(t, 5), authority(t, 5)
	master, mount := Identity{ID: 1, Role: Master, Cluster: 5}, Identity{ID: 2, Role: Mount, Cluster: 5}
	ring := func(i Identity, signers ...*Authority) *Ring {
		r := NewRing()
		for _, s := range signers {
			r.Add(issue(t, s, i))
		}
		return r
	}
	token := b.NewToken(5, 1)
	for _, c := range []struct {
		name   string
		server *Ring
		client *tls.Config
		ok     bool
	}{
		{"an old mount", ring(master, a, b), ring(mount, a).Client(), true},
		{"a new mount", ring(master, a, b), ring(mount, b).Client(), true},
		{"a mount with both", ring(master, a, b), ring(mount, a, b).Client(), true},
		{"a token", ring(master, a, b), token.Joining(), true},
		{"an old server", ring(master, a), ring(mount, a, b).Client(), true},
		{"a new server", ring(master, b), ring(mount, a, b).Client(), true},
		{"an old mount at a new server", ring(master, b), ring(mount, a).Client(), false},
		{"a new mount at an old server", ring(master, a), ring(mount, b).Client(), false},
		{"the right server", ring(master, a, b), ring(mount, a).ClientOf(Master, 1), true},
		{"another server", ring(master, a, b), ring(mount, a).ClientOf(Stranger, 3), false},
		{"a server with another role", ring(master, a, b), ring(mount, a).ClientOf(Chunk, 1), false},
	} {
		if _, _, err := shake(t, c.server.Server(), c.client); (err == nil) != c.ok {
			t.Errorf("%s: %v", c.name, err)
		}
	}
	both := ring(mount, a, b)
	if both.Of(5).AuthorityID() != b.ID() {
		t.Error("the newest keys are not the first ones")
	}
	text, err := both.Encode()
	if err != nil {
		t.Fatal(err)
	}
	if again, err := DecodeRing(text); err != nil || len(again.All()) != 2 || again.Of(5).AuthorityID() != b.ID() {
		t.Errorf("read back: %v, %v", again, err)
	}
	if both.Retain(5, dfs.Security{Authorities: []string{b.ID(), a.ID()}}) || !both.Retain(5, dfs.Security{Authorities: []string{b.ID()}}) || both.Trusts(a.ID()) {
		t.Error("the ring does not follow the authorities that count")
	}
}

func TestOnlyTheReceiverOpensAnEnvelope(t *testing.T) {
	a := authority(t, 5)
	to, err := NewEnvelope()
	if err != nil {
		t.Fatal(err)
	}
	sealed, err := a.Seal(to.Address())
	if err != nil {
		t.Fatal(err)
	}
	if got, err := to.Open(sealed); err != nil || got.ID() != a.ID() {
		t.Errorf("got %v, %v", got, err)
	}
	other, err := NewEnvelope()
	if err != nil {
		t.Fatal(err)
	}
	if _, err := other.Open(sealed); err == nil {
		t.Error("another master opens it")
	}
	if _, err := a.Seal([]byte("no address")); err == nil {
		t.Error("an envelope without an address")
	}
	k := issue(t, a, Identity{ID: 1, Role: Master, Cluster: 5})
	if signature := k.SignAddress(to.Address()); !SignedAddress(k.Public(), to.Address(), signature) || SignedAddress(k.Public(), other.Address(), signature) {
		t.Error("the signature is not for this envelope")
	}
}
