package demo

import (
	"context"
	"fmt"
	"sort"
	"syscall"
	"time"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/lab/checker"
	"github.com/baton-cluster/baton/lab/localcluster"
	"github.com/baton-cluster/baton/lab/workload"
)

const (
	// settleTimeout is how long pending calls may take to complete after the load ends.
	// settleTimeoutFailed applies instead if the demo has already failed.
	settleTimeout       = 15 * time.Second
	settleTimeoutFailed = 3 * time.Second
	// serveTimeout is how long the sessions of a dead node may go unserved before the demo fails.
	// Baton promises 5 s; the margin is for busy machines, and the actual time is reported.
	serveTimeout = 15 * time.Second
	// healthyTimeout is how long the cluster may take to become healthy after a node restarts.
	healthyTimeout = 20 * time.Second
	// retryEvery is the pause before an admin request is retried.
	retryEvery = 100 * time.Millisecond
	pollEvery  = 20 * time.Millisecond
	// paceLead is how long the load runs in a burst, or idles, before a fault is injected.
	paceLead = 300 * time.Millisecond
	// leaderPause is how long a leader is suspended: long enough for the other nodes to elect a new
	// leader, and too short for them to fence the suspended node.
	leaderPause = 1200 * time.Millisecond
	// leaderPausesPerPhase is how many leaders are suspended in a row. It takes several attempts to
	// suspend a leader between a commit and its response, which is the only way to get a request
	// into the log twice.
	leaderPausesPerPhase = 4
	// extraFaultTime is how much of the demo's duration must remain for one more fault to be
	// injected.
	extraFaultTime = 12 * time.Second
	// observersMax limits the number of sessions that are read at a suspended node.
	observersMax = 6
)

// runPhases injects each kind of fault once, and repeats some of them while time remains. The first faults hit the node
// that sends the stream, whose tokens are printed meanwhile.
func (d *demo) runPhases(ctx context.Context) {
	begun := time.Now()
	workload.Sleep(ctx, min(2*time.Second, d.Duration/6))
	shown := []func(context.Context, *localcluster.Node){d.drainNode}
	if d.Kill && localcluster.CanPartition {
		shown = append(shown, d.cutOffNode)
	}
	if d.Kill {
		shown = append(shown, d.killNode)
	}
	d.progress.PrintLine("stream", "one more client gets a text on one stream, token by token")
	for i, fault := range shown {
		if !d.shouldStop(ctx) {
			d.showAnswer(ctx, Prompts[i], fault)
		}
	}
	d.progress.PrintLine("stream", "it goes on until the end of the demo, but is no longer printed")
	defer d.keepStreaming(ctx)()

	killLeader := func(ctx context.Context) { d.killByRole(ctx, true) }
	killOtherRole := func(ctx context.Context) { d.killByRole(ctx, !d.killedLeader) }
	var phases []func(context.Context)
	if d.Kill {
		phases = append(phases, killOtherRole, d.pauseLeaders, d.stallNode)
	}
	if d.RollingRestart {
		phases = append(phases, d.restartAll)
	}
	for _, phase := range phases {
		if d.shouldStop(ctx) {
			break
		}
		phase(ctx)
		workload.Sleep(ctx, time.Second)
	}
	again := []func(context.Context){killLeader, d.pauseLeaders, d.stallNode}
	for i := 0; d.Kill && !d.shouldStop(ctx) && time.Since(begun)+extraFaultTime < d.Duration; i++ {
		again[i%len(again)](ctx)
		workload.Sleep(ctx, time.Second)
	}
	d.waitForMinimums(ctx, begun)
}

// shouldStop reports whether to stop injecting faults, because the time is up or the demo has
// already failed. It records failed calls as a failure.
func (d *demo) shouldStop(ctx context.Context) bool {
	if n := d.ledger.FailedOps(); n > 0 && len(d.failures) == 0 {
		d.recordFailure("%d calls failed", n)
	}
	return ctx.Err() != nil || len(d.failures) > 0
}

// waitForMinimums lets the load and the moves continue until the requested duration and the minimum
// numbers of operations and pivots are reached.
func (d *demo) waitForMinimums(ctx context.Context, begun time.Time) {
	printed := false
	for !d.shouldStop(ctx) {
		enough := d.mover.movedCount() >= d.MinPivots+d.MinPivots/10 && d.ledger.AckedOps() >= d.MinAcked+d.MinAcked/10
		if enough && time.Since(begun) >= d.Duration {
			return
		}
		if !printed {
			d.progress.PrintLine("load", "healed; more moves under load")
			printed = true
		}
		workload.Sleep(ctx, 10*pollEvery)
	}
}

