package replay

import (
	"os"
	"slices"
	"testing"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"

	"dfs/fuse/internal/caller"
	"dfs/fuse/internal/device"
)

// leftState is the state that a dead worker has left.
type leftState struct {
	State
	child caller.Thread
}

func (s leftState) Child() caller.Thread { return s.child }

func TestNextWorkerRefusesTheLastChild(t *testing.T) {
	alive, err := caller.ThreadOf(uint32(os.Getpid()))
	if err != nil {
		t.Skip("this machine lacks the /proc of its pid namespace")
	}
	ended, unseen := alive, alive
	ended.Started++ // another thread has its number now
	unseen.Started++
	unseen.Namespace++
	const forget, batchForget, opcodes = 2, 42, 60
	passes := []uint32{forget, batchForget, opWrite, device.CodeInterrupt, device.CodeRelease, device.CodeReleaseDir}
	for child, mayRun := range map[caller.Thread]bool{alive: true, unseen: true, ended: false} {
		r := New(Config{State: leftState{child: child}})
		for op := range uint32(opcodes) {
			_, status, taken := r.Screen(bytesOf(&gofuse.InHeader{Opcode: op, NodeId: 1, Caller: gofuse.Caller{Pid: child.ID}}))
			if want := mayRun && !slices.Contains(passes, op); taken != want || taken && status != refused {
				t.Errorf("request %d of %+v: taken %v with %v", op, child, taken, status)
			}
		}
	}
}
