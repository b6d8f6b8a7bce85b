// Package enroll gets the certificate of a mount or an admin from the masters, and keeps it on this machine.
package enroll

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/user"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"dfs/auth"
	"dfs/internal/disk"
	"dfs/rpc"
)

// Variables of the environment.
const (
	FileVariable   = "DFS_CERTIFICATE"     // a file with a certificate, in place of the folders
	FolderVariable = "DFS_CERTIFICATE_DIR" // the folder with certificates, in place of the usual ones
)

// Program is a mount or an admin's command.
type Program struct {
	rpc.Enroll
	// Mountpoint of a mount. A machine may have several mounts with different rights, so each keeps a certificate of its
	// own. A mount without one takes another mount's, unless that is limited to a folder.
	Mountpoint string
	// Dirs are the folders with certificates. A new one goes into the first. nil: those of the user.
	Dirs []string
}

// Dirs returns the folders in which this user's certificates are.
func Dirs() []string {
	if dir := os.Getenv(FolderVariable); dir != "" {
		return []string{dir}
	}
	dirs := []string{"/etc/dfs"}
	if home, err := os.UserConfigDir(); err == nil {
		dirs = append(dirs, filepath.Join(home, "dfs"))
	}
	if os.Geteuid() != 0 {
		slices.Reverse(dirs)
	}
	return dirs
}

// Lines before a certificate in its file. A program always uses the certificate with masters at these addresses.
const (
	addressLine = "Masters: "
	mountLine   = "Mountpoint: " // quoted
)

// found is a certificate of this user.
type found struct {
	*auth.Keys
	own   bool // of this mount, or of the same role
	known bool // for the masters' addresses
}

// complete sets what depends on the user and the machine.
func (p *Program) complete() {
	if p.Dirs == nil {
		p.Dirs = Dirs()
	}
	if p.ReadFile == nil {
		p.ReadFile = os.ReadFile
	}
	if u, err := user.Current(); err == nil && p.Name == "" {
		p.Name = u.Username + "@" + p.Host
	}
}

// Signed returns keys that an authority has signed, for a program that runs. have are its keys for the cluster; nil: it has
// none. Another process of this user may have got them already.
func (p *Program) Signed(ctx context.Context, have *auth.Keys, authority string) (*auth.Keys, error) {
	p.complete()
	p.Token = nil // the program has used it
	if p.Dialer == nil {
		list, err := p.read()
		if err != nil {
			return nil, err
		}
		for _, f := range list {
			if f.own && f.AuthorityID() == authority && (have == nil || f.ID == have.ID) {
				return f.Keys, nil
			}
		}
	}
	if have != nil {
		p.Have = auth.NewRing(have)
	}
	keys, err := p.Get(ctx)
	if err == nil && keys != nil && !p.Borrowed && p.Dialer == nil {
		p.keep(keys)
	}
	return keys, err
}

// Ring returns the certificates for the masters. It is empty if the cluster has none.
func (p *Program) Ring(ctx context.Context) (*auth.Ring, error) {
	p.complete()
	list, err := p.read()
	if err != nil {
		return nil, err
	}
	var all, own []*auth.Keys
	known := false
	for _, f := range list {
		all = append(all, f.Keys)
		known = known || f.known
		if f.own {
			own = append(own, f.Keys)
		}
	}
	if t := p.Token; t != nil {
		if k := auth.NewRing(own...).Of(t.Cluster); k != nil && !t.Renews(auth.NewRing(k)) {
			return auth.NewRing(all...), nil // it was used already
		}
		all = own // those of other mounts have other rights
	} else if known {
		return auth.NewRing(all...), nil
	}
	p.Have = auth.NewRing(all...)
	keys, err := p.Get(ctx)
	if err != nil || keys == nil { // none, although the ring may have some of a lesser role
		return auth.NewRing(), err
	}
	if keys.Role == p.Role && p.Have.Of(keys.Cluster) != keys && !p.Borrowed {
		p.keep(keys)
	}
	ring := auth.NewRing(all...)
	ring.Add(keys)
	return ring, nil
}

