package fuse

import (
	"github.com/prometheus/client_golang/prometheus"

	"dfs/fuse/internal/device"
)

// Crowd is what the mounts of a process share if there are many: buffers for requests, and counters.
// An idle mount of a crowd has no thread and no buffer.
type Crowd struct {
	buffers *device.RequestBuffers
	metrics *[opCount]opMetrics
}

// NewCrowd returns a value for Config.Crowd. registry takes the place of Config.Registerer, and may be nil.
func NewCrowd(registry prometheus.Registerer) *Crowd {
	return &Crowd{buffers: device.NewRequestBuffers(), metrics: newMetrics(registry)}
}
