package sim

import (
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"maps"
	"slices"
	"sync"

	"dfs"
)

// model notes the replies to the clients, and so what they may read.
//
// A thing that one program changes (a cell of a file, the names of a folder) has one state after another,
// counted from 0. A read may find any state from the last durable one to the last one begun. A state is durable
// when it was synced, or when another client has seen it.
//
// An acknowledged state can be lost, but only with its client: when the client was killed, lost its session, or
// got an error. So a reader that finds less is a suspicion. It becomes a failure if none of these happened to
// the client in the end.
type model struct {
	r *run

	mu         sync.Mutex
	things     map[string]*thing // +checklocks:mu
	suspicions []suspicion       // +checklocks:mu
	log        journal           // +checklocks:mu
	reads      int               // +checklocks:mu — that were compared with the model

	times  map[string]dfs.Time // +checklocks:mu — of the last changes that other clients have seen
	guards [len(guards)]guard  // +checklocks:mu
	stolen []stolen            // +checklocks:mu
}

// thing is what one program changes.
type thing struct {
	writer  *writer
	begun   int                        // the last state that a call was made for
	acked   int                        // the last state whose call has succeeded; after a loss, the last durable one
	ackedIn int                        // the writer's era then
	lasting int                        // the last durable state
	halves  int                        // a state up to this one may be there in part, because its client was lost meanwhile
	states  map[int]map[string]dfs.Ino // of a folder
}

// writer is a client, or the series of clients that replace it after kills.
type writer struct {
	id   int
	era  int // counts losses: sessions, kills, errors
	name string
	next int // of names and journal records; its program's

	sessions int // lost sessions, with all their locks
}

type suspicion struct {
	writer *writer
	era    int
	text   string
}

func newModel(r *run) *model {
	m := &model{r: r, things: map[string]*thing{}, times: map[string]dfs.Time{}}
	for i := range m.guards {
		m.guards[i].synced, m.guards[i].holders = map[int]bool{}, map[*holder]bool{}
	}
	return m
}

// add makes a thing in state 0, which is durable.
func (m *model) add(key string, w *writer) *thing {
	m.mu.Lock()
	defer m.mu.Unlock()
	th := &thing{writer: w}
	m.things[key] = th
	return th
}

// begin counts a new state.
func (m *model) begin(th *thing) int {
	m.mu.Lock()
	defer m.mu.Unlock()
	th.begun++
	return th.begun
}

// ack notes that the call for a state has succeeded.
func (m *model) ack(th *thing, state, era int) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if th.writer.era == era {
		th.acked, th.ackedIn = state, era
	}
}

// shake notes that a client may have lost its unsynced changes.
func (m *model) shake(w *writer) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.shakeLocked(w)
}

// lose notes that a client has lost its session, and with it all locks.
func (m *model) lose(w *writer) {
	m.mu.Lock()
	defer m.mu.Unlock()
	w.sessions++
	m.shakeLocked(w)
}

// +checklocks:m.mu
func (m *model) shakeLocked(w *writer) {
	w.era++
	for _, th := range m.things {
		if th.writer == w {
			th.acked, th.ackedIn, th.halves = th.lasting, w.era, th.begun
		}
	}
}

// era returns the era in which calls that begin now are acknowledged. It is none if the client was killed,
// because no program hears its answers.
func (m *model) era(p *program) int {
	m.mu.Lock()
	defer m.mu.Unlock()
	if p.dead.Load() {
		return -1
	}
	return p.w.era
}

// syncing is what an fsync that begins now makes durable, if it succeeds.
type syncing struct {
	era    int
	states map[*thing]int
}

// sync begins a sync of some things of a client, or of all if it names none.
func (m *model) sync(w *writer, things ...*thing) syncing {
	m.mu.Lock()
	defer m.mu.Unlock()
	if len(things) == 0 {
		for _, th := range m.things {
			if th.writer == w {
				things = append(things, th)
			}
		}
	}
	s := syncing{era: w.era, states: map[*thing]int{}}
	for _, th := range things {
		s.states[th] = th.acked
	}
	return s
}