// read reads the certificates of this user that the program may use, the best first.
func (p *Program) read() (list []found, err error) {
	var files []string
	named := os.Getenv(FileVariable)
	if named != "" {
		files = []string{named}
	} else {
		for _, dir := range p.Dirs {
			more, err := filepath.Glob(filepath.Join(dir, "*.pem"))
			if err != nil {
				return nil, err
			}
			files = append(files, more...)
		}
	}
	for _, name := range files {
		b, err := os.ReadFile(name)
		if errors.Is(err, fs.ErrPermission) || errors.Is(err, fs.ErrNotExist) {
			continue // of another user, or removed meanwhile
		}
		if err != nil {
			return nil, err
		}
		masters, mountpoint := lines(b)
		known := slices.ContainsFunc(masters, func(a string) bool { return slices.Contains(p.Masters, a) })
		k, err := auth.DecodeKeys(b)
		if err != nil && named == "" && !known {
			continue // of another cluster, perhaps of a later version
		}
		if err != nil {
			return nil, fmt.Errorf("%s: %w", name, err)
		}
		own := k.Role == p.Role && (named != "" || mountpoint == p.Mountpoint)
		if !own && k.Role == auth.Mount && k.Area != 0 {
			continue
		}
		list = append(list, found{k, own, named != "" || known && (k.Role == p.Role || k.Role == auth.Admin)})
	}
	slices.SortStableFunc(list, func(a, b found) int { return cmp.Compare(p.rank(a), p.rank(b)) })
	return list, nil
}

// rank orders certificates: its own, then the rest of the same role.
func (p *Program) rank(f found) int {
	switch {
	case f.own:
		return 0
	case f.Role == p.Role && !f.Limited():
		return 1
	case f.Role == p.Role:
		return 2
	}
	return 3
}

// lines reads the lines before a certificate.
func lines(file []byte) (masters []string, mountpoint string) {
	s := bufio.NewScanner(bytes.NewReader(file))
	for s.Scan() {
		if list, ok := strings.CutPrefix(s.Text(), addressLine); ok {
			masters = strings.Split(list, ",")
		}
		if quoted, ok := strings.CutPrefix(s.Text(), mountLine); ok {
			mountpoint, _ = strconv.Unquote(quoted) // a damaged one is no mount's
		}
	}
	return masters, mountpoint
}

// keep writes a certificate into the first folder that takes it. Without one the program joins again at its next start.
func (p *Program) keep(k *auth.Keys) {
	b, err := k.Encode()
	if err != nil {
		return
	}
	head, name := addressLine+strings.Join(p.Masters, ",")+"\n", fmt.Sprintf("%016x-%s", uint64(k.Cluster), k.Role)
	if p.Mountpoint != "" {
		sum := sha256.Sum256([]byte(p.Mountpoint))
		head, name = head+mountLine+strconv.Quote(p.Mountpoint)+"\n", fmt.Sprintf("%s-%x", name, sum[:4])
	}
	b = append([]byte(head), b...)
	for _, dir := range p.Dirs {
		if os.MkdirAll(dir, 0o755) == nil && disk.Replace(filepath.Join(dir, name+".pem"), b, nil) == nil {
			return
		}
	}
}

// RingSoon is Ring within nine tenths of the time. If no master has answered by then, the ring is empty: the first request
// of the program finds out what is wrong with each master.
func (p *Program) RingSoon(ctx context.Context) (*auth.Ring, error) {
	var cancel context.CancelFunc
	if deadline, bounded := ctx.Deadline(); bounded {
		ctx, cancel = context.WithDeadline(ctx, deadline.Add(-time.Until(deadline)/10))
		defer cancel()
	}
	ring, err := p.Ring(ctx)
	if err != nil && ctx.Err() != nil {
		return auth.NewRing(), nil
	}
	return ring, err
}
