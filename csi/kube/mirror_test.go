package kube_test

import (
	"context"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"dfs/csi/kube"
	"dfs/csi/test/fakekube"
	"dfs/internal/wait"
)

func TestMirrorFollowsPagesChangesAndALostWatch(t *testing.T) {
	server := fakekube.Start(t)
	c, pods := server.Client("dfs:test", ""), kube.In("a", "pods")
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	for i := range 7 {
		must(c.Create(t.Context(), pods, kube.Pod{Meta: kube.Meta{Name: fmt.Sprint(i)}}, nil))
	}
	m := &kube.Mirror[*kube.Pod]{Client: c, Path: kube.Pods, Changed: wait.NewKick(), Logger: slog.New(slog.DiscardHandler), Keep: func(p *kube.Pod) bool { return !p.Ended() }}
	if m.All() != nil {
		t.Error("a mirror that has listed nothing must not look like an empty collection")
	}
	var all sync.WaitGroup
	defer all.Wait()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	all.Go(func() { m.Run(ctx) })
	has := func(want string) {
		t.Helper()
		for got := ""; got != want; got = strings.Join(slices.Sorted(maps.Keys(m.All())), " ") {
			if !m.Changed.Wait(ctx, time.Hour) {
				t.Fatalf("the mirror has %q, want %q", got, want)
			}
		}
	}
	has("a/0 a/1 a/2 a/3 a/4 a/5 a/6")

	var p kube.Pod
	must(c.Get(ctx, kube.Named(pods, "1"), &p))
	p.Status.Phase = "Succeeded"
	must(c.Update(ctx, kube.Named(pods, "1"), p, nil))
	if err := c.Update(ctx, kube.Named(pods, "1"), p, nil); !kube.IsConflict(err) {
		t.Errorf("an update of an old version: %v", err)
	}
	must(c.Delete(ctx, kube.Named(pods, "2")))
	has("a/0 a/3 a/4 a/5 a/6")

	server.Forget("pods", "a", "3")
	has("a/0 a/4 a/5 a/6")
}
