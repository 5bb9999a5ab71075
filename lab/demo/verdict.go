package demo

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/lab/checker"
	"github.com/baton-cluster/baton/lab/localcluster"
	"github.com/baton-cluster/baton/lab/workload"
)

const (
	// deliveryTimeout is how long the demo waits for the last pushes to arrive.
	deliveryTimeout = 5 * time.Second
	// finalReadTimeout limits the final read of one session through one node.
	finalReadTimeout = 10 * time.Second
	// readersMax is the number of concurrent requests during the final checks.
	readersMax = 12
)

// checkOutcome collects the nodes' records and compares them with the clients' history. short means
// that the time ran out before all phases had run.
func (d *demo) checkOutcome(ctx context.Context, short bool) Result {
	if err := d.cluster.WaitHealthy(ctx, healthyTimeout); err != nil {
		d.recordFailure("before the final checks: %v", err)
	}
	d.waitForPushes(ctx)
	h := d.ledger.History()
	d.fetchRecords(ctx, &h)
	d.load.Detach(ctx)
	h.Finals = d.readAllFinal(ctx, &h)
	d.progress.PrintLine("judge", "%d final reads through nodes other than the owner", len(h.Finals))
	verdict := d.verifyCluster(ctx)
	d.recorder.collect(ctx)
	h.OwnershipIntervals = d.recorder.allIntervals()
	// The observers' reads may have completed after h was copied from the ledger.
	h.Ops = d.ledger.History().Ops
	return d.buildResult(&h, verdict, short)
}

// waitForPushes waits until every acknowledged push has arrived, for at most deliveryTimeout.
func (d *demo) waitForPushes(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, deliveryTimeout)
	defer cancel()
	for d.ledger.UndeliveredPushes() > 0 && ctx.Err() == nil {
		workload.Sleep(ctx, pollEvery)
	}
}

// fetchRecords adds the cluster's records to h: each session's row and ownership history, and the
// list of migrations.
func (d *demo) fetchRecords(ctx context.Context, h *checker.History) {
	h.Rows, h.Owners, h.Names = map[string]admin.SessionInfo{}, map[string][]admin.OwnerChange{}, map[string]string{}
	if st, err := d.cluster.Status(ctx); err == nil {
		for _, n := range st.Nodes {
			h.Names[n.ID] = n.Name
		}
	}
	var mu sync.Mutex
	var g errgroup.Group
	g.SetLimit(readersMax)
	for _, ls := range d.load.All {
		g.Go(func() error {
			var row admin.SessionInfo
			var history admin.Explanation
			err := d.retryAdmin(ctx, func(ctx context.Context, a *admin.Client) (err error) {
				if row, err = a.Session(ctx, ls.ID); err == nil {
					history, err = a.Explain(ctx, ls.ID)
				}
				return err
			})
			mu.Lock()
			defer mu.Unlock()
			if err != nil {
				d.recordFailure("records of %s: %v", ls.ID, err)
				return nil
			}
			h.Rows[ls.ID], h.Owners[ls.ID] = row, history.Changes
			return nil
		})
	}
	_ = g.Wait()
	if err := d.retryAdmin(ctx, func(ctx context.Context, a *admin.Client) (err error) {
		h.Migrations, err = a.Migrations(ctx, 0)
		return err
	}); err != nil {
		d.recordFailure("the list of migrations: %v", err)
	}
}

// readAllFinal reads every session through each node that does not own it. The client can reach
// only that node, so the node must relay the read to the owner.
func (d *demo) readAllFinal(ctx context.Context, h *checker.History) []checker.Final {
	var mu sync.Mutex
	var out []checker.Final
	for _, n := range d.cluster.Nodes {
		c, err := baton.Dial(
			ctx,
			baton.ClientConfig{Addrs: []string{n.User}, PKI: d.cluster.PKI, RelayOnly: true, Network: singleAddrNetwork{n.User}},
		)
		if err != nil {
			d.recordFailure("final reads through %s: %v", n.Name, err)
			continue
		}
		var g errgroup.Group
		g.SetLimit(readersMax)
		for _, k := range h.Keys {
			if h.Rows[k.Session].Owner == n.Name {
				continue
			}
			g.Go(func() error {
				r := checker.ReadFinal(ctx, c, k, n.Name, finalReadTimeout)
				mu.Lock()
				defer mu.Unlock()
				out = append(out, r)
				return nil
			})
		}
		_ = g.Wait()
		_ = c.Close()
	}
	return out
}

