package cluster

import (
	"cmp"
	"errors"
	"flag"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/anishathalye/porcupine"

	"dfs"
	"dfs/client/files"
	"dfs/object"
)

var objectSeeds = flag.Int("objects.seeds", 1, "histories of TestObjectsAreLinearizable and TestVersionsAreLinearizable")

// objectCall is a call on the one key of a history, with its result. An empty text is no object.
type objectCall struct {
	reads, conditional bool
	want, text         string
	refused, unsure    bool

	erases bool     // the version with the text
	listed []string // the texts of all versions
}

var objectModel = porcupine.Model{
	Init: func() any { return "" },
	Step: func(state, input, _ any) (bool, any) {
		switch call := input.(objectCall); {
		case call.reads:
			return state == call.text, state
		case call.conditional && state != call.want:
			return call.refused || call.unsure, state
		default:
			return !call.refused, call.text
		}
	},
}

// objectCaller makes one of four kinds of calls. text is unique.
type objectCaller func(kind int, text string) (objectCall, error)

func (g gateway) caller() objectCaller {
	var seen, etag string
	return func(kind int, text string) (call objectCall, err error) {
		switch kind {
		case 0:
			seen, etag, err = g.get("k")
			return objectCall{reads: true, text: seen}, err
		case 1:
			return objectCall{text: text}, g.put("k", text)
		case 2:
			return objectCall{}, g.drop("k")
		}
		condition := object.Condition{Match: etag}
		if seen == "" {
			condition = object.Condition{NoneMatch: object.Any}
		}
		err = g.putIf("k", text, condition)
		return objectCall{conditional: true, want: seen, text: text, refused: errors.Is(err, object.Unmet) || errors.Is(err, dfs.ENOENT)}, err
	}
}

func mountCaller(tree *files.FS) objectCaller {
	return func(kind int, text string) (objectCall, error) {
		if kind > 0 {
			got, err := tree.ReadFile("k")
			return objectCall{reads: true, text: string(got)}, err
		}
		if err := cmp.Or(tree.WriteFile(text, []byte(text), 0o644), tree.Sync()); err != nil {
			return objectCall{reads: true, unsure: true}, err
		}
		err := cmp.Or(tree.Rename(text, "k"), tree.Sync())
		return objectCall{text: text, unsure: err != nil}, err
	}
}

// Two gateways and two mounts use one key, while leaders and chunk servers die and the gateways lose their links.
func TestObjectsAreLinearizable(t *testing.T) {
	checkObjectHistories(t, objectModel, func(g, other gateway, tree, otherTree *files.FS) []objectCaller {
		return []objectCaller{g.caller(), other.caller(), mountCaller(tree), mountCaller(otherTree)}
	})
}

func checkObjectHistories(t *testing.T, model porcupine.Model, callers func(g, other gateway, tree, otherTree *files.FS) []objectCaller) {
	for seed := range uint64(*objectSeeds) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			withBucket(t, func(t *testing.T, c *Cluster, g gateway, tree *files.FS) {
				other := gatewayOn(c.cuttable(t, "other"))
				history := recordObjectCalls(seed, callers(g, other, tree, c.bucketFolder(c.Client())), func() {
					for i, wire := range []*Wire{g.wire, other.wire, g.wire} {
						victim := []string{c.Leader(), "chunk-2"}[i%2]
						awaitBeat(2 * time.Second)
						c.Kill(victim)
						awaitBeat(5 * time.Second)
						c.Restart(victim)
						wire.cut(i == 0)
						time.Sleep(time.Duration(1+(int(seed)+i)%3*7) * time.Second)
						wire.mend()
						c.WaitHealthy()
					}
				})
				if t.Logf("%d calls", len(history)); len(history) < 50 || !porcupine.CheckOperations(model, history) {
					t.Errorf("no order explains these calls:\n%s", aroundFirstUnexplained(model, history))
				}
			})
		})
	}
}

// aroundFirstUnexplained prints the calls near the end of the longest order. A whole history is too long to read.
func aroundFirstUnexplained(model porcupine.Model, history []porcupine.Operation) string {
	_, info := porcupine.CheckOperationsVerbose(model, history, 0)
	var reached int64
	for _, op := range slices.Concat(slices.Concat(info.PartialLinearizationsOperations()...)...) {
		reached = max(reached, op.Call)
	}
	var lines []string
	for _, op := range history {
		if op.Call < reached+16 && op.Return > reached-32 {
			lines = append(lines, fmt.Sprintf("%5d to %d, caller %d: %+v", op.Call, op.Return, op.ClientId, op.Input))
		}
	}
	slices.Sort(lines)
	return strings.Join(lines, "\n")
}

func recordObjectCalls(seed uint64, callers []objectCaller, faults func()) []porcupine.Operation {
	var clock atomic.Int64
	var ended atomic.Bool
	var wg sync.WaitGroup
	defer ended.Store(true)
	histories := make([][]porcupine.Operation, len(callers))
	for i, caller := range callers {
		wg.Go(func() {
			for random := rand.New(rand.NewPCG(seed, uint64(i))); !ended.Load(); awaitBeat(objectBeat) {
				for _, kind := range []int{0, random.IntN(6)} {
					op := porcupine.Operation{ClientId: i, Call: clock.Add(1)}
					call, err := caller(kind, fmt.Sprint("text-", op.Call))
					call.unsure = call.unsure || err != nil && !call.refused && !errors.Is(err, dfs.ENOENT)
					if op.Input, op.Return = call, clock.Add(1); call.unsure {
						op.Return = math.MaxInt64
					}
					if !call.reads || !call.unsure {
						histories[i] = append(histories[i], op)
					}
				}
			}
		})
	}
	faults()
	ended.Store(true)
	wg.Wait()
	return slices.Concat(histories...)
}

// objectBeat makes calls and faults begin at the same moments: in virtual time they would hardly meet otherwise.
const objectBeat = 250 * time.Millisecond

func awaitBeat(after time.Duration) {
	time.Sleep(time.Until(time.Now().Add(after).Truncate(objectBeat)))
}