// drainNode drains a node and then undrains it.
func (d *demo) drainNode(ctx context.Context, n *localcluster.Node) {
	d.mover.setExcluded(n.Name, true)
	defer d.mover.setExcluded(n.Name, false)
	var report admin.DrainReport
	ctx, cancel := context.WithTimeout(ctx, healthyTimeout)
	defer cancel()
	err := d.cluster.WithAdmin(ctx, func(ctx context.Context, a *admin.Client) (err error) {
		report, err = a.Drain(ctx, n.Name, admin.DrainOptions{}, func(admin.DrainReport) {})
		return err
	})
	if err != nil {
		d.recordFailure("drain of %s: %v", n.Name, err)
		return
	}
	if report.Lost != 0 || report.Duplicated != 0 || report.Remaining != 0 {
		d.recordFailure("drain of %s: %d lost, %d duplicated, %d remaining", n.Name, report.Lost, report.Duplicated, report.Remaining)
	}
	d.progress.PrintLine(
		"drain",
		"%s has moved its %d sessions, pause %s p50, %s at most; it finishes its running task",
		n.Name,
		report.Moved,
		FormatMicros(report.PauseUS.P50),
		FormatMicros(report.PauseUS.Max),
	)
	d.drains++
	if err := d.retryAdmin(ctx, func(ctx context.Context, a *admin.Client) error { return a.Undrain(ctx, n.Name) }); err != nil {
		d.recordFailure("undrain of %s: %v", n.Name, err)
	}
}

// retryAdmin calls fn with an admin client, and retries while the cluster is unreachable or has no
// leader.
func (d *demo) retryAdmin(ctx context.Context, fn func(context.Context, *admin.Client) error) error {
	for {
		try, cancel := context.WithTimeout(ctx, localcluster.AdminTimeout)
		err := d.cluster.WithAdmin(try, fn)
		cancel()
		if err == nil || ctx.Err() != nil || !localcluster.IsUnreachable(err) {
			return err
		}
		workload.Sleep(ctx, retryEvery)
	}
}

// waitForVictim waits until there is a node that owns sessions and is the leader, or a follower if
// leader is false, and returns that node.
func (d *demo) waitForVictim(ctx context.Context, leader bool) (*localcluster.Node, error) {
	var last error
	for wait := time.NewTimer(serveTimeout); ; workload.Sleep(ctx, pollEvery) {
		st, err := d.cluster.Status(ctx)
		if err == nil {
			if n := d.pickVictim(st, leader); n != nil {
				return n, nil
			}
			last = fmt.Errorf("no suitable node owns sessions (leader %q)", st.Leader)
		} else {
			last = err
		}
		select {
		case <-ctx.Done():
			return nil, last
		case <-wait.C:
			return nil, last
		default:
		}
	}
}

// pickVictim returns the leader, or if leader is false the follower with the most sessions. It
// returns nil if there is no leader or the node owns no sessions.
func (d *demo) pickVictim(st admin.Status, leader bool) *localcluster.Node {
	if st.Leader == "" {
		return nil
	}
	nodes := append([]*localcluster.Node(nil), d.cluster.Nodes...)
	sort.Slice(nodes, func(i, j int) bool {
		return len(d.ledger.SessionsOwnedBy(nodes[i].Name)) > len(d.ledger.SessionsOwnedBy(nodes[j].Name))
	})
	for _, n := range nodes {
		if (n.Name == st.Leader) == leader && len(d.ledger.SessionsOwnedBy(n.Name)) > 0 {
			return n
		}
	}
	return nil
}

// recordOutage records the time and the sessions of n. Call it right before n is cut off, killed or
// suspended.
func (d *demo) recordOutage(n *localcluster.Node) checker.Outage {
	o := checker.Outage{Node: n.Name, Owned: d.ledger.SessionsOwnedBy(n.Name), AtUS: d.ledger.Now()}
	d.outages = append(d.outages, o)
	return o
}

// waitServed waits until each session of an outage is served under a later epoch. On a timeout it
// records a failure and returns false.
func (d *demo) waitServed(ctx context.Context, o checker.Outage) bool {
	ctx, cancel := context.WithTimeout(ctx, serveTimeout)
	defer cancel()
	for d.ledger.CountMoved(o.Owned) < len(o.Owned) {
		if ctx.Err() != nil {
			d.recordFailure(
				"%d of the %d sessions of %s were not served again within %s",
				len(o.Owned)-d.ledger.CountMoved(o.Owned),
				len(o.Owned),
				o.Node,
				serveTimeout,
			)
			return false
		}
		workload.Sleep(ctx, pollEvery)
	}
	return true
}

