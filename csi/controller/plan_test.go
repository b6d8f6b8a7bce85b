package controller

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"dfs/csi/kube"
)

// world is a Kubernetes with one volume, and the admissions that the plans have made.
type world struct {
	t       *testing.T
	now     time.Time
	pods    map[string]*kube.Pod
	claims  map[string]*kube.Claim
	volumes map[string]*kube.Volume
	have    map[string]*held
}

func newWorld(t *testing.T, modes ...string) *world {
	c, v := &kube.Claim{Meta: kube.Meta{Namespace: "shop", Name: "data", UID: "c1"}}, &kube.Volume{}
	c.Spec.Volume, v.Spec.AccessModes, v.Spec.Claim, v.Spec.CSI.Handle = "pv", modes, c.As("PersistentVolumeClaim"), "id"
	return &world{
		t: t, now: time.Unix(1e9, 0), pods: map[string]*kube.Pod{}, have: map[string]*held{},
		claims: map[string]*kube.Claim{c.Key(): c}, volumes: map[string]*kube.Volume{"pv": v},
	}
}

func (w *world) pod(name, node string) *kube.Pod {
	w.now = w.now.Add(time.Second)
	p := &kube.Pod{Meta: kube.Meta{Namespace: "shop", Name: name, UID: name, Created: w.now}}
	p.Spec.Node, p.Spec.Volumes = node, make([]kube.PodVolume, 1)
	p.Spec.Volumes[0].Claim.Name = "data"
	w.pods[name] = p
	return p
}

// does compares the next plan with its text, and carries it out.
func (w *world) does(want string) {
	w.t.Helper()
	p := planFor("id", demands(w.pods, w.claims, w.volumes, w.now)["id"], w.have, w.now)
	var got []string
	for _, node := range p.withdraw {
		got = append(got, "withdraw "+node)
		delete(w.have, node)
	}
	for _, a := range p.admit {
		text := fmt.Sprint("admit ", a.Node, " ", a.Pods)
		if a.ReadOnly {
			text += " to read"
		}
		if a.Exclusive {
			text += " alone"
		}
		got, w.have[a.Node] = append(got, text), &held{AdmitRequest: a}
	}
	for _, u := range p.waiting {
		got = append(got, u.pods[0].Name+" waits")
	}
	if text := strings.Join(got, ", "); text != want {
		w.t.Errorf("the plan is %q, want %q", text, want)
	}
}

func TestClaimForOneNodeMovesOnlyWhenItsPodsAreGone(t *testing.T) {
	w := newWorld(t, "ReadWriteOnce")
	w.pod("old", "z")
	w.pod("new", "a")
	w.does("admit z [old] alone, new waits")
	w.pod("second", "z")
	w.does("admit z [old second] alone, new waits")
	delete(w.pods, "old")
	w.does("admit z [second] alone, new waits")
	delete(w.pods, "second")
	w.does("withdraw z, admit a [new] alone")
	w.does("")
}

func TestDeadNodeLosesItsClaimAfterTheGracePeriod(t *testing.T) {
	w := newWorld(t, "ReadWriteOncePod")
	old := w.pod("old", "a")
	w.does("admit a [old] alone")
	old.Deleted = w.now
	w.now = w.now.Add(time.Hour)
	w.does("") // nobody else needs it
	old.Deleted = w.now
	w.pod("new", "b")
	w.does("new waits")
	w.now = w.now.Add(overdueAfter)
	w.does("withdraw a, admit b [new] alone")
	w.does("")
}

func TestAdmissionOutlastsItsLastPodForAWhile(t *testing.T) {
	w := newWorld(t, "ReadWriteOnce", "ReadWriteMany")
	w.pod("one", "a")
	w.pod("two", "b")
	w.does("admit a [one], admit b [two]")
	delete(w.pods, "one")
	w.does("")
	w.now = w.now.Add(linger)
	w.does("withdraw a")
	clear(w.pods)
	clear(w.claims)
	w.does("withdraw b")
}

func TestReadOnlyClaimAdmitsOnlyToRead(t *testing.T) {
	w := newWorld(t, "ReadOnlyMany")
	w.pod("one", "a")
	w.pod("two", "b")
	w.does("admit a [one] to read, admit b [two] to read")
}

func TestPodGetsOnlyTheVolumeThatIsBoundToItsClaim(t *testing.T) {
	w := newWorld(t, "ReadWriteMany")
	stranger := w.pod("stranger", "a")
	stranger.Namespace = "other"
	w.does("")
	mine := &kube.Claim{Meta: kube.Meta{Namespace: "other", Name: "data", UID: "c2"}}
	mine.Spec.Volume = "pv"
	w.claims[mine.Key()] = mine
	w.does("")

	w.pod("late", "b")
	w.claims["shop/data"].UID = "c3" // a new claim with the name of the one that the volume was kept for
	w.does("")
}

func TestEphemeralClaimMustBelongToItsPod(t *testing.T) {
	w := newWorld(t, "ReadWriteOnce")
	c := w.claims["shop/data"]
	w.claims["shop/job-tmp"] = c
	p := w.pod("job", "a")
	p.Spec.Volumes = []kube.PodVolume{{Name: "tmp", Ephemeral: &struct{}{}}}
	w.does("")
	c.Owners = []kube.Reference{p.As("Pod")}
	w.does("admit a [job] alone")
}

func TestClaimIsWrittenOnOneNodeOrReadOnMany(t *testing.T) {
	w := newWorld(t, "ReadWriteOnce", "ReadOnlyMany")
	w.pod("fill", "z")
	w.does("admit z [fill] alone")
	w.pod("one", "a").Spec.Volumes[0].Claim.ReadOnly = true
	w.does("one waits")
	delete(w.pods, "fill")
	w.pod("two", "z").Spec.Volumes[0].Claim.ReadOnly = true
	w.does("admit z [two] to read, admit a [one] to read")
	w.pod("refill", "c")
	w.does("refill waits")
	delete(w.pods, "one")
	delete(w.pods, "two")
	w.does("withdraw a, withdraw z, admit c [refill] alone")
}

func TestWriterWithTheSameHandleGivesAReaderNoRights(t *testing.T) {
	w, other := newWorld(t, "ReadOnlyMany"), newWorld(t, "ReadWriteMany")
	w.claims["shop/other"], w.volumes["other"] = other.claims["shop/data"], other.volumes["pv"]
	w.claims["shop/other"].Spec.Volume = "other"
	w.pod("reader", "a")
	w.does("admit a [reader] to read")
	w.pod("writer", "a").Spec.Volumes[0].Claim.Name = "other"
	w.does("admit a [reader writer] to read")
}
