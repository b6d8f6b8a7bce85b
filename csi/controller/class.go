package controller

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"dfs/csi/plugin"
	"dfs/internal/cli/input"
	"dfs/proto/volumepb"
)

// Parameters that the sidecars add.
const (
	sidecarPrefix  = "csi.storage.k8s.io/"
	claimName      = sidecarPrefix + "pvc/name"
	claimNamespace = sidecarPrefix + "pvc/namespace"
)

const bytesDefault = 1 << 30 // Kubernetes always names a size

// readClass reads the parameters of a class into a request, and into the attributes that nodes get. The leader checks the values.
func readClass(parameters map[string]string) (req *volumepb.CreateVolumeRequest, attributes map[string]string, err error) {
	req, attributes = &volumepb.CreateVolumeRequest{}, map[string]string{}
	if name := parameters[claimName]; name != "" {
		req.Claim = parameters[claimNamespace] + "/" + name
	}
	for _, key := range slices.Sorted(maps.Keys(parameters)) {
		switch value := strings.TrimSpace(parameters[key]); strings.ToLower(strings.TrimSpace(key)) {
		case "policy":
			req.Policy = value
		case "trash":
			req.Trash = value
		case "schedule":
			req.Schedule = value
		case "files":
			files, err := input.Count(cmp.Or(value, "0"))
			if req.Files = uint64(files); err != nil || files < 0 {
				return nil, nil, plugin.Invalid("the class has files=%.40q: want a number, such as 100000 or 1M", value)
			}
		case "readrate":
			req.ReadRate, err = readRate(key, value, input.Rate)
		case "writerate":
			req.WriteRate, err = readRate(key, value, input.Rate)
		case "operationsrate":
			req.OperationsRate, err = readRate(key, value, input.CountRate)
		case strings.ToLower(plugin.GroupKey):
			if _, err := plugin.WholeTree(value); err != nil {
				return nil, nil, plugin.Invalid("the class has %v", err)
			}
			attributes[plugin.GroupKey] = value
		default:
			if !strings.HasPrefix(key, sidecarPrefix) {
				return nil, nil, plugin.Invalid("the class has the parameter %.40q, which dfs does not know: want policy, trash, schedule, files, readRate, writeRate, operationsRate or fsGroup", key)
			}
		}
		if err != nil {
			return nil, nil, err
		}
	}
	return req, attributes, nil
}

// readRate reads a rate limit of a class; 0 is none.
func readRate(key, value string, parse func(string) (int64, error)) (uint64, error) {
	if _, err := input.Word(cmp.Or(value, "none"), "none", "off", "unlimited"); err == nil {
		return 0, nil
	}
	n, err := parse(value)
	if err != nil {
		return 0, plugin.Invalid("the class has %s=%.40q: %v, or none", key, value, err)
	}
	return uint64(n), nil
}

// size returns the limit for a volume.
func size(r *csi.CapacityRange) (uint64, error) {
	least, most := r.GetRequiredBytes(), r.GetLimitBytes()
	switch {
	case least < 0 || most < 0:
		return 0, plugin.Invalid("the size is negative")
	case most != 0 && least > most:
		return 0, status.Errorf(codes.OutOfRange, "the claim requests %d bytes, which is more than its limit of %d", least, most)
	}
	return uint64(cmp.Or(least, most, bytesDefault)), nil
}
