// Package sim runs whole clusters in one process and in virtual time. A seed decides which parts of the network
// and the disks fail, and when. TestSimulation compares what the clients read with what they may read. The seed
// does not decide how goroutines take turns, so a failure may need several runs.
//
//	go test ./test/sim -sim.seed 7 -sim.seeds 100
//
// TestBadDays brings failures that are no clean kill, and checks also how soon programs go on and what the status says.
//
// Lock order:
//
//	model.mu > failures.mu
//	network.mu > stream.mu
//
// No goroutine waits while it holds one of these.
package sim