// verifyCluster runs the cluster's own verification, and records a failure if it finds a violation,
// misses a node, or shows different state hashes.
func (d *demo) verifyCluster(ctx context.Context) admin.Verdict {
	var v admin.Verdict
	err := d.retryAdmin(ctx, func(ctx context.Context, a *admin.Client) (err error) {
		v, err = a.Verify(ctx)
		return err
	})
	switch {
	case err != nil:
		d.recordFailure("verify: %v", err)
	case !v.OK:
		d.recordFailure("verify found %d violations", len(v.Violations))
	case len(v.Hashes) != localcluster.Size || len(v.Unreachable) > 0:
		d.recordFailure("verify compared %d of %d nodes", len(v.Hashes), localcluster.Size)
	}
	for _, s := range v.Hashes {
		if s.Hash != v.Hashes[0].Hash || s.Index != v.Hashes[0].Index {
			d.recordFailure(
				"state hashes differ: %s has %s at %d, %s has %s at %d",
				s.Node,
				s.Hash,
				s.Index,
				v.Hashes[0].Node,
				v.Hashes[0].Hash,
				v.Hashes[0].Index,
			)
		}
	}
	return v
}

// buildResult checks the history and combines all findings into the demo's result.
func (d *demo) buildResult(h *checker.History, v admin.Verdict, short bool) Result {
	found := checker.CheckHistory(h)
	took := h.FailoverDurations(d.outages)
	out := Result{
		Lost: found.Lost, Duplicated: found.Duplicated, DoubleOwned: found.DoubleOwned, StaleReads: found.StaleReads,
		Refused: found.Refused, Contradictions: found.Contradictions,
		Pivots: h.CountPivots(), Failovers: len(took),
		PivotPauseUS: checker.QuantilesOf(h.Pauses()), FailoverUS: checker.QuantilesOf(took),
		Sessions: len(h.Keys), AbortedMoves: int(d.mover.aborted.Load()),
		Drains: d.drains, Partitions: d.partitions, Kills: d.kills, Stalls: d.stalls, LeaderPauses: d.pauses, Rolled: d.rolled,
		FinalReads: len(h.Finals), Verify: v, Seed: d.Seed, Stream: d.stream,
	}
	out.DoubleOwned += max(0, v.DoubleOwned+v.Overlaps)
	out.AbortedWhy = map[string]int{}
	for _, m := range h.Migrations {
		if m.Why != "" {
			out.AbortedWhy[m.Why]++
		}
	}
	for _, o := range h.Ops {
		if !o.Acked {
			out.Unacked++
			continue
		}
		out.Acked++
		if o.Attempts > 1 {
			out.Retried++
		}
	}
	d.checkCoverage(&out, short)
	out.Violations = nonNil(slices.Concat(d.failures, found.Violations))
	out.OK = found.IsClean() && len(d.failures) == 0
	out.Verify.Hashes, out.Verify.Violations, out.Verify.Unreachable = nonNil(v.Hashes), nonNil(v.Violations), nonNil(v.Unreachable)
	return out
}

// checkCoverage records a failure for each minimum that the run missed, because a demo that did too
// little proves nothing. If short is set, the time ran out, and skipped phases are not failures.
func (d *demo) checkCoverage(out *Result, short bool) {
	need := func(ok bool, format string, args ...any) {
		if !ok {
			d.failures = append(d.failures, fmt.Sprintf(format, args...))
		}
	}
	need(out.Acked >= d.MinAcked, "only %d operations were acknowledged, of %d", out.Acked, d.MinAcked)
	need(out.Pivots >= d.MinPivots, "only %d pivots, of %d", out.Pivots, d.MinPivots)
	others := (localcluster.Size - 1) * out.Sessions
	need(out.FinalReads >= others, "only %d final reads, of %d", out.FinalReads, others)
	if short {
		return
	}
	need(out.Drains == 1, "no drain was completed")
	need(!d.Kill || !localcluster.CanPartition || out.Partitions == 1, "no node was cut off")
	need(!d.Kill || out.Kills >= 2 && out.Stalls >= 1, "%d of 2 nodes were killed, %d of 1 stalled past failover", out.Kills, out.Stalls)
	need(!d.Kill || out.LeaderPauses >= leaderPausesPerPhase, "%d of %d leaders were paused", out.LeaderPauses, leaderPausesPerPhase)
	need(!d.Kill || out.Failovers >= 1, "no session failed over")
	need(
		!d.RollingRestart || out.Rolled == localcluster.Size,
		"only %d of %d nodes were restarted gracefully",
		out.Rolled,
		localcluster.Size,
	)
}