// cutOffNode isolates a node from the other nodes, waits until those serve its sessions, and heals the partition.
func (d *demo) cutOffNode(ctx context.Context, n *localcluster.Node) {
	d.mover.setExcluded(n.Name, true)
	defer d.mover.setExcluded(n.Name, false)
	o := d.recordOutage(n)
	d.cluster.CutOff(n)
	d.progress.PrintLine("cut off", "%s, owner of %d sessions, reaches its clients but no other node", n.Name, len(o.Owned))
	if d.waitServed(ctx, o) {
		d.partitions++
		d.progress.PrintLine("cut off", "all %d sessions are served again after %s", len(o.Owned), FormatMicros(d.ledger.Now()-o.AtUS))
	}
	d.cluster.Heal(n)
	if err := d.cluster.WaitHealthy(ctx, healthyTimeout); err != nil {
		if ctx.Err() == nil {
			d.recordFailure("after the partition of %s: %v", n.Name, err)
		}
		return
	}
	d.progress.PrintLine("heal", "%s is back, the cluster is healthy", n.Name)
}

// killByRole kills the leader, or if leader is false a follower, once that node owns sessions.
func (d *demo) killByRole(ctx context.Context, leader bool) {
	if ctx.Err() != nil {
		return
	}
	n, err := d.waitForVictim(ctx, leader)
	if err != nil {
		d.recordFailure("no node to kill: %v", err)
		return
	}
	d.killNode(ctx, n)
}

// killNode kills a node with SIGKILL during a burst of calls, waits for the failover, and restarts the node.
func (d *demo) killNode(ctx context.Context, n *localcluster.Node) {
	var st admin.Status
	err := d.retryAdmin(ctx, func(ctx context.Context, a *admin.Client) (err error) {
		st, err = a.Status(ctx)
		return err
	})
	if err != nil {
		d.recordFailure("before the kill of %s: %v", n.Name, err)
		return
	}
	d.killedLeader = st.Leader == n.Name
	what := "a follower"
	if d.killedLeader {
		what = "the leader"
	}
	d.recorder.collect(ctx)
	d.mover.setExcluded(n.Name, true)
	defer d.mover.setExcluded(n.Name, false)
	d.load.Pace.Store(workload.PaceBurst)
	workload.Sleep(ctx, paceLead)
	d.cluster.SetUnreachable(n.Name, true)
	o := d.recordOutage(n)
	n.Process.Kill()
	d.load.Pace.Store(workload.PaceSteady)
	d.kills++
	d.progress.PrintLine("kill -9", "%s, %s and owner of %d sessions", n.Name, what, len(o.Owned))
	if d.waitServed(ctx, o) {
		d.progress.PrintLine("kill -9", "all %d sessions are served again after %s", len(o.Owned), FormatMicros(d.ledger.Now()-o.AtUS))
	}
	d.restartNode(ctx, n)
}

// restartNode starts a node's process again, and reports whether the cluster became healthy.
func (d *demo) restartNode(ctx context.Context, n *localcluster.Node) bool {
	defer d.cluster.SetUnreachable(n.Name, false)
	if err := d.cluster.StartNode(n); err != nil {
		d.recordFailure("%v", err)
		return false
	}
	if err := d.cluster.WaitHealthy(ctx, healthyTimeout); err != nil {
		if ctx.Err() == nil {
			d.recordFailure("after the restart of %s: %v", n.Name, err)
		}
		return false
	}
	d.progress.PrintLine("restart", "%s is back, the cluster is healthy", n.Name)
	return true
}

