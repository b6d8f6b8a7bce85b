package rpc

import (
	"cmp"
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/sha256"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"path/filepath"
	"strings"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"

	"dfs"
	"dfs/auth"
	"dfs/proto/authpb"
)

// Enroll gets the keys of a program from the masters.
type Enroll struct {
	Masters  []string    // host:port
	Token    *auth.Token // nil: the program has none
	Role     auth.Role
	ID       dfs.NodeID // of a daemon
	Name     string     // for people: chunk-1, or root@web-1
	Host     string
	Restrict dfs.Restrictions // what a mount does without
	Dialer   Dialer           // nil: TCP
	Daemon   *Pool            // of a daemon: the pool that it has identified; else nil
	// ReadFile reads the file with an admin's certificate that a master on this machine names. nil: none is read.
	ReadFile func(name string) ([]byte, error)
	Have     *auth.Ring // certificates that the program has, perhaps of other clusters
	// MasterDirs are folders in which a master of this machine may keep its certificates. They count while it is down too.
	MasterDirs []string
	// NoAdmin makes a mount do without the rights of an admin, also where it can read the certificate of one.
	NoAdmin bool
	// Session is the id of the certificate that the session of such a mount belongs to; 0: it has none. Get keeps that id.
	Session uint64

	// Get sets Borrowed when it returns keys from the folder of a master on this machine. That master renews them.
	Borrowed bool

	nonce string // see newKey
}

// Files in the folder of a master, with certificates for root of its machine.
const (
	AdminFile = "admin.pem"
	MountFile = "mount.pem"
)

// Times of Enroll.
const (
	describeTimeout = 4 * time.Second // four round trips, with those of the connection
	nearbyTimeout   = time.Second     // of a daemon on this machine, perhaps of another cluster
	joinTimeout     = 5 * time.Second
	enrollPause     = 300 * time.Millisecond
)

// ErrNeedsToken says that a cluster lets in no program without a certificate.
var ErrNeedsToken = errors.New("this cluster wants a certificate: run 'dfs auth token' on a machine of a master, and put the token before the address, as in TOKEN@ADDRESS")

// ErrRefused matches the error of Get if the leader has refused the program or its token.
var ErrRefused = errors.New("the masters refuse this program")

// enrollRefusal is ErrRefused in the leader's words.
type enrollRefusal string

func (r enrollRefusal) Error() string        { return string(r) }
func (r enrollRefusal) Is(target error) bool { return target == ErrRefused }

// Results of one master.
var (
	errPlain       = errors.New("it has no certificate")
	errUnreachable = errors.New("it cannot be reached")
)

// Get returns the keys, or nil if the cluster has no certificates. It tries until ctx ends, or a master refuses the
// program.
func (e *Enroll) Get(ctx context.Context) (*auth.Keys, error) {
	var last error
	for {
		keys, final, err := e.round(ctx)
		if final {
			return keys, err
		}
		last = err
		select {
		case <-time.After(enrollPause):
		case <-ctx.Done():
			return nil, fmt.Errorf("no master gives a certificate: %w", errors.Join(last, context.Cause(ctx)))
		}
	}
}

// round asks the masters in turn, and follows them to the leader.
func (e *Enroll) round(ctx context.Context) (keys *auth.Keys, final bool, err error) {
	queue, asked, plain, silent, foreign := e.addresses(ctx), map[string]bool{}, 0, 0, 0
	var errs []error
	for len(queue) > 0 && ctx.Err() == nil {
		addr := queue[0]
		queue = queue[1:]
		if asked[addr] {
			continue
		}
		asked[addr] = true
		keys, err := e.at(ctx, addr)
		if err == nil {
			return keys, true, nil
		}
		if _, leader, ok := IsNotLeader(err); ok {
			queue = append([]string{leader}, queue...)
			continue
		}
		switch {
		case errors.Is(err, errPlain):
			plain++
		case errors.Is(err, errUnreachable):
			silent++
		case errors.Is(err, auth.ErrForeign):
			foreign++ // a false master must not keep the program away from the real ones
		case errors.Is(err, ErrNeedsToken):
			return nil, true, err
		case !Retryable(err) && status.Code(err) != codes.Unknown:
			return nil, true, enrollRefusal(status.Convert(err).Message())
		}
		errs = append(errs, fmt.Errorf("%s: %w", addr, err))
	}
	if plain > 0 && plain+silent == len(errs) && e.Token == nil {
		return nil, true, nil
	}
	return nil, foreign > 0 && foreign == len(errs), errors.Join(errs...)
}

