package kube

import (
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode"
)

// Paths of collections.
const (
	Namespaces      = "/api/v1/namespaces"
	Nodes           = "/api/v1/nodes"
	Pods            = "/api/v1/pods"
	Claims          = "/api/v1/persistentvolumeclaims"
	Volumes         = "/api/v1/persistentvolumes"
	SigningRequests = "/apis/certificates.k8s.io/v1/certificatesigningrequests"
)

// In returns the path of a collection in a namespace, such as its "secrets".
func In(namespace, collection string) string {
	return "/api/v1/namespaces/" + url.PathEscape(namespace) + "/" + collection
}

// Named returns the path of an object in a collection.
func Named(collection, name string) string { return collection + "/" + url.PathEscape(name) }

// Meta is what each object has.
type Meta struct {
	Name            string            `json:"name,omitempty"`
	GenerateName    string            `json:"generateName,omitempty"`
	Namespace       string            `json:"namespace,omitempty"`
	UID             string            `json:"uid,omitempty"`
	ResourceVersion string            `json:"resourceVersion,omitempty"`
	Labels          map[string]string `json:"labels,omitempty"`
	Annotations     map[string]string `json:"annotations,omitempty"`
	Owners          []Reference       `json:"ownerReferences,omitempty"`
	Created         time.Time         `json:"creationTimestamp,omitzero"`
	Deleted         time.Time         `json:"deletionTimestamp,omitzero"` // of a pod: when its grace period ends
}

// Metadata returns m, for code that takes objects of any type.
func (m *Meta) Metadata() *Meta { return m }

// Key returns NAMESPACE/NAME, or the name of an object without a namespace.
func (m *Meta) Key() string { return Reference{Namespace: m.Namespace, Name: m.Name}.Key() }

// As returns a reference to the object, which is of a kind of the core API.
func (m *Meta) As(kind string) Reference {
	return Reference{APIVersion: "v1", Kind: kind, Namespace: m.Namespace, Name: m.Name, UID: m.UID}
}

// Reference names another object.
type Reference struct {
	APIVersion string `json:"apiVersion,omitempty"`
	Kind       string `json:"kind,omitempty"`
	Namespace  string `json:"namespace,omitempty"`
	Name       string `json:"name,omitempty"`
	UID        string `json:"uid,omitempty"`
	Controller bool   `json:"controller,omitempty"` // of an owner
}

// Key returns the key of the named object.
func (r Reference) Key() string {
	if r.Namespace == "" {
		return r.Name
	}
	return r.Namespace + "/" + r.Name
}

// Secret holds keys and tokens.
type Secret struct {
	Meta `json:"metadata"`
	Type string            `json:"type,omitempty"`
	Data map[string][]byte `json:"data,omitempty"`
}

// ConfigMap holds text.
type ConfigMap struct {
	Meta `json:"metadata"`
	Data map[string]string `json:"data,omitempty"`
}

// Node is a machine.
type Node struct {
	Meta `json:"metadata"`
	Spec struct {
		Unschedulable bool `json:"unschedulable"`
		Taints        []struct {
			Key string `json:"key"`
		} `json:"taints"`
	} `json:"spec,omitzero"`
	Status struct {
		Conditions  []Condition         `json:"conditions"`
		Allocatable map[string]Quantity `json:"allocatable,omitempty"`
	} `json:"status,omitzero"`
}

// Quantity is an amount of a resource, such as 250m or 1Gi.
type Quantity string

// Value returns the amount as a number; 0 if it is none.
func (q Quantity) Value() float64 {
	digits := strings.TrimRightFunc(string(q), unicode.IsLetter)
	n, _ := strconv.ParseFloat(digits, 64)
	units := map[Quantity]float64{"m": 1e-3, "": 1, "k": 1e3, "M": 1e6, "G": 1e9, "T": 1e12, "P": 1e15, "Ki": 1 << 10, "Mi": 1 << 20, "Gi": 1 << 30, "Ti": 1 << 40, "Pi": 1 << 50}
	return n * units[q[len(digits):]]
}

// Pod is a group of containers on one node.
type Pod struct {
	Meta `json:"metadata"`
	Spec struct {
		Node    string      `json:"nodeName"`
		Volumes []PodVolume `json:"volumes"`
	} `json:"spec"`
	Status struct {
		Phase string `json:"phase"`
	} `json:"status"`
}

// Ended reports whether no container of the pod will run again.
func (p *Pod) Ended() bool { return p.Status.Phase == "Succeeded" || p.Status.Phase == "Failed" }

// PodVolume is a volume that a pod asks for.
type PodVolume struct {
	Name  string `json:"name"`
	Claim struct {
		Name     string `json:"claimName"`
		ReadOnly bool   `json:"readOnly"`
	} `json:"persistentVolumeClaim,omitzero"`
	Ephemeral *struct{} `json:"ephemeral,omitempty"` // Kubernetes makes the claim POD-NAME
}

// Claim is a PersistentVolumeClaim.
type Claim struct {
	Meta `json:"metadata"`
	Spec struct {
		Volume string `json:"volumeName"`
	} `json:"spec"`
}

// Volume is a PersistentVolume.
type Volume struct {
	Meta `json:"metadata"`
	Spec struct {
		AccessModes []string  `json:"accessModes"`
		Claim       Reference `json:"claimRef"`
		CSI         struct {
			Driver   string `json:"driver"`
			Handle   string `json:"volumeHandle"`
			ReadOnly bool   `json:"readOnly"`
		} `json:"csi"`
	} `json:"spec"`
}

// OnlyRead reports whether no pod may write to the volume.
func (v *Volume) OnlyRead() bool {
	return v.Spec.CSI.ReadOnly || !slices.ContainsFunc(v.Spec.AccessModes, func(mode string) bool { return mode != "ReadOnlyMany" })
}

// SigningRequest is a CertificateSigningRequest.
type SigningRequest struct {
	Meta `json:"metadata"`
	Spec struct {
		Request []byte   `json:"request"` // PKCS #10, as PEM
		Signer  string   `json:"signerName"`
		Usages  []string `json:"usages"`
		// The API server sets these from the token of the program that made the request.
		User  string              `json:"username,omitempty"`
		Extra map[string][]string `json:"extra,omitempty"`
	} `json:"spec"`
	Status struct {
		Conditions  []Condition `json:"conditions,omitempty"`
		Certificate []byte      `json:"certificate,omitempty"` // PEM
	} `json:"status,omitzero"`
}

// Refused returns why the request will get no certificate; nil if it still may.
func (r *SigningRequest) Refused() *Condition {
	for i, c := range r.Status.Conditions {
		if c.Type == "Denied" || c.Type == "Failed" {
			return &r.Status.Conditions[i]
		}
	}
	return nil
}

// Condition is a fact about an object.
type Condition struct {
	Type    string    `json:"type"`
	Status  string    `json:"status"`
	Reason  string    `json:"reason,omitempty"`
	Message string    `json:"message,omitempty"`
	Since   time.Time `json:"lastTransitionTime,omitzero"`
}
