package server

import (
	"context"
	"encoding/json"
	"errors"
	"maps"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"dfs"
	"dfs/chunk"
	"dfs/internal/disk"
	"dfs/internal/wait"
)

// knownDamageMax bounds knownDamage. A disk with more has failed as a whole.
const knownDamageMax = 1 << 16

// knownDamage has the fragments that failed their last verification. The masters may take them for whole: a check
// without repair reports nothing, and a restore of the metadata forgets reports. An entry only causes another
// verification, so a stale one accuses no fragment.
type knownDamage struct {
	mu       sync.Mutex
	reported map[dfs.ChunkID]bool // +checklocks:mu
	changed  wait.Kick
}

// damageName is the file of knownDamage in a data folder.
const damageName = "damaged"

// recallDamage adds the entries of one copy of that file. It may be too large for disk.LoadSpared.
func (s *Server) recallDamage(name string) {
	var ids []dfs.ChunkID
	if b, err := disk.ReadFile(s.disk(), name, 32*knownDamageMax); err != nil || json.Unmarshal(b, &ids) != nil {
		return
	}
	for _, id := range ids {
		if _, here := s.store.Peek(id); here {
			s.repairs.damage.note(id, dfs.EIO, false)
		}
	}
}

// keepDamage lets knownDamage outlive a restart, and the loss of any disk.
func (s *Server) keepDamage(ctx context.Context) {
	k := &s.repairs.damage
	for _, dir := range s.store.Dirs() {
		s.recallDamage(filepath.Join(dir, damageName))
		s.recallDamage(filepath.Join(dir, damageName+disk.SpareSuffix))
	}
	for saved := []dfs.ChunkID(nil); wait.For(ctx, time.Second) && k.changed.Wait(ctx, time.Hour); {
		k.mu.Lock()
		ids := slices.Sorted(maps.Keys(k.reported))
		k.mu.Unlock()
		b, _ := json.Marshal(ids) // they are numbers
		if !slices.Equal(ids, saved) && s.writeToAll(damageName, b) == nil {
			saved = ids
		}
	}
}

// note keeps the result of a verification. reported says that the leader hears of a failure.
func (k *knownDamage) note(id dfs.ChunkID, err error, reported bool) {
	if err == nil {
		k.forget(id)
		return
	}
	if errors.Is(err, chunk.ErrHung) || !errors.Is(err, dfs.EIO) && !errors.Is(err, dfs.ENOENT) {
		return
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.reported == nil {
		k.reported = map[dfs.ChunkID]bool{}
	}
	if _, known := k.reported[id]; known || len(k.reported) < knownDamageMax {
		k.reported[id] = reported
		k.changed.Wake()
	}
}

func (k *knownDamage) forget(id dfs.ChunkID) {
	k.mu.Lock()
	defer k.mu.Unlock()
	delete(k.reported, id)
}

func (k *knownDamage) has(id dfs.ChunkID) bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	_, known := k.reported[id]
	return known
}

// due returns the chunks that the leader has to hear of now: after a restore all, and else those whose group lacks a
// server or soon will. The leader would count on their fragments when it lets that server go.
func (k *knownDamage) due(m *dfs.ClusterMap, restored bool, now time.Time) (ids []dfs.ChunkID) {
	away := func(id dfs.NodeID) bool {
		x := m.Server(id)
		return x == nil || x.State != dfs.ServerUp || x.Until > now.Unix()
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	for id, reported := range k.reported {
		if restored || !reported && m.Buckets > 0 && slices.ContainsFunc(m.Home[id.PG(m.Buckets)], away) {
			k.reported[id], ids = true, append(ids, id)
		}
	}
	return ids
}