// at asks one master.
func (e *Enroll) at(ctx context.Context, addr string) (*auth.Keys, error) {
	trust := auth.Unverified
	if e.Token != nil {
		trust = e.Token.Joining
	}
	about, err := e.describe(ctx, addr, trust, describeTimeout)
	if errors.Is(err, errPlain) && e.Token == nil {
		about, err = e.describePlain(ctx, addr)
	}
	if status.Code(err) == codes.Unavailable { // it knows no more than a master that is down
		return nil, fmt.Errorf("%w: %w", errUnreachable, err)
	}
	if err != nil {
		return nil, err
	}
	if !about.Offered {
		return nil, errPlain
	}
	have := e.Have.Of(dfs.ClusterID(about.Cluster))
	if have != nil && !e.Token.Renews(auth.NewRing(have)) && (have.Role == e.Role || have.Role == auth.Admin && e.Token == nil && !e.NoAdmin) {
		if have.AuthorityID() == about.Authority {
			return have, nil
		}
		keys, err := e.renew(ctx, addr, have)
		if err == nil || Retryable(err) {
			return keys, err
		}
	}
	if e.Token == nil {
		keys, admin, err := e.withoutToken(ctx, about, have)
		if keys != nil || err != nil {
			return keys, err
		}
		if admin != nil {
			trust = auth.NewRing(admin).Client
		}
	}
	key, err := e.newKey()
	if err != nil {
		return nil, err
	}
	public, _ := key.Public().(ed25519.PublicKey)
	req := &authpb.JoinRequest{
		PublicKey: public, Role: uint32(e.Role), Id: uint64(e.ID), Name: []byte(e.Name), Host: []byte(e.Host), Restrict: uint32(e.Restrict),
	}
	if t := e.Token; t != nil {
		req.Number, req.Secret = t.Number, t.Secret[:]
	}
	ctx, cancel := context.WithTimeout(ctx, joinTimeout)
	defer cancel()
	var reply *authpb.JoinReply
	err = e.call(ctx, addr, trust, func(c authpb.AuthClient) (err error) {
		reply, err = c.Join(ctx, req)
		return err
	})
	if err != nil {
		return nil, err
	}
	return auth.NewKeys(key, reply.Certificate, reply.Authority)
}

// joinSecret is known to this process alone.
var joinSecret = rand.Text()

// newKey returns the key to join with. Each try with a token has the same one, so the leader can tell a program whose reply
// was lost from a second program, and takes only one use of the token.
func (e *Enroll) newKey() (ed25519.PrivateKey, error) {
	if e.Token == nil {
		return auth.NewKey()
	}
	if e.ID == 0 && e.nonce == "" { // a process can have many clients
		e.nonce = rand.Text()
	}
	seed := sha256.Sum256(fmt.Appendf(nil, "%s %x %d %d %s", joinSecret, e.Token.Secret, e.Role, e.ID, e.nonce))
	return ed25519.NewKeyFromSeed(seed[:]), nil
}