// synced notes that a sync has succeeded.
func (m *model) synced(w *writer, s syncing) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if w.era != s.era {
		return
	}
	for th, state := range s.states {
		th.lasting = max(th.lasting, state)
	}
}

// bounds are the states that a read which begins now may find.
type bounds struct {
	least   int // by the durable states
	likely  int // by the acknowledged states
	ackedIn int
}

func (m *model) look(th *thing) bounds {
	m.mu.Lock()
	defer m.mu.Unlock()
	return bounds{th.lasting, max(th.acked, th.lasting), th.ackedIn}
}

// saw compares the state that a reader has found with the model; of torn bytes, the least and the greatest
// state.
func (m *model) saw(reader *writer, key string, th *thing, b bounds, least, most int) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.reads++
	what := fmt.Sprintf("%s read state %d to %d of %s; lasting %d, acknowledged %d, begun %d", reader.name, least, most, key, b.least, b.likely, th.begun)
	switch {
	case least < b.least || most > th.begun:
		m.r.failf("%s", what)
	case least < b.likely || least != most && most > th.halves:
		m.suspicions = append(m.suspicions, suspicion{th.writer, b.ackedIn, what})
	}
	if reader != th.writer {
		th.lasting = max(th.lasting, least)
	}
}

// sawNames compares a listing with the model.
func (m *model) sawNames(reader *writer, key string, th *thing, b bounds, list map[string]dfs.Ino) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.reads++
	for _, from := range []int{b.likely, b.least} {
		for i := from; i <= th.begun; i++ {
			if st := th.states[i]; st != nil && maps.Equal(st, list) {
				if from < b.likely && i < b.likely {
					m.suspicions = append(m.suspicions, suspicion{th.writer, b.ackedIn, fmt.Sprintf("%s listed state %d of %s; acknowledged %d", reader.name, i, key, b.likely)})
				}
				if reader != th.writer {
					th.lasting = max(th.lasting, i)
				}
				return
			}
		}
	}
	var states []string
	for i := b.least; i <= th.begun; i++ {
		if st := th.states[i]; st != nil {
			states = append(states, fmt.Sprintf("%d: %v", i, st))
		}
	}
	m.r.failf("%s listed %v of %s, which is none of its states from %d to %d (acknowledged %d): %v", reader.name, list, key, b.least, th.begun, b.likely, states)
}

// rebase makes a state that its own writer has found, and synced, the one that later states follow.
func (m *model) rebase(th *thing, names map[string]dfs.Ino) {
	m.mu.Lock()
	defer m.mu.Unlock()
	th.begun++
	th.states[th.begun] = names
	th.acked, th.ackedIn, th.lasting = th.begun, th.writer.era, th.begun
}

// begun counts a new state of a folder.
func (m *model) beginNames(th *thing, names map[string]dfs.Ino) int {
	m.mu.Lock()
	defer m.mu.Unlock()
	th.begun++
	th.states[th.begun] = names
	return th.begun
}

// condemn turns suspicions that nothing explains into failures.
func (m *model) condemn() {
	for _, text := range m.thieves() {
		m.r.failf("%s", text)
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, s := range m.suspicions {
		if s.writer.era == s.era {
			m.r.failf("%s; and %s has lost nothing", s.text, s.writer.name)
		}
	}
}

// journal is a file that all clients append to, in records of one size.
type journal struct {
	fixed    []entry         // the durable beginning: synced, or seen by other clients
	lasting  map[entry]bool  // acknowledged by fsync
	acked    map[int][]entry // by writer, since the last loss
	began    map[entry]bool
	ackedEra map[int]int
}

// entry is one record.
type entry struct{ writer, seq int }

const entryBytes = 64

func (e entry) encode() []byte {
	b := make([]byte, entryBytes)
	for i := 0; i+16 <= entryBytes-8; i += 16 {
		binary.BigEndian.PutUint64(b[i:], uint64(e.writer)+1)
		binary.BigEndian.PutUint64(b[i+8:], uint64(e.seq))
	}
	binary.BigEndian.PutUint32(b[entryBytes-4:], crc32.ChecksumIEEE(b[:entryBytes-8]))
	return b
}

func decodeEntry(b []byte) (entry, bool) {
	e := entry{int(binary.BigEndian.Uint64(b)) - 1, int(binary.BigEndian.Uint64(b[8:]))}
	return e, slices.Equal(e.encode(), b)
}

func (m *model) appending(e entry) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.log.began == nil {
		m.log = journal{lasting: map[entry]bool{}, acked: map[int][]entry{}, began: map[entry]bool{}, ackedEra: map[int]int{}}
	}
	m.log.began[e] = true
}

