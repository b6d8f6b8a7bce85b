// Package fakekube is an API server in memory, with as much of Kubernetes as the driver calls.
package fakekube

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"

	"dfs/csi/kube"
	"dfs/internal/wait"
)

const pageMax = 3 // objects, so that each test has lists of several pages

// Server keeps objects of any kind.
type Server struct {
	t    testing.TB
	http *httptest.Server

	mu        sync.Mutex
	objects   map[place]object // +checklocks:mu
	changes   []change         // +checklocks:mu — the version of each is its index and 1
	forgotten int              // +checklocks:mu — no watch begins before this version
	news      wait.News        // +checklocks:mu
}

type object = map[string]any

type place struct{ kind, namespace, name string }

type change struct {
	kind   string
	Type   string `json:"type"`
	Object object `json:"object"`
}

// Start starts a server, which ends with the test.
func Start(t testing.TB) *Server {
	s := &Server{t: t, objects: map[place]object{}}
	s.http = httptest.NewServer(http.HandlerFunc(s.serve))
	t.Cleanup(func() { s.http.CloseClientConnections(); s.http.Close() })
	return s
}

// Client returns a client with the token of a service account, NAMESPACE:NAME, in a pod on a node. The node may be empty.
func (s *Server) Client(account, node string) *kube.Client {
	file := filepath.Join(s.t.TempDir(), "token")
	if err := os.WriteFile(file, []byte(account+"@"+node+"\n"), 0o600); err != nil {
		s.t.Fatal(err)
	}
	return &kube.Client{URL: s.http.URL, HTTP: s.http.Client(), TokenFile: file}
}

// InMemory returns a client that needs no network, for tests in virtual time. It cannot watch. While cut reports true, it gets no answer.
func (s *Server) InMemory(cut func() bool) *kube.Client {
	return &kube.Client{URL: s.http.URL, HTTP: &http.Client{Transport: direct{s, cut}}}
}

type direct struct {
	s   *Server
	cut func() bool
}

func (d direct) RoundTrip(r *http.Request) (*http.Response, error) {
	if d.cut() {
		<-r.Context().Done()
		return nil, r.Context().Err()
	}
	w := httptest.NewRecorder()
	d.s.serve(w, r)
	return w.Result(), nil
}

// Forget ends all watches, and makes a change that none of them sees.
func (s *Server) Forget(kind, namespace, name string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.objects, place{kind, namespace, name})
	s.changes = append(s.changes, change{})
	s.forgotten = len(s.changes)
	s.news.Wake()
}

func parse(path string) (p place) {
	_, rest, _ := strings.Cut(path, "/v1/")
	parts := strings.Split(rest, "/")
	if parts[0] == "namespaces" && len(parts) > 2 {
		p.namespace, parts = parts[1], parts[2:]
	}
	if p.kind = parts[0]; len(parts) > 1 {
		p.name = parts[1]
	}
	return p
}

func (s *Server) serve(w http.ResponseWriter, r *http.Request) {
	var in object
	_ = json.NewDecoder(r.Body).Decode(&in) // a GET has none
	s.mu.Lock()
	defer s.mu.Unlock()
	p, out := parse(r.URL.Path), json.NewEncoder(w)
	if r.FormValue("watch") != "" {
		s.watchLocked(w, r, p.kind)
		return
	}
	code, reply := s.answerLocked(r, p, in)
	if w.WriteHeader(code); code != http.StatusOK {
		reply = kube.Refusal{Code: code, Message: r.URL.Path + ": " + http.StatusText(code)}
	}
	_ = out.Encode(reply) // the caller may be gone
}

func metadata(o object) object {
	m, _ := o["metadata"].(object) // each object of package kube has it
	return m
}

// +checklocks:s.mu
func (s *Server) answerLocked(r *http.Request, p place, in object) (code int, reply any) {
	if r.Method == http.MethodPost {
		name, _ := metadata(in)["name"].(string)
		p.name = cmp.Or(name, fmt.Sprint(metadata(in)["generateName"], len(s.changes)))
	}
	old := s.objects[p]
	switch {
	case r.Method == http.MethodGet && p.name == "":
		return http.StatusOK, s.listLocked(p.kind, r.FormValue("continue"))
	case r.Method == http.MethodPost && old == nil:
		s.complete(r, p, in)
		return http.StatusOK, s.putLocked(p, "ADDED", in)
	case r.Method == http.MethodPost:
		return http.StatusConflict, nil
	case old == nil:
		return http.StatusNotFound, nil
	case r.Method == http.MethodPut && metadata(in)["resourceVersion"] != metadata(old)["resourceVersion"]:
		return http.StatusConflict, nil
	case r.Method == http.MethodPut:
		return http.StatusOK, s.putLocked(p, "MODIFIED", in)
	case r.Method == http.MethodDelete:
		defer delete(s.objects, p)
		old = maps.Clone(old)
		old["metadata"] = maps.Clone(metadata(old))
		return http.StatusOK, s.putLocked(p, "DELETED", old)
	}
	return http.StatusOK, old
}

// complete sets the fields that the real server sets.
func (s *Server) complete(r *http.Request, p place, in object) {
	m := metadata(in)
	if m["name"], m["namespace"] = p.name, p.namespace; m["uid"] == nil {
		m["uid"] = "uid-" + p.name
	}
	if spec, has := in["spec"].(object); has && p.kind == "certificatesigningrequests" {
		account, node, _ := strings.Cut(strings.TrimPrefix(r.Header.Get("Authorization"), "Bearer "), "@")
		if spec["username"], spec["extra"] = "system:serviceaccount:"+account, nil; node != "" {
			spec["extra"] = object{"authentication.kubernetes.io/node-name": []string{node}}
		}
	}
}

// +checklocks:s.mu
func (s *Server) putLocked(p place, how string, o object) object {
	metadata(o)["resourceVersion"] = strconv.Itoa(len(s.changes) + 1)
	s.objects[p], s.changes = o, append(s.changes, change{p.kind, how, o})
	s.news.Wake()
	return o
}

// listLocked keeps the version of the first page in the token, as the real server does.
//
// +checklocks:s.mu
func (s *Server) listLocked(kind, token string) object {
	version, after, _ := strings.Cut(token, " ")
	version = cmp.Or(version, strconv.Itoa(len(s.changes)))
	found := map[string]object{}
	for p, o := range s.objects {
		if key := p.namespace + "/" + p.name; p.kind == kind && key > after {
			found[key] = o
		}
	}
	keys, next := slices.Sorted(maps.Keys(found)), ""
	if len(keys) > pageMax {
		keys, next = keys[:pageMax], version+" "+keys[pageMax-1]
	}
	var items []object
	for _, key := range keys {
		items = append(items, found[key])
	}
	return object{"metadata": object{"resourceVersion": version, "continue": next}, "items": items}
}

// +checklocks:s.mu
func (s *Server) watchLocked(w http.ResponseWriter, r *http.Request, kind string) {
	version, _ := strconv.Atoi(r.FormValue("resourceVersion")) // none: from the start
	for out := json.NewEncoder(w); ; {
		if version < s.forgotten {
			_ = out.Encode(change{Type: "ERROR", Object: object{"code": http.StatusGone}})
			return
		}
		for ; version < len(s.changes); version++ {
			if c := s.changes[version]; c.kind == kind {
				_ = out.Encode(c) // the caller may be gone
			}
		}
		if http.NewResponseController(w).Flush() != nil || s.news.Wait(r.Context(), &s.mu) != nil {
			return
		}
	}
}