// withoutToken returns the keys that a program without a token uses as they are. If there are none, the program joins:
// by the keys of an admin, or as a stranger if those are nil too.
func (e *Enroll) withoutToken(ctx context.Context, about *authpb.DescribeReply, have *auth.Keys) (keys, admin *auth.Keys, err error) {
	valid := have != nil && have.AuthorityID() == about.Authority
	admin, file := e.localAdmin(ctx, about)
	switch {
	case admin != nil && e.Role != auth.Admin && e.Role != auth.Mount:
		return nil, admin, nil
	case admin != nil:
		keys = admin
		if e.NoAdmin { // a master of an older version has no such file
			keys = cmp.Or(e.read(filepath.Join(filepath.Dir(file), MountFile), auth.Mount), admin)
		}
		if keys.AuthorityID() != about.Authority {
			return nil, nil, Unavailable("the master on this machine has no certificate of the new authority yet")
		}
		e.Borrowed = true
		return keys, nil, nil
	case e.NoAdmin && e.Session != 0 && !valid:
		return nil, nil, Unavailable("the masters do not renew the certificate of this mount, and no master on this machine has it")
	case valid && have.Role == auth.Admin:
		return nil, have, nil
	case e.Role == auth.Admin && !about.Required:
		return nil, nil, errPlain // it works without one
	case valid:
		return have, nil, nil // the masters say what it does not allow
	case about.Required:
		return nil, nil, ErrNeedsToken
	case about.Tokens:
		return nil, nil, errPlain // it works without one until it starts with a token
	}
	return nil, nil, nil
}

// renew gets a certificate of the newest authority for keys that have an older one.
func (e *Enroll) renew(ctx context.Context, addr string, have *auth.Keys) (*auth.Keys, error) {
	ctx, cancel := context.WithTimeout(ctx, joinTimeout)
	defer cancel()
	var reply *authpb.JoinReply
	err := e.call(ctx, addr, auth.NewRing(have).Client, func(c authpb.AuthClient) (err error) {
		reply, err = c.Renew(ctx, &authpb.RenewRequest{})
		return err
	})
	if err != nil {
		return nil, err
	}
	return have.Renewed(reply.Certificate, reply.Authority)
}

// describe asks a master about the certificates of its cluster.
func (e *Enroll) describe(
	ctx context.Context, addr string, trust func() *tls.Config, timeout time.Duration,
) (about *authpb.DescribeReply, err error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	err = e.call(ctx, addr, trust, func(c authpb.AuthClient) (err error) {
		about, err = c.Describe(ctx, &authpb.DescribeRequest{})
		return err
	})
	return about, err
}

// describePlain is describe for a master without TLS. A master that has not joined its cluster yet has none either, and does
// not know whether the cluster has certificates.
func (e *Enroll) describePlain(ctx context.Context, addr string) (*authpb.DescribeReply, error) {
	about, err := e.describe(ctx, addr, nil, describeTimeout)
	switch {
	case err == nil && about.Offered:
		return nil, Unavailable("the master has its certificate since a moment ago")
	case err == nil, status.Code(err) == codes.Unavailable, errors.Is(err, errUnreachable):
		return about, err
	}
	return nil, errPlain // an older version does not know the question
}

// ClusterAt returns the cluster that the master at an address claims to be of. It is 0 if none answers, or if that master
// has not joined its cluster yet. The caller needs no certificate. A nil dialer means TCP.
func ClusterAt(ctx context.Context, dialer Dialer, addr string) dfs.ClusterID {
	e := &Enroll{Dialer: dialer}
	about, err := e.describe(ctx, addr, auth.Unverified, describeTimeout)
	if errors.Is(err, errPlain) {
		about, _ = e.describe(ctx, addr, nil, describeTimeout) // an error leaves it nil
	}
	return dfs.ClusterID(about.GetCluster())
}

