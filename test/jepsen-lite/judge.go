package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/test/bank"
	"github.com/baton-cluster/baton/test/jepsen-lite/check"
	"github.com/baton-cluster/baton/test/jepsen-lite/history"
	"github.com/baton-cluster/baton/test/jepsen-lite/proc"
)

// checkCluster heals, reads everything once more, and runs the checks that need the cluster.
func (t *torture) checkCluster(ctx context.Context, r *report) {
	heal, cancel := context.WithTimeout(ctx, recoverLimit)
	defer cancel()
	t.say("healing")
	if err := t.cluster.recover(heal); err != nil {
		t.complain(
			check.Violation{
				Check:  check.Undecided,
				Detail: fmt.Sprintf("the cluster is not whole within %v after all was healed: %v", recoverLimit, err),
			},
		)
	}
	if ctx.Err() != nil {
		return
	}
	bank.RetryHeldWork(heal, t.cluster.admin)
	timeouts := t.countUndecided()
	t.say("reading %d sessions", len(t.load.finished))
	by := history.BySession(t.rec.Ops())
	var accounts sync.WaitGroup
	accounts.Go(func() { r.Bank = t.finalBank(ctx) })
	accounts.Go(func() { r.Streams = t.finalTalks(ctx) })
	if t.http != nil {
		accounts.Go(func() { r.HTTP = new(t.http.judge(ctx, by)) })
	}
	t.finalReads(ctx, by)
	t.finalKeys(ctx, by)
	t.goneForGood(ctx)
	accounts.Wait()
	_ = t.cluster.collectOnce(ctx)
	r.Verify = t.verify(ctx)
	t.histories(ctx, t.rec.Ops())
	t.hasReadAll = ctx.Err() == nil && t.countUndecided() == timeouts
	t.grown(ctx)
}

func (t *torture) countUndecided() int {
	t.mu.Lock()
	defer t.mu.Unlock()
	return len(t.undecided)
}

// checkRecords runs the checks that need only what the run has recorded. limit bounds each search for a linearizable order.
func (t *torture) checkRecords(r *report, limit time.Duration) {
	ops := t.rec.Ops()
	t.say("checking %d operations", len(ops))
	t.complainOfRecords(check.Owners(ops, t.cluster.served(), t.cluster.nameOf())...)
	t.complainOfRecords(t.cluster.checkTerms()...)
	t.linear(ops, limit)
	if err := t.cluster.mesh.DropErr(); err != nil {
		t.complainOfRecords(check.Violation{Check: "harness", Detail: "the firewall: " + err.Error()})
	}
	r.Proofs = t.proofs()
	for _, d := range t.cluster.died() {
		t.complainOfRecords(check.Violation{Check: "crash", Detail: d})
	}
}

// judge returns the report. If ctx has ended, the run has ended early, and only its records are checked.
func (t *torture) judge(ctx context.Context) report {
	r := t.newReport()
	if ctx.Err() == nil {
		t.checkCluster(ctx, &r)
	}
	if ctx.Err() == nil {
		t.checkRecords(&r, searchLimit)
	} else {
		t.skipped = append(t.skipped, "the final reads, because the run has ended early")
		t.checkRecords(&r, shortSearchLimit)
	}
	ops, served := t.rec.Ops(), t.cluster.served()
	t.mu.Lock()
	defer t.mu.Unlock()
	r.DurationUS = t.rec.Now() / 1000
	r.Sessions, r.Ops, r.Counts = len(t.load.finished), len(ops), t.counts
	r.Keys, r.KeyCounts = len(t.keys.keys), t.keyCounts
	r.Leased, r.Tally, r.Size, r.Skipped = leased(ops), t.load.tally, t.size, t.skipped
	r.Epochs, r.OwnershipIntervals, r.LatencyUS = epochs(ops), len(served), latency(ops)
	r.Overload = t.shed
	r.Faults, r.Spans = t.faults, t.spans
	r.Violations = append([]check.Violation{}, t.violations...)
	r.Undecided = append([]check.Violation{}, t.undecided...)
	r.Alarms, r.LateUS = len(t.late), quantiles(t.late)
	r.TooBusy, r.DelayUS = t.tooBusy, t.delay.longestDelay().Microseconds()
	if t.interrupted.Load() {
		r.Undecided = append(r.Undecided, check.Violation{Check: check.Undecided, Detail: "the run was interrupted"})
	}
	r.Verdict = t.sumUp(r, ops)
	r.OK = r.Verdict.Result == passed
	return r
}

// finalReads reads every session once more, through another client than the one
// that opened it, and holds the ledgers against what is there.
func (t *torture) finalReads(ctx context.Context, by map[string][]history.Op) {
	queue := make(chan *lane)
	var wg sync.WaitGroup
	for range 8 {
		wg.Add(1)
		go func() {
			defer wg.Done()
			for n := range queue {
				t.finalRead(ctx, n, by[n.id])
			}
		}()
	}
	for _, n := range t.load.finished {
		queue <- n
	}
	close(queue)
	wg.Wait()
}

