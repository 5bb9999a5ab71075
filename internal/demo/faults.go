package demo

import (
	"context"
	"fmt"
	"sort"
	"syscall"
	"time"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/internal/lab/checker"
	"github.com/baton-cluster/baton/internal/lab/localcluster"
	"github.com/baton-cluster/baton/internal/lab/workload"
)

const (
	// settleMax is how long calls may take to be answered once the load ends, and
	// settleFailed how long they get once the demo has failed.
	settleMax    = 15 * time.Second
	settleFailed = 3 * time.Second
	// serveWithin is how long the sessions of a dead node may be without service:
	// the promise is 5 s, a busy two-core machine gets more before the demo calls
	// it a fault; the time that it took is reported.
	serveWithin = 15 * time.Second
	// healthyWithin is how long a restarted node may take to be whole again.
	healthyWithin = 20 * time.Second
	// retryEvery is the pause before an admin request is retried.
	retryEvery = 100 * time.Millisecond
	pollEvery  = 20 * time.Millisecond
	// paceFor is how long lanes hurry, or hush, before a fault.
	paceFor = 300 * time.Millisecond
	// pauseLeaderFor is long enough for the others to elect a leader, and too
	// short for them to give up the paused worker.
	pauseLeaderFor = 1200 * time.Millisecond
	// pausesEach is how often leaders are paused in a row. A request reaches the
	// log twice only if the leader is lost between the commit and the answer:
	// within milliseconds.
	pausesEach = 4
	// againWithin is what one more fault may take of the time that is left.
	againWithin = 12 * time.Second
	// observersMax bounds the clients that wait at a stopped node.
	observersMax = 6
)

// drive is the demo's story.
func (d *demo) drive(ctx context.Context) {
	begun := time.Now()
	workload.Sleep(ctx, min(6*time.Second, d.Duration/6))
	killFollower := func(ctx context.Context) { d.killNode(ctx, false) }
	killLeader := func(ctx context.Context) { d.killNode(ctx, true) }
	story := []func(context.Context){d.drain}
	if d.Kill {
		story = append(story, killFollower, killLeader, d.pauseLeaders, d.stall)
	}
	if d.RollingRestart {
		story = append(story, d.rollAll)
	}
	for _, phase := range story {
		if d.over(ctx) {
			break
		}
		phase(ctx)
		workload.Sleep(ctx, time.Second)
	}
	again := []func(context.Context){killLeader, d.pauseLeaders, d.stall}
	for i := 0; d.Kill && !d.over(ctx) && time.Since(begun)+againWithin < d.Duration; i++ {
		again[i%len(again)](ctx)
		workload.Sleep(ctx, time.Second)
	}
	d.topUp(ctx, begun)
}

// over reports whether to stop injecting faults: the time is up, or something
// has already gone wrong that the verdict will report.
func (d *demo) over(ctx context.Context) bool {
	if n := d.ledger.FailedOps(); n > 0 && len(d.faults) == 0 {
		d.fault("%d calls failed", n)
	}
	return ctx.Err() != nil || len(d.faults) > 0
}

// topUp goes on until the demanded duration and numbers are reached.
func (d *demo) topUp(ctx context.Context, begun time.Time) {
	said := false
	for !d.over(ctx) {
		enough := d.mover.done() >= d.MinPivots+d.MinPivots/10 && d.ledger.AckedOps() >= d.MinAcked+d.MinAcked/10
		if enough && time.Since(begun) >= d.Duration {
			return
		}
		if !said {
			d.show.line("load", "healed; more moves under load")
			said = true
		}
		workload.Sleep(ctx, 10*pollEvery)
	}
}

// drain moves everything off one node, and lets it have sessions again.
func (d *demo) drain(ctx context.Context) {
	if ctx.Err() != nil {
		return
	}
	n := d.cluster.Nodes[d.rng.IntN(localcluster.Size)]
	d.show.line("drain", "moving every session off %s", n.Name)
	d.mover.avoid(n.Name, true)
	defer d.mover.avoid(n.Name, false)
	var report admin.DrainReport
	ctx, cancel := context.WithTimeout(ctx, healthyWithin)
	defer cancel()
	err := d.cluster.WithAdmin(ctx, func(ctx context.Context, a *admin.Client) (err error) {
		report, err = a.Drain(ctx, n.Name, admin.DrainOptions{}, func(admin.DrainReport) {})
		return err
	})
	if err != nil {
		d.fault("drain of %s: %v", n.Name, err)
		return
	}
	if report.Lost != 0 || report.Duplicated != 0 || report.Remaining != 0 {
		d.fault("drain of %s: %d lost, %d duplicated, %d remaining", n.Name, report.Lost, report.Duplicated, report.Remaining)
	}
	d.show.line("drain", "%s is empty: %d moved, pause %s p50, %s at most", n.Name, report.Moved, FormatMicros(report.PauseUS.P50), FormatMicros(report.PauseUS.Max))
	d.drains++
	if err := d.retry(ctx, func(ctx context.Context, a *admin.Client) error { return a.Undrain(ctx, n.Name) }); err != nil {
		d.fault("undrain of %s: %v", n.Name, err)
	}
}