// localAdmin returns the keys of the admin and their file, if this machine has a master of the cluster.
func (e *Enroll) localAdmin(ctx context.Context, about *authpb.DescribeReply) (*auth.Keys, string) {
	if e.ReadFile == nil || e.Dialer != nil {
		return nil, ""
	}
	fits := func(file string) bool { // a machine may have several masters
		if file == "" || !e.NoAdmin || e.Session == 0 {
			return file != ""
		}
		k := e.read(filepath.Join(filepath.Dir(file), MountFile), auth.Mount)
		return k != nil && k.ID == e.Session
	}
	if fits(about.AdminFile) {
		return e.read(about.AdminFile, auth.Admin), about.AdminFile
	}
	for _, dir := range e.MasterDirs {
		file := filepath.Join(dir, AdminFile)
		if k := e.read(file, auth.Admin); k != nil && k.AuthorityID() == about.Authority && fits(file) {
			return k, file
		}
	}
	// All at once: some may hang.
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	addrs := localAddrs()
	replies := make(chan *authpb.DescribeReply, len(addrs))
	for _, addr := range addrs {
		go func() { // ends with ctx
			local, _ := e.describe(ctx, addr, auth.Unverified, nearbyTimeout) // nil when it fails
			replies <- local
		}()
	}
	for range addrs {
		if local := <-replies; local.GetCluster() == about.Cluster && fits(local.GetAdminFile()) {
			return e.read(local.AdminFile, auth.Admin), local.AdminFile
		}
	}
	return nil, ""
}

// read returns the keys in a file of a master on this machine, if this process may read them.
func (e *Enroll) read(file string, role auth.Role) *auth.Keys {
	b, err := e.ReadFile(file)
	if err != nil {
		return nil
	}
	keys, err := auth.DecodeKeys(b)
	if err != nil || keys.Role != role {
		return nil
	}
	return keys
}

// call connects for one call, with its own idea of which server to trust.
func (e *Enroll) call(ctx context.Context, addr string, trust func() *tls.Config, fn func(authpb.AuthClient) error) error {
	dial := e.Dialer.orTCP()
	var last atomic.Pointer[error] // gRPC returns only its text
	conn, err := Dial(addr, func() dfs.ClusterID { return 0 }, func(ctx context.Context, addr string) (net.Conn, error) {
		conn, err := dial(ctx, addr)
		if err != nil {
			err = fmt.Errorf("%w: %w", errUnreachable, err)
			last.Store(&err)
			return nil, err
		}
		if trust == nil {
			return conn, nil
		}
		conn, err = sealClient(ctx, conn, trust())
		last.Store(&err)
		return conn, err
	}, e.signers()...)
	if err != nil {
		return err
	}
	defer conn.Close()
	err = fn(authpb.NewAuthClient(conn))
	var failed error
	if e := last.Load(); e != nil {
		failed = *e
	}
	var noTLS tls.RecordHeaderError
	switch {
	case status.Code(err) == codes.DeadlineExceeded, errors.Is(failed, context.DeadlineExceeded) && err != nil:
		return fmt.Errorf("%w: %w", errUnreachable, err) // a master that hangs counts as one that is down
	case err == nil || status.Code(err) != codes.Unavailable:
		return err
	case errors.As(failed, &noTLS):
		return errPlain
	case errors.Is(failed, auth.ErrForeign), errors.Is(failed, errUnreachable):
		return failed
	}
	return err
}

func (e *Enroll) signers() []grpc.DialOption {
	if e.Daemon == nil {
		return nil
	}
	return []grpc.DialOption{grpc.WithChainUnaryInterceptor(e.Daemon.signUnary)}
}

// Nearby reports whether a call comes from the machine of its receiver.
func Nearby(ctx context.Context) bool {
	p, ok := peer.FromContext(ctx)
	if !ok {
		return false
	}
	from, ok := p.Addr.(*net.TCPAddr)
	if !ok {
		return strings.HasPrefix(hostOf(p.Addr), "@")
	}
	to, _ := p.LocalAddr.(*net.TCPAddr)
	return from.IP.IsLoopback() || to != nil && from.IP.Equal(to.IP)
}
