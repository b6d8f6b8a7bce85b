package controller

import (
	"context"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"dfs/csi/kube"
	"dfs/internal/wait"
	"dfs/proto/volumepb"
)

const (
	volumesAtOnce = 32 // a dead node holds up each of its volumes for seconds
	planEvery     = 2 * time.Second
	planPause     = 20 * time.Millisecond // at least, between two plans
	reloadEvery   = time.Minute           // a restore of the masters changes the admissions
	failedPause   = 2 * time.Second

	admissionReason = "FailedAdmission"
)

// admitter makes the masters' admissions equal to the pods of Kubernetes. One goroutine owns its state.
type admitter struct {
	masters  *masters
	election *kube.Election
	warner   *warner
	logger   *slog.Logger

	have   map[string]map[string]*held // by volume and node; nil: not loaded yet
	loaded time.Time
	busy   map[string]bool      // volumes with a plan under way
	failed map[string]time.Time // when the last plan of a volume has failed
}

// outcome is what has become of a plan.
type outcome struct {
	volume string
	have   map[string]*held
	err    error
}

// run plans after each change of Kubernetes, until ctx ends.
func (a *admitter) run(ctx context.Context, changed wait.Kick, wanted func(time.Time) map[string]*demand) {
	var all sync.WaitGroup
	defer all.Wait()
	a.busy, a.failed = map[string]bool{}, map[string]time.Time{}
	outcomes := make(chan outcome, volumesAtOnce)
	for pause := planPause; wait.For(ctx, pause) && changed.Wait(ctx, planEvery); {
		for len(outcomes) > 0 {
			a.note(<-outcomes)
		}
		a.reload(ctx)
		now := time.Now()
		plans := a.plans(wanted(now), now)
		pause = max(planPause, 4*time.Since(now)) // a large Kubernetes changes all the time
		if len(plans) == 0 {
			continue
		}
		if err := a.election.Confirm(ctx); err != nil {
			a.logger.Warn("the controller admits and withdraws no node until Kubernetes confirms its Lease", "err", err)
			pause = failedPause
			continue
		}
		for volume, w := range plans {
			a.busy[volume] = true
			all.Go(func() {
				outcomes <- a.carryOut(ctx, volume, w)
				changed.Wake()
			})
		}
	}
}

func (a *admitter) note(o outcome) {
	delete(a.busy, o.volume)
	if a.have[o.volume] = o.have; len(o.have) == 0 {
		delete(a.have, o.volume)
	}
	if o.err != nil {
		a.failed[o.volume] = time.Now()
	}
	if code := status.Code(o.err); code == codes.Unavailable || code == codes.FailedPrecondition {
		a.loaded = time.Time{} // the masters may have other admissions than the controller thinks
	}
}

// reload reads the admissions from the masters when that is due. After a failure the last ones stay.
func (a *admitter) reload(ctx context.Context) {
	if time.Since(a.loaded) < reloadEvery {
		return
	}
	have := map[string]map[string]*held{}
	for req := (&volumepb.AdmissionsRequest{}); ; {
		page, err := call(ctx, a.masters, volumepb.VolumesClient.Admissions, req)
		if err != nil {
			a.logger.Warn("cannot read the admissions; trying again", "err", status.Convert(err).Message())
			return
		}
		for _, x := range page.Admissions {
			h := &held{AdmitRequest: &volumepb.AdmitRequest{Volume: x.Volume, Node: x.Node, ReadOnly: x.ReadOnly, Exclusive: x.Exclusive, Claim: x.Claim, Pods: x.Pods}}
			if old := a.have[x.Volume][x.Node]; old != nil {
				h.unused = old.unused
			}
			if have[x.Volume] == nil {
				have[x.Volume] = map[string]*held{}
			}
			have[x.Volume][x.Node] = h
		}
		if req.After = page.Next; req.After == "" {
			a.have, a.loaded = have, time.Now()
			return
		}
	}
}

// work is a plan with its own copy of what it needs.
type work struct {
	plan
	demand *demand
	have   map[string]*held
}

// plans returns the work that can begin now. There is none until both sides are known, or a start would fence all nodes.
func (a *admitter) plans(wanted map[string]*demand, now time.Time) map[string]work {
	if wanted == nil || a.have == nil {
		return nil
	}
	for volume := range a.have {
		if wanted[volume] == nil {
			wanted[volume] = nil // it has no claim
		}
	}
	for volume, at := range a.failed {
		if now.Sub(at) >= failedPause {
			delete(a.failed, volume)
		}
	}
	all := map[string]work{}
	for volume, d := range wanted {
		if _, failed := a.failed[volume]; failed || a.busy[volume] {
			continue
		}
		p := planFor(volume, d, a.have[volume], now)
		for _, u := range p.waiting {
			a.tell(u, fmt.Sprintf("the claim %s is for one node, and the pod %s on the node %s has it: delete that pod, or use a claim with ReadWriteMany",
				u.claim, d.nodes[p.holder].pods[0].Name, p.holder))
		}
		if p.changes() && len(a.busy)+len(all) < volumesAtOnce {
			w := work{plan: p, demand: d, have: map[string]*held{}}
			for node, h := range a.have[volume] {
				w.have[node] = new(*h)
			}
			all[volume] = w
		}
	}
	return all
}

// carryOut admits no node before the old ones are fenced.
func (a *admitter) carryOut(ctx context.Context, volume string, w work) outcome {
	o := outcome{volume: volume, have: w.have}
	for _, node := range w.withdraw {
		if _, o.err = call(ctx, a.masters, volumepb.VolumesClient.Withdraw, &volumepb.WithdrawRequest{Volume: volume, Node: node}); o.err != nil {
			a.logger.Warn("cannot withdraw a node from a volume; trying again", "volume", volume, "node", node, "err", status.Convert(o.err).Message())
			return o
		}
		a.logger.Info("a node has a volume no more", "volume", volume, "node", node, "claim", o.have[node].Claim)
		delete(o.have, node)
	}
	for _, req := range w.admit {
		if _, err := call(ctx, a.masters, volumepb.VolumesClient.Admit, req); err != nil {
			if o.err = err; o.have[req.Node] == nil {
				a.tell(w.demand.nodes[req.Node], fmt.Sprintf("the node %s cannot get the claim %s: %s", req.Node, req.Claim, status.Convert(err).Message()))
			}
			continue
		}
		if o.have[req.Node] == nil {
			a.logger.Info("a node has a volume", "volume", volume, "node", req.Node, "claim", req.Claim)
		}
		o.have[req.Node] = &held{AdmitRequest: req}
	}
	return o
}

func (a *admitter) tell(u *use, why string) {
	for _, pod := range u.pods {
		a.warner.warn(pod.As("Pod"), admissionReason, why)
	}
}
