package cluster

import (
	"context"
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"path"
	"testing"

	"google.golang.org/grpc"

	"dfs/auth"
	"dfs/csi/kube"
	"dfs/proto/adminpb"
)

func TestOnlyTheChosenMasterFounds(t *testing.T) {
	type secrets = map[string]map[string][]byte
	token := []byte(auth.Token{Cluster: 255}.String() + "@masters")
	chosen := secrets{"dfs-cluster": {founderKey: []byte("a")}, "dfs-master-token": {tokenKey: token}}
	founded := func(id string) secrets {
		return secrets{"dfs-cluster": {founderKey: []byte("a"), idKey: []byte(id)}, "dfs-master-token": {tokenKey: token}}
	}
	for name, c := range map[string]struct {
		node        string
		secrets     secrets // nil: Kubernetes does not answer
		folder      masterFolder
		anotherRuns bool
		want        string
	}{
		"chosen":                          {node: "a", secrets: chosen, want: "founds"},
		"chosen, and done":                {node: "a", secrets: chosen, folder: masterFolder{Cluster: 255, Founder: true, Founded: true}, want: "starts"},
		"chosen, and interrupted":         {node: "a", secrets: chosen, folder: masterFolder{Cluster: 255, Founder: true}, want: "founds"},
		"chosen, beside another":          {node: "a", secrets: chosen, anotherRuns: true, want: "waits"},
		"chosen, but a member":            {node: "a", secrets: chosen, folder: masterFolder{Cluster: 255}, want: "starts"},
		"not chosen":                      {node: "b", secrets: chosen, want: "waits"},
		"before the Job":                  {node: "a", secrets: secrets{}, want: "waits"},
		"the founder has lost its disk":   {node: "a", secrets: founded("00000000000000ff"), want: "joins"},
		"a token of an earlier cluster":   {node: "b", secrets: founded("0000000000000001"), want: "waits"},
		"empty, without Kubernetes":       {node: "a", want: "waits"},
		"the founder, without Kubernetes": {node: "a", folder: masterFolder{Cluster: 255, Founder: true}, want: "starts"},
	} {
		api := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			switch data := c.secrets[path.Base(r.URL.Path)]; {
			case c.secrets == nil:
				w.WriteHeader(http.StatusServiceUnavailable)
			case data == nil:
				w.WriteHeader(http.StatusNotFound)
			default:
				_ = json.NewEncoder(w).Encode(kube.Secret{Data: data})
			}
		}))
		m := master{daemon: daemon{node: c.node, release: release{name: "dfs", namespace: "n", api: &kube.Client{URL: api.URL, HTTP: api.Client()}}}}
		founds, token, err := m.entry(t.Context(), c.folder, func(context.Context) bool { return c.anotherRuns })
		api.Close()
		got := "starts"
		switch {
		case err != nil:
			got = "waits"
		case founds:
			got = "founds"
		case token != nil:
			got = "joins"
		}
		if got != c.want {
			t.Errorf("%s: the master %s (%v), want: %s", name, got, err, c.want)
		}
	}
}

// oneMember is a leader that lists one master, until that is removed.
type oneMember struct {
	adminpb.AdminClient
	member *adminpb.Master
}

func (o *oneMember) Status(context.Context, *adminpb.StatusRequest, ...grpc.CallOption) (*adminpb.StatusReply, error) {
	return &adminpb.StatusReply{Masters: []*adminpb.Master{o.member}}, nil
}

func (o *oneMember) RemoveMaster(context.Context, *adminpb.RemoveMasterRequest, ...grpc.CallOption) (*adminpb.RemoveMasterReply, error) {
	o.member = nil
	return &adminpb.RemoveMasterReply{}, nil
}

func TestEmptyMasterRemovesOnlyItsDeadPredecessor(t *testing.T) {
	const own = 2
	for member, goes := range map[*adminpb.Master]bool{
		{Name: "a", Id: 1}:              true,
		{Name: "a", Id: 1, Alive: true}: false,
		{Name: "a", Id: own}:            false, // it has just joined, and not answered yet
		{Name: "b", Id: 1}:              false,
	} {
		l := &oneMember{member: member}
		if err := removePredecessor(t.Context(), leader{AdminClient: l}, "a", own); (err == nil) != goes || (l.member == nil) != goes {
			t.Errorf("%v: left %v, with the error %v", member, l.member, err)
		}
	}
}
