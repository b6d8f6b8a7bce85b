package object

import (
	"cmp"
	"crypto/sha256"
	"encoding/binary"
	"maps"
	"slices"
	"strconv"
	"strings"

	"dfs"
)

// The cluster map lists removed access keys as it lists revoked certificates. Chunk servers remember that list, and bring
// it back after a restore of the metadata. Each client gets the map, so both keep only the last removals.

// RemovedMax is how many removed access keys the cluster remembers.
const RemovedMax = 1000

// removedMark begins the value of a removed key's setting. The time of the removal follows.
const removedMark = "key "

// Serial is the number under which the cluster map lists an access key as revoked. made is in seconds.
func Serial(id string, made int64) uint64 {
	sum := sha256.Sum256(binary.BigEndian.AppendUint64([]byte(id), uint64(made)))
	return binary.BigEndian.Uint64(sum[:])
}

// Removed has the times of removals in seconds, by the serials of the keys.
type Removed map[uint64]int64

// RemovedValue returns the value of the setting that lists a removed key.
func RemovedValue(seconds int64) string { return removedMark + strconv.FormatInt(seconds, 10) }

// Revocations returns the revoked certificates and the removed keys of a cluster map.
func Revocations(m *dfs.ClusterMap) (certificates []uint64, keys Removed) {
	keys = Removed{}
	for name, value := range m.Settings {
		text, is := strings.CutPrefix(name, dfs.RevokedPrefix)
		id, err := strconv.ParseUint(text, 16, 64)
		if !is || err != nil {
			continue
		}
		text, is = strings.CutPrefix(value, removedMark)
		if at, err := strconv.ParseInt(text, 10, 64); is && err == nil {
			keys[id] = at
		} else {
			certificates = append(certificates, id)
		}
	}
	return certificates, keys
}

// Surplus returns the oldest removals, beyond RemovedMax.
func (r Removed) Surplus() []uint64 {
	all := slices.SortedFunc(maps.Keys(r), func(a, b uint64) int { return cmp.Or(cmp.Compare(r[a], r[b]), cmp.Compare(a, b)) })
	return all[:max(len(all)-RemovedMax, 0)]
}