func (t *torture) finalRead(ctx context.Context, n *lane, ops []history.Op) {
	limited, cancel := context.WithTimeout(ctx, finalLimit)
	defer cancel()
	if n.kind == pushes {
		t.finalPushes(ctx, n, ops)
		return
	}
	s, err := t.load.clients[(n.home+1)%len(t.load.clients)].Resume(limited, n.id, n.secret)
	if err != nil {
		t.complain(
			check.Violation{
				Check:   classify("unavailable", err),
				Session: n.id,
				Detail:  fmt.Sprintf("cannot be resumed within %v after healing: %v", finalLimit, err),
			},
		)
		return
	}
	n.adopt(s)
	_, client := n.current()
	if n.kind == items {
		t.finalItems(limited, n, ops)
		return
	}
	if n.kind == alarms {
		t.finalAlarms(ctx, n, s, ops)
		return
	}
	keys := map[slotKind][]string{counter: {"n"}, theft: {"n"}, revoking: {"n"}, register: {"r"}, shared: {"r"}}[n.kind]
	if n.kind == appends {
		for k := range n.lists + 1 {
			keys = append(keys, listKey(k))
		}
	}
	for _, key := range keys {
		value, ok := n.get(s, client, key)
		if !ok { // lane.note has reported any error but a timeout
			t.complain(check.Violation{Check: check.Undecided, Session: n.id, Detail: "no final read of " + key})
			continue
		}
		t.ledger(n, key, value, ops)
	}
}

// ledger holds what was acknowledged of one key against its final value.
func (t *torture) ledger(n *lane, key, value string, all []history.Op) {
	var ops []history.Op
	for _, op := range all {
		if op.Key == key {
			ops = append(ops, op)
		}
	}
	counts := check.Tally(ops)
	var bad []check.Violation
	switch n.kind {
	case counter, theft, revoking:
		sum, err := strconv.ParseInt("0"+value, 10, 64)
		if err != nil {
			bad = append(bad, check.Violation{Check: "lost", Session: n.id, Detail: "the counter ends as " + value})
			break
		}
		counts, bad = check.Counter(n.id, ops, sum)
	case appends:
		var list []string
		if value != "" {
			list = strings.Split(value, ",")
		}
		counts, bad = check.Appends(n.id, ops, list, element)
	}
	t.add(counts)
	t.complain(bad...)
}

func (t *torture) add(c check.Counts) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.counts.Add(c)
}

// finalPushes checks that every acknowledged push of the lane has arrived. Pushes arrive in order, so it
// makes one more and waits for that one.
func (t *torture) finalPushes(ctx context.Context, n *lane, ops []history.Op) {
	ctx, cancel := context.WithTimeout(ctx, finalLimit)
	defer cancel()
	s, client := n.current()
	last := n.push(s, client, rand.New(rand.NewPCG(t.seed, 5<<20)))
	err := proc.Poll(ctx, 100*time.Millisecond, func() error {
		if !slices.ContainsFunc(t.pushesOf(n), func(p history.Received) bool { return p.Payload == last.Arg }) {
			return errors.New("the last push is missing")
		}
		return nil
	})
	counts, bad := check.Pushes(n.id, append(slices.Clip(ops), last), t.pushesOf(n))
	if err != nil {
		counts, bad = excuseMissing(n.id, "pushes have not arrived", counts, bad)
	}
	t.add(counts)
	t.complain(bad...)
}

// excuseMissing corrects the results of a ledger whose time has run out: what is missing is undecided, and not lost.
func excuseMissing(session, what string, counts check.Counts, bad []check.Violation) (check.Counts, []check.Violation) {
	bad = slices.DeleteFunc(bad, func(v check.Violation) bool { return v.Check == "lost" })
	counts.Lost = 0
	return counts, append(bad, check.Violation{Check: check.Undecided, Session: session, Detail: "its last " + what + " in time"})
}

func (t *torture) pushesOf(n *lane) []history.Received {
	var out []history.Received
	for _, p := range t.rec.Pushes() {
		if p.Session == n.id {
			out = append(out, p)
		}
	}
	return out
}

// expiryLimit is how long sessions may be there still that were left before the
// healing: their TTL, the leader's next tick, and paced expiry.
const expiryLimit = time.Minute

// askLimit is what one question of many to the cluster may take on a slow machine.
const askLimit = 100 * time.Millisecond