func (m *model) appended(w *writer, e entry, era int) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if w.era != era {
		return
	}
	if m.log.ackedEra[w.id] != era {
		m.log.acked[w.id], m.log.ackedEra[w.id] = nil, era
	}
	m.log.acked[w.id] = append(m.log.acked[w.id], e)
	m.r.logger.Debug("appended to the journal", "client", w.name, "record", e)
}

func (m *model) logSyncing(w *writer) (era int, list []entry) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.log.ackedEra[w.id] != w.era {
		return w.era, nil
	}
	return w.era, slices.Clone(m.log.acked[w.id])
}

func (m *model) logSynced(w *writer, era int, list []entry) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if w.era != era {
		return
	}
	for _, e := range list {
		m.log.lasting[e] = true
	}
	m.r.logger.Debug("synced the journal", "client", w.name, "records", len(list))
}

// expected is what a read of the journal must find.
type expected struct {
	lasting map[entry]bool
	fixed   int
	era     int // of the reader
}

// logNow is what a read of the journal that begins now must find.
func (m *model) logNow(reader *writer) expected {
	m.mu.Lock()
	defer m.mu.Unlock()
	return expected{maps.Clone(m.log.lasting), len(m.log.fixed), reader.era}
}

// sawLog compares the journal, as it was read, with the model.
func (m *model) sawLog(reader *writer, must expected, data []byte) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.reads++
	if len(data)%entryBytes != 0 {
		m.r.failf("%s read a journal of %d bytes, which is not whole records", reader.name, len(data))
		return
	}
	var list []entry
	last, there := map[int]int{}, map[entry]bool{}
	for at := 0; at < len(data); at += entryBytes {
		e, ok := decodeEntry(data[at : at+entryBytes])
		switch {
		case !ok:
			m.r.failf("%s read no record at %d of the journal: %x", reader.name, at, data[at:at+entryBytes])
			return
		case !m.log.began[e]:
			m.r.failf("%s read %v in the journal, which nobody wrote", reader.name, e)
			return
		case e.seq <= last[e.writer]:
			m.r.failf("%s read %v in the journal behind %d of the same writer", reader.name, e, last[e.writer])
			return
		}
		last[e.writer], there[e] = e.seq, true
		list = append(list, e)
	}
	for e := range must.lasting {
		if !there[e] {
			m.r.failf("%s does not find %v in the journal of %d records, which was synced", reader.name, e, len(list))
			return
		}
	}
	same := 0
	for same < len(list) && same < len(m.log.fixed) && list[same] == m.log.fixed[same] {
		same++
	}
	if same < len(list) && same < len(m.log.fixed) {
		if e := list[same]; reader.era != must.era && e.writer == reader.id && !m.log.lasting[e] {
			return // the first part was read before the reader lost this entry, and the rest after
		}
		m.r.failf("%s read %v as record %d of the journal, where %v was seen before", reader.name, list[same], same, m.log.fixed[same])
		return
	}
	if len(list) < must.fixed {
		m.r.failf("%s read %d records of the journal, where %d were seen before", reader.name, len(list), must.fixed)
		return
	}
	// Unsynced records of this client may follow the last record of other clients.
	n := len(list)
	for n > 0 && list[n-1].writer == reader.id && !m.log.lasting[list[n-1]] {
		n--
	}
	if n > len(m.log.fixed) {
		m.r.logger.Debug("the journal was seen", "client", reader.name, "records", n, "last", list[n-1])
		m.log.fixed = list[:n]
	}
}
