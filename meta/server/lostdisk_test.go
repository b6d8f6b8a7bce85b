package server

import (
	"strings"
	"testing"

	"dfs/proto/adminpb"
)

func TestLostChunksNameADiskWhenNoServerIsDown(t *testing.T) {
	for alive, want := range map[bool]string{true: "disk", false: "servers that are down"} {
		d := diagnosis{StatusReply: &adminpb.StatusReply{Servers: []*adminpb.Server{{Alive: alive}}, Repair: &adminpb.Repair{Chunks: 2, Lost: 2}}}
		if d.repair(); len(d.Reasons) != 2 || !strings.Contains(d.Reasons[0].Next, want) || !strings.Contains(d.Reasons[1].Next, want) {
			t.Errorf("got %v, want %q", d.Reasons, want)
		}
	}
}