// stallNode suspends a node with SIGSTOP until its sessions have failed over, and then resumes it.
// Meanwhile observers send reads to the suspended node. After resuming, the node must notice that
// it has lost the sessions, and must not serve these reads from its stale state.
func (d *demo) stallNode(ctx context.Context) {
	if ctx.Err() != nil {
		return
	}
	n, err := d.waitForVictim(ctx, false)
	if err != nil {
		d.recordFailure("no node to stop: %v", err)
		return
	}
	d.mover.setExcluded(n.Name, true)
	defer d.mover.setExcluded(n.Name, false)
	watch := d.attachObservers(ctx, n)
	defer watch.close()
	d.recorder.collect(ctx)
	pace := workload.PaceIdle
	if d.stalls%2 == 1 {
		pace = workload.PaceBurst
	}
	d.load.Pace.Store(pace)
	workload.Sleep(ctx, paceLead)
	d.cluster.SetUnreachable(n.Name, true)
	defer d.cluster.SetUnreachable(n.Name, false)
	o := d.recordOutage(n)
	err = n.Process.Signal(syscall.SIGSTOP)
	d.load.Pace.Store(workload.PaceSteady)
	if err != nil {
		d.recordFailure("stopping %s: %v", n.Name, err)
		return
	}
	d.progress.PrintLine("stop", "%s with %d sessions; %d clients know no other node", n.Name, len(o.Owned), len(watch.sessions))
	served := d.waitServed(ctx, o)
	watch.startReads(ctx)
	if err := n.Process.Signal(syscall.SIGCONT); err != nil {
		d.recordFailure("waking %s: %v", n.Name, err)
		return
	}
	if served {
		d.stalls++
		d.progress.PrintLine("continue", "%s woke up %s later; its sessions have new owners", n.Name, FormatMicros(d.ledger.Now()-o.AtUS))
	}
	if !watch.waitReads(serveTimeout) {
		d.recordFailure("reads that waited at %s got no response within %s after it was resumed", n.Name, serveTimeout)
	}
	if err := d.cluster.WaitHealthy(ctx, healthyTimeout); err != nil && ctx.Err() == nil {
		d.recordFailure("after %s woke up: %v", n.Name, err)
	}
}

// pauseLeaders suspends several leaders, one after the other.
func (d *demo) pauseLeaders(ctx context.Context) {
	before := d.pauses
	for range leaderPausesPerPhase {
		if !d.shouldStop(ctx) {
			d.pauseLeader(ctx)
		}
	}
	d.progress.PrintLine("pause", "%d leaders paused in turn, for %s each, and another one elected", d.pauses-before, leaderPause)
}

// pauseLeader suspends the leader during a burst of calls, until the other nodes have elected a new
// one. Its last log entries may or may not be committed, so all pending requests must be retried.
func (d *demo) pauseLeader(ctx context.Context) {
	if ctx.Err() != nil {
		return
	}
	n, err := d.waitForVictim(ctx, true)
	if err != nil {
		d.recordFailure("no leader to pause: %v", err)
		return
	}
	d.load.Pace.Store(workload.PaceBurst)
	workload.Sleep(ctx, paceLead)
	d.cluster.SetUnreachable(n.Name, true)
	defer d.cluster.SetUnreachable(n.Name, false)
	err = n.Process.Signal(syscall.SIGSTOP)
	d.load.Pace.Store(workload.PaceSteady)
	if err != nil {
		d.recordFailure("pausing %s: %v", n.Name, err)
		return
	}
	workload.Sleep(ctx, leaderPause)
	if err := n.Process.Signal(syscall.SIGCONT); err != nil {
		d.recordFailure("waking %s: %v", n.Name, err)
		return
	}
	d.pauses++
	if err := d.cluster.WaitHealthy(ctx, healthyTimeout); err != nil && ctx.Err() == nil {
		d.recordFailure("after %s was paused: %v", n.Name, err)
	}
}

// restartAll restarts all nodes gracefully, one at a time, as a deploy does.
func (d *demo) restartAll(ctx context.Context) {
	for _, i := range d.rng.Perm(localcluster.Size) {
		if d.shouldStop(ctx) {
			return
		}
		n := d.cluster.Nodes[i]
		if n.Process == nil {
			d.recordFailure("%s did not come back before, so it cannot be restarted", n.Name)
			continue
		}
		d.recorder.collect(ctx)
		d.mover.setExcluded(n.Name, true)
		d.progress.PrintLine("roll", "SIGTERM to %s, with %d sessions", n.Name, len(d.ledger.SessionsOwnedBy(n.Name)))
		d.cluster.SetUnreachable(n.Name, true)
		began := time.Now()
		err := n.Process.Terminate(localcluster.TerminateTimeout)
		if err != nil {
			d.recordFailure("%s did not stop gracefully: %v: %s", n.Name, err, n.Process.Tail(2))
		}
		d.progress.PrintLine("roll", "%s stopped %s later", n.Name, time.Since(began).Round(time.Millisecond))
		back := d.restartNode(ctx, n)
		d.mover.setExcluded(n.Name, false)
		if err == nil && back {
			d.rolled++
		}
	}
}