// goneForGood waits until every session that was closed, or left to expire, has
// ended.
func (t *torture) goneForGood(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, expiryLimit+time.Duration(len(t.load.gone))*askLimit)
	defer cancel()
	for _, g := range t.load.gone {
		err := proc.Poll(ctx, 500*time.Millisecond, func() error {
			s, err := t.cluster.admin.Session(ctx, g.id)
			switch baton.CodeOf(err).String() {
			case "unknown_session", "session_closed", "session_expired":
				return nil
			case "ok":
				err = fmt.Errorf("it is there, in epoch %d", s.Epoch)
			}
			return err
		})
		switch {
		case err == nil:
		case g.expires:
			t.complain(check.Violation{Check: classify("not expired", err), Session: g.id, Detail: "left to expire: " + err.Error()})
		default:
			t.complain(check.Violation{Check: classify("not gone", err), Session: g.id, Detail: "closed: " + err.Error()})
		}
	}
}

// verify asks the cluster for its own verdict, until every node could be asked.
func (t *torture) verify(ctx context.Context) admin.Verdict {
	ctx, cancel := context.WithTimeout(ctx, verifyLimit)
	defer cancel()
	var v admin.Verdict
	err := proc.Poll(ctx, 500*time.Millisecond, func() error {
		var err error
		v, err = t.cluster.admin.Verify(ctx)
		if err == nil && (len(v.Unreachable) > 0 || len(v.Hashes) < t.cluster.started) {
			err = fmt.Errorf("%d of %d hashes, %v unreachable", len(v.Hashes), t.cluster.started, v.Unreachable)
		}
		return err
	})
	if err != nil {
		t.complain(check.Violation{Check: check.Undecided, Detail: "the comparison of the nodes' copies: " + err.Error()})
	}
	for _, d := range v.Violations {
		t.complain(check.Violation{Check: "verify", Detail: d})
	}
	for i := 1; i < len(v.Hashes); i++ {
		if g, h := v.Hashes[i-1], v.Hashes[i]; g.Cell == h.Cell && g.Index == h.Index && g.Hash != h.Hash {
			t.complain(
				check.Violation{
					Check:  "hashes",
					Detail: fmt.Sprintf("at index %d %s has %s, %s has %s", h.Index, g.Node, g.Hash, h.Node, h.Hash),
				},
			)
		}
	}
	return v
}

// histories checks every session's ownership history.
func (t *torture) histories(ctx context.Context, ops []history.Op) {
	ctx, cancel := context.WithTimeout(ctx, verifyLimit+time.Duration(len(t.load.finished))*askLimit)
	defer cancel()
	by, names := history.BySession(ops), t.cluster.nameOf()
	for _, n := range t.load.finished {
		e, err := t.cluster.admin.Explain(ctx, n.id)
		if err != nil {
			t.complain(
				check.Violation{Check: classify("explain", err), Session: n.id, Detail: "its owners cannot be listed: " + err.Error()},
			)
			continue
		}
		var changes []check.Change
		for _, c := range e.Changes {
			owner := c.Owner
			if name := names[owner]; name != "" { // a removed server has only its id left
				owner = name
			}
			node, _ := t.cluster.index(owner) // check.Epochs finds unknown owners
			changes = append(changes, check.Change{
				Epoch:  c.Epoch,
				Owner:  owner,
				Cell:   t.cluster.cellOf(node),
				Index:  c.Index,
				Fenced: strings.HasPrefix(c.Reason, "owner fenced"),
			})
		}
		t.complain(check.Epochs(n.id, changes, by[n.id])...)
		t.complain(check.Leases(n.id, changes, by[n.id])...)
	}
}

// linear checks all sessions, as many at once as there are processors.
func (t *torture) linear(ops []history.Op, limit time.Duration) {
	queue := make(chan []history.Op)
	var wg sync.WaitGroup
	for range runtime.NumCPU() {
		wg.Add(1)
		go func() {
			defer wg.Done()
			for part := range queue {
				t.complainOfRecords(check.Linear(part, limit)...)
			}
		}()
	}
	for _, part := range history.BySession(ops) {
		queue <- part
	}
	close(queue)
	wg.Wait()
}

func epochs(ops []history.Op) int {
	seen := map[string]bool{}
	for i := range ops {
		if op := &ops[i]; op.Epoch > 0 {
			seen[op.Session+" "+strconv.FormatUint(op.Epoch, 10)] = true
		}
	}
	return len(seen)
}

func leased(ops []history.Op) (n int) {
	for i := range ops {
		if ops[i].Leased {
			n++
		}
	}
	return n
}

func latency(ops []history.Op) admin.Quantiles {
	var all []time.Duration
	for i := range ops {
		if ops[i].Outcome == history.OK {
			all = append(all, time.Duration(ops[i].Return-ops[i].Call))
		}
	}
	return quantiles(all)
}

// quantiles are in microseconds.
func quantiles(all []time.Duration) admin.Quantiles {
	if len(all) == 0 {
		return admin.Quantiles{}
	}
	slices.Sort(all)
	return admin.Quantiles{
		P50: all[len(all)/2].Microseconds(),
		P99: all[len(all)*99/100].Microseconds(),
		Max: all[len(all)-1].Microseconds(),
	}
}
