package cluster

import (
	"cmp"
	"context"
	"encoding/json"
	"maps"
	"slices"
	"time"

	"dfs/csi/kube"
)

const (
	zoneLabel      = "topology.kubernetes.io/zone"
	componentLabel = "app.kubernetes.io/component"
	instanceLabel  = "app.kubernetes.io/instance"
)

// Labels and annotations of nodes, after the name of the driver and a slash.
const (
	masterLabel  = "master"
	storageLabel = "storage"
	classLabel   = "class" // of its disks; it counts when its chunk server joins

	guardedNote    = "guarded"     // it has got a guard, so a drain has evicted the guard if there is none
	evacuatingNote = "evacuating"  // the operator drains its chunk server, and not an admin
	stopNote       = "stop-master" // by an admin: the pod runs without its master
	hurryNote      = "skip-turn"   // by an admin: its daemons end without a turn
)

// Values of storageLabel. The DaemonSet of the chunk servers avoids only the last, so no label of an admin ends a pod.
const (
	stores  = "true"
	retires = "false"
	unused  = "none"
)

// Annotations of workloads.
const (
	programsNote = "dfs.io/programs"  // by the chart: a checksum of image and flags
	votersNote   = "dfs.io/voters"    // by the operator: the chart's admission policy refuses fewer replicas
	shrinkNote   = "dfs.io/shrink-to" // by an admin: the operator removes masters down to this number
)

func (r *release) key(name string) string { return r.driver + "/" + name }

// kind is one of the workloads of a release.
type kind struct{ collection, component string }

var (
	masterKind   = kind{"statefulsets", "master"}
	chunkKind    = kind{"daemonsets", "chunk"}
	operatorKind = kind{"deployments", "operator"}
)

// workload is a StatefulSet, a DaemonSet or a Deployment. Each leaves the fields of the others at 0.
type workload struct {
	Metadata struct {
		kube.Meta
		Generation int64
	}
	Spec struct {
		Replicas int
		Template struct {
			Spec struct {
				NodeSelector map[string]string
				demand
			}
		}
	}
	Status struct {
		ObservedGeneration                                                 int64
		Replicas, UpdatedReplicas, AvailableReplicas                       int
		CurrentRevision, UpdateRevision                                    string
		DesiredNumberScheduled, UpdatedNumberScheduled, NumberMisscheduled int
	}
}

// rolls reports whether Kubernetes is replacing or removing pods, because the workload has changed.
func (w *workload) rolls() bool {
	s := w.Status
	outdated := s.UpdatedReplicas < s.Replicas
	if s.UpdateRevision != "" { // a StatefulSet counts no terminating pod as updated
		outdated = s.CurrentRevision != s.UpdateRevision
	}
	return outdated || s.ObservedGeneration < w.Metadata.Generation || s.Replicas > w.Spec.Replicas ||
		s.UpdatedNumberScheduled < s.DesiredNumberScheduled || s.NumberMisscheduled > 0
}

func (r *release) pathOf(k kind) string {
	return "/apis/apps/v1/namespaces/" + r.namespace + "/" + k.collection + "/" + r.name + "-" + k.component
}

func (r *release) workload(ctx context.Context, k kind) (*workload, error) {
	ctx, cancel := context.WithTimeout(ctx, kubernetesTimeout)
	defer cancel()
	w := &workload{}
	return w, r.api.Get(ctx, r.pathOf(k), w)
}

// mark sets one of the "labels" or "annotations" of an object. An empty value removes it.
func (r *release) mark(ctx context.Context, path, field, key, value string) error {
	values := map[string]any{key: nil}
	if value != "" {
		values[key] = value
	}
	return r.api.Patch(ctx, path, map[string]any{"metadata": map[string]any{field: values}}, nil)
}

// pod is that of a master, a chunk server or a guard. Its methods take nil for none.
type pod struct {
	kube.Meta `json:"metadata"`
	Spec      struct{ NodeName string }
	Status    struct {
		Phase                                    string
		Conditions                               []kube.Condition
		InitContainerStatuses, ContainerStatuses []containerStatus
	}
}

type containerStatus struct{ State, LastState containerState }

type containerState struct {
	Running    *struct{}
	Terminated struct {
		ExitCode int
		Message  string
	}
}

func (p *pod) stays() bool { return p != nil && p.Deleted.IsZero() }

func (p *pod) ready() bool { return p != nil && readiness(p.Status.Conditions).Status == "True" }

func readiness(all []kube.Condition) kube.Condition {
	if i := slices.IndexFunc(all, func(c kube.Condition) bool { return c.Type == "Ready" }); i >= 0 {
		return all[i]
	}
	return kube.Condition{}
}

// failure returns the exit code of a container that waits for its restart, or 0.
func (p *pod) failure() int {
	if !p.stays() || len(p.Status.ContainerStatuses) == 0 || p.Status.ContainerStatuses[0].State.Running != nil {
		return 0
	}
	c := p.Status.ContainerStatuses[0]
	return cmp.Or(c.State.Terminated.ExitCode, c.LastState.Terminated.ExitCode)
}

// survey returns what the disks held when the pod of a chunk server began; nil if it has not looked yet.
func (p *pod) survey() (s *survey) {
	if p == nil || len(p.Status.InitContainerStatuses) == 0 || json.Unmarshal([]byte(p.Status.InitContainerStatuses[0].State.Terminated.Message), &s) != nil {
		return nil
	}
	return s
}

// nodeReference has the name as its UID, as the kubelet's events do. 'kubectl describe node' looks for that.
func nodeReference(name string) kube.Reference {
	return kube.Reference{APIVersion: "v1", Kind: "Node", Name: name, UID: name}
}

// How soon an object gets another event with the same reason.
const (
	sameEventAfter  = 10 * time.Minute
	otherEventAfter = 20 * time.Second // with another message
)

// events takes warnings that its one caller repeats for as long as they are true.
type events struct {
	*release
	said map[[2]string]kube.Event // by name of the object and reason
}

func (e *events) warn(ctx context.Context, about kube.Reference, reason, message string) {
	if e.said == nil {
		e.said = map[[2]string]kube.Event{}
	}
	maps.DeleteFunc(e.said, func(_ [2]string, old kube.Event) bool { return time.Since(old.Last) > sameEventAfter })
	topic := [2]string{about.Name, reason}
	if old := e.said[topic]; old.Message == message || time.Since(old.Last) < otherEventAfter || ctx.Err() != nil {
		return
	}
	e.said[topic] = kube.Event{Message: message, Last: time.Now()}
	e.logger.Warn(message, "about", about.Name, "reason", reason)
	ctx, cancel := context.WithTimeout(ctx, kubernetesTimeout)
	defer cancel()
	_ = e.api.Warn(ctx, about, reason, message) // the log has it too
}