// retry asks until there is an answer: the cluster may have no leader at the
// moment.
func (d *demo) retry(ctx context.Context, fn func(context.Context, *admin.Client) error) error {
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

// victim picks a node that owns sessions: the leader, or one that is not.
func (d *demo) victim(ctx context.Context, leader bool) (*localcluster.Node, error) {
	var last error
	for wait := time.NewTimer(serveWithin); ; workload.Sleep(ctx, pollEvery) {
		st, err := d.cluster.Status(ctx)
		if err == nil {
			if n := d.pick(st, leader); n != nil {
				return n, nil
			}
			last = fmt.Errorf("no node with sessions to break (leader %q)", st.Leader)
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

func (d *demo) pick(st admin.Status, leader bool) *localcluster.Node {
	if st.Leader == "" {
		return nil
	}
	nodes := append([]*localcluster.Node(nil), d.cluster.Nodes...)
	sort.Slice(nodes, func(i, j int) bool { return len(d.ledger.Owned(nodes[i].Name)) > len(d.ledger.Owned(nodes[j].Name)) })
	for _, n := range nodes {
		if (n.Name == st.Leader) == leader && len(d.ledger.Owned(n.Name)) > 0 {
			return n
		}
	}
	return nil
}

// outage notes that a node goes away now. Call it right before.
func (d *demo) outage(n *localcluster.Node) checker.Outage {
	o := checker.Outage{Node: n.Name, Owned: d.ledger.Owned(n.Name), AtUS: d.ledger.Now()}
	d.outages = append(d.outages, o)
	return o
}

// served waits until all sessions of an outage answer under a later epoch.
func (d *demo) served(ctx context.Context, o checker.Outage) bool {
	ctx, cancel := context.WithTimeout(ctx, serveWithin)
	defer cancel()
	for d.ledger.CountMoved(o.Owned) < len(o.Owned) {
		if ctx.Err() != nil {
			d.fault("%d of the %d sessions of %s were not served again within %s", len(o.Owned)-d.ledger.CountMoved(o.Owned), len(o.Owned), o.Node, serveWithin)
			return false
		}
		workload.Sleep(ctx, pollEvery)
	}
	return true
}

// killNode kills a node that owns sessions with SIGKILL, in the middle of as
// much as the clients can have outstanding, and starts it again.
func (d *demo) killNode(ctx context.Context, leader bool) {
	if ctx.Err() != nil {
		return
	}
	n, err := d.victim(ctx, leader)
	if err != nil {
		d.fault("no node to kill: %v", err)
		return
	}
	what := "a follower"
	if leader {
		what = "the leader"
	}
	d.recorder.now(ctx)
	d.mover.avoid(n.Name, true)
	defer d.mover.avoid(n.Name, false)
	d.load.Pace.Store(workload.PaceBurst)
	workload.Sleep(ctx, paceFor)
	d.cluster.SetUnreachable(n.Name, true)
	o := d.outage(n)
	n.Process.Kill()
	d.load.Pace.Store(workload.PaceSteady)
	d.kills++
	d.show.line("kill -9", "%s, %s and owner of %d sessions", n.Name, what, len(o.Owned))
	if d.served(ctx, o) {
		d.show.line("kill -9", "all %d sessions answer again after %s", len(o.Owned), FormatMicros(d.ledger.Now()-o.AtUS))
	}
	d.restart(ctx, n)
}

// restart starts a node's process again and waits until the cluster is whole.
func (d *demo) restart(ctx context.Context, n *localcluster.Node) bool {
	defer d.cluster.SetUnreachable(n.Name, false)
	if err := d.cluster.StartNode(n); err != nil {
		d.fault("%v", err)
		return false
	}
	if err := d.cluster.WaitHealthy(ctx, healthyWithin); err != nil {
		if ctx.Err() == nil {
			d.fault("after the restart of %s: %v", n.Name, err)
		}
		return false
	}
	d.show.line("restart", "%s is back, the cluster is healthy", n.Name)
	return true
}

// stall stops a node that owns sessions with SIGSTOP until others have taken
// them over, and lets it go on: it must find out before it answers anybody.
// Clients that only know the stopped node wait there with reads that were sent
// after the take-over.
func (d *demo) stall(ctx context.Context) {
	if ctx.Err() != nil {
		return
	}
	n, err := d.victim(ctx, false)
	if err != nil {
		d.fault("no node to stop: %v", err)
		return
	}
	d.mover.avoid(n.Name, true)
	defer d.mover.avoid(n.Name, false)
	watch := d.observe(ctx, n)
	defer watch.close()
	d.recorder.now(ctx)
	pace := workload.PaceIdle
	if d.stalls%2 == 1 {
		pace = workload.PaceBurst
	}
	d.load.Pace.Store(pace)
	workload.Sleep(ctx, paceFor)
	d.cluster.SetUnreachable(n.Name, true)
	defer d.cluster.SetUnreachable(n.Name, false)
	o := d.outage(n)
	err = n.Process.Signal(syscall.SIGSTOP)
	d.load.Pace.Store(workload.PaceSteady)
	if err != nil {
		d.fault("stopping %s: %v", n.Name, err)
		return
	}
	d.show.line("stop", "%s with %d sessions; %d clients know no other node", n.Name, len(o.Owned), len(watch.sessions))
	served := d.served(ctx, o)
	watch.ask(ctx)
	if err := n.Process.Signal(syscall.SIGCONT); err != nil {
		d.fault("waking %s: %v", n.Name, err)
		return
	}
	if served {
		d.stalls++
		d.show.line("continue", "%s woke up %s later; its sessions are others' by now", n.Name, FormatMicros(d.ledger.Now()-o.AtUS))
	}
	if !watch.wait(serveWithin) {
		d.fault("reads that waited at %s got no answer within %s of its waking up", n.Name, serveWithin)
	}
	if err := d.cluster.WaitHealthy(ctx, healthyWithin); err != nil && ctx.Err() == nil {
		d.fault("after %s woke up: %v", n.Name, err)
	}
}

// pauseLeaders pauses one leader after the other.
func (d *demo) pauseLeaders(ctx context.Context) {
	before := d.pauses
	for range pausesEach {
		if !d.over(ctx) {
			d.pauseLeader(ctx)
		}
	}
	d.show.line("pause", "%d leaders paused in turn, for %s each, and another one elected", d.pauses-before, pauseLeaderFor)
}

// pauseLeader stops the leader, with as many requests outstanding as the
// clients can have, until the others have elected another one. What it had in
// its log may be committed or not: all waiting clients have to ask again.
func (d *demo) pauseLeader(ctx context.Context) {
	if ctx.Err() != nil {
		return
	}
	n, err := d.victim(ctx, true)
	if err != nil {
		d.fault("no leader to pause: %v", err)
		return
	}
	d.load.Pace.Store(workload.PaceBurst)
	workload.Sleep(ctx, paceFor)
	d.cluster.SetUnreachable(n.Name, true)
	defer d.cluster.SetUnreachable(n.Name, false)
	err = n.Process.Signal(syscall.SIGSTOP)
	d.load.Pace.Store(workload.PaceSteady)
	if err != nil {
		d.fault("pausing %s: %v", n.Name, err)
		return
	}
	workload.Sleep(ctx, pauseLeaderFor)
	if err := n.Process.Signal(syscall.SIGCONT); err != nil {
		d.fault("waking %s: %v", n.Name, err)
		return
	}
	d.pauses++
	if err := d.cluster.WaitHealthy(ctx, healthyWithin); err != nil && ctx.Err() == nil {
		d.fault("after %s was paused: %v", n.Name, err)
	}
}

// rollAll restarts all nodes in turn, as a deploy does.
func (d *demo) rollAll(ctx context.Context) {
	for _, i := range d.rng.Perm(localcluster.Size) {
		if d.over(ctx) {
			return
		}
		n := d.cluster.Nodes[i]
		if n.Process == nil {
			d.fault("%s did not come back before, so it cannot be restarted", n.Name)
			continue
		}
		d.recorder.now(ctx)
		d.mover.avoid(n.Name, true)
		d.show.line("roll", "SIGTERM to %s, with %d sessions", n.Name, len(d.ledger.Owned(n.Name)))
		d.cluster.SetUnreachable(n.Name, true)
		began := time.Now()
		err := n.Process.Terminate(localcluster.TerminateTimeout)
		if err != nil {
			d.fault("%s did not stop in order: %v: %s", n.Name, err, n.Process.Tail(2))
		}
		d.show.line("roll", "%s stopped %s later", n.Name, time.Since(began).Round(time.Millisecond))
		back := d.restart(ctx, n)
		d.mover.avoid(n.Name, false)
		if err == nil && back {
			d.rolled++
		}
	}
}
