package server

import (
	"context"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/cluster"
	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/incarnation"
	"github.com/baton-cluster/baton/internal/operator"
	"github.com/baton-cluster/baton/internal/peer"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/internal/worker"
	"github.com/baton-cluster/baton/membership"
	"github.com/baton-cluster/baton/store"
)

// departure takes a node out of service: it moves the node's sessions away for a shutdown, and
// also gives up the node's place in the cluster for a leave.
type departure struct {
	id, name string
	ctx      context.Context // ends when the node stops
	cluster  *cluster.Cluster
	worker   *worker.Worker
	keeper   *incarnation.Keeper
	members  *membership.Members
	peers    *peer.Peers
	alive    func(id string) (alive, known bool)
	propose  func(context.Context, *wire.Command) ([]*wire.Result, error)
	clock    env.Clock
	log      *slog.Logger

	stopping atomic.Bool // Shutdown was called
	leaving  atomic.Bool // the node is giving up its place
	left     atomic.Bool // it has done so
}

// underWay reports whether the node is shutting down or leaving.
func (d *departure) underWay() bool { return d.stopping.Load() || d.leaving.Load() }

const (
	// leaveEvery is how often a leaving node asks again.
	leaveEvery = 200 * time.Millisecond
	// leaveAnswer is how long the answer to an operator has to go out before the
	// node closes. If it is lost, the operator asks again, and there is no such node.
	leaveAnswer = 200 * time.Millisecond
)

// leaveCluster implements Node.Leave.
func (d *departure) leaveCluster(ctx context.Context) error {
	if d.soleWorker() || len(d.cluster.Servers()) < 2 {
		return wire.Errorf(wire.Code_NO_TARGET, "node %s is the last of its cluster: stop it instead", d.name)
	}
	drained := d.isDrained()
	err := d.leave(ctx, "leaving of "+d.name)
	if err != nil && ctx.Err() == nil && !drained {
		d.undrain(ctx)
	}
	return err
}

// isDrained reports whether this node takes no sessions.
func (d *departure) isDrained() (yes bool) {
	d.cluster.FSM().View(func(st *store.Store) { yes = st.Worker(d.id).GetState() == wire.WorkerState_WORKER_STATE_DRAINING })
	return yes
}

// undrain ends the drain of a leave that was refused: an operator who reads that the node
// stays does not expect that it takes no sessions.
func (d *departure) undrain(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, handOnTime)
	defer cancel()
	set := &wire.SetWorkerState{Id: d.id, State: wire.WorkerState_WORKER_STATE_ACTIVE, By: d.name + ", which may not leave"}
	if err := d.apply(ctx, &wire.Command{Kind: &wire.Command_SetWorkerState{SetWorkerState: set}}); err != nil {
		d.log.Warn("this node may not leave, and takes no sessions: run `baton undrain "+d.name+"`", "err", err)
	}
}

// leave returns when the node is no longer in the cluster.
func (d *departure) leave(ctx context.Context, by string) error {
	// One that was removed, and has not heard of it, asks again: it has no sessions, and no
	// log that would take its drain.
	undrained := d.drainFor(ctx, by, false)
	if undrained != nil && (wire.CodeOf(undrained) != wire.Code_JOB_NOT_DONE || d.owned() > 0) {
		return undrained
	}
	since := d.clock.Now()
	d.leaving.Store(true)
	d.cluster.DeclineVotes(true)
	addrs := d.serverAddrs()
	for {
		err := d.askLeader(ctx, addrs)
		switch code := wire.CodeOf(err); {
		case code == wire.Code_OK:
			if err := d.cluster.SetLeft(); err != nil {
				return err
			}
			leave, cancel := context.WithTimeout(context.WithoutCancel(ctx), handOnTime)
			defer cancel()
			if err := d.members.Leave(leave); err != nil {
				d.log.Debug("gossip was not notified", "err", err)
			}
			d.left.Store(true)
			return nil
		case undrained != nil && (code == wire.Code_SESSIONS_LEFT || d.clock.Now()-since >= drainStall):
			d.stay()
			return undrained // it is still in the cluster, or that does not answer
		case !code.Retryable() && code != wire.Code_SESSIONS_LEFT, d.ctx.Err() != nil,
			env.Sleep(ctx, d.clock, leaveEvery) != nil:
			d.stay()
			return err
		}
	}
}

// stay ends a leave that led to nothing.
func (d *departure) stay() {
	d.leaving.Store(false)
	d.cluster.DeclineVotes(false)
	if d.worker.Incarnation() == 0 {
		d.keeper.NotifyFenced() // what came meanwhile was passed over
	}
}

// serverAddrs are the other servers' addresses.
func (d *departure) serverAddrs() (addrs []string) {
	for _, s := range d.cluster.Servers() {
		if s.ID != d.id {
			addrs = append(addrs, s.Addr)
		}
	}
	return addrs
}

// askLeader brings an admin call to a leader that is not this node: leadership is
// handed on first. It asks all that might know one, as a node that is no longer
// in the configuration hears of none.
func (d *departure) askLeader(ctx context.Context, addrs []string) (err error) {
	if d.cluster.IsLeader() {
		if err := d.cluster.TransferLeadership(ctx); err != nil {
			return err
		}
	}
	err = wire.Errorf(wire.Code_UNAVAILABLE, "no other server answers")
	for _, addr := range addrs {
		call, cancel := context.WithTimeout(ctx, removeTime)
		_, answer := operator.Forwarded(admin.MethodRemoveServer).Call(call, d.peers, addr, admin.RemoveRequest{Node: d.id, Leaving: true})
		cancel()
		if peer.Unsent(answer) {
			continue // it is away, and something else may be at its address
		}
		err = answer
		if code := wire.CodeOf(err); !code.Retryable() || code == wire.Code_CHANGE_UNDER_WAY {
			return err
		}
	}
	return err
}

// removeTime bounds one request to be removed.
const removeTime = 10 * time.Second

// drainFor moves this node's sessions off. untilRegister: its next start takes
// sessions again. JOB_NOT_DONE: not all of them.
func (d *departure) drainFor(ctx context.Context, by string, untilRegister bool) error {
	if d.soleWorker() || d.worker.Incarnation() == 0 {
		return nil
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(d.ctx, cancel)()
	nonce, err := admin.NewNonce()
	if err != nil {
		return err
	}
	log, cancelLog := context.WithCancel(ctx)
	defer cancelLog()
	defer d.clock.AfterFunc(drainStall, cancelLog).Stop()
	res, err := d.propose(log, &wire.Command{Kind: &wire.Command_StartJob{StartJob: &wire.StartJob{
		Nonce: nonce, Kind: wire.JobKind_JOB_KIND_DRAIN, Worker: d.id, Incarnation: d.worker.Incarnation(),
		UntilRegister: untilRegister, By: by,
	}}})
	switch {
	case err != nil && ctx.Err() == nil && log.Err() != nil:
		return d.notDrained("the cluster's log takes nothing")
	case err != nil:
		return err
	}
	// JOB_ACTIVE: an operator's drain does it. What else is refused leaves the
	// sessions here: they are reassigned as after a crash.
	switch code := res[0].GetCode(); code {
	case wire.Code_OK, wire.Code_JOB_ACTIVE:
	case wire.Code_STALE_INCARNATION, wire.Code_WORKER_FENCED: // they have no owner any more
		return nil
	default:
		if d.owned() > 0 {
			return d.notDrained(code.Label())
		}
		return nil
	}
	j := res[0].GetJob()
	if j.GetState() == wire.JobState_JOB_STATE_PAUSED {
		// An operator has paused this drain, and now stops the node: it has to go on.
		resume := &wire.UpdateJob{Job: j.GetId(), State: wire.JobState_JOB_STATE_RUNNING, By: "shutdown of " + d.name}
		if err := d.apply(log, &wire.Command{Kind: &wire.Command_UpdateJob{UpdateJob: resume}}); err != nil {
			d.log.Info("the drain does not go on", "job", j.GetId(), "err", err)
		}
	}
	return d.awaitDrained(ctx, j.GetId())
}

// notDrained is JOB_NOT_DONE: sessions stay here, and waiting will not change it.
func (d *departure) notDrained(why string) error {
	return wire.Errorf(wire.Code_JOB_NOT_DONE, "node %s still owns %d sessions: %s", d.name, d.owned(), why)
}

// awaitDrained waits for the node's sessions to leave, for as long as they do.
func (d *departure) awaitDrained(ctx context.Context, job uint64) error {
	left, since := d.owned(), d.clock.Now()
	for left > 0 && !d.soleWorker() {
		why := d.drainEnded(job)
		if why == "" && d.clock.Now()-since >= drainStall {
			why = "none could be moved for " + drainStall.String()
		}
		if why != "" {
			return d.notDrained(why)
		}
		if err := env.Sleep(ctx, d.clock, drainLook); err != nil {
			return err
		}
		if now := d.owned(); now != left {
			left, since = now, d.clock.Now()
		}
	}
	if left > 0 {
		return d.notDrained("no other node takes them")
	}
	return nil
}

// drainEnded returns why no drain of this node is under way any more, empty if one is.
func (d *departure) drainEnded(job uint64) (why string) {
	d.cluster.FSM().View(func(st *store.Store) {
		switch st.Job(job).GetState() {
		case wire.JobState_JOB_STATE_CANCELLED, wire.JobState_JOB_STATE_FAILED:
			why = "its drain was ended"
		}
	})
	return why
}

// owned counts the sessions that are this node's by its own state machine.
func (d *departure) owned() (count int) {
	d.cluster.FSM().View(func(st *store.Store) { count = st.Counts().Owned[d.id] })
	return count
}

// soleWorker reports whether no other node could take this node's sessions.
func (d *departure) soleWorker() bool {
	sole := true
	d.cluster.FSM().View(func(st *store.Store) {
		for _, r := range st.Workers() {
			if r.GetId() != d.id && r.GetState() == wire.WorkerState_WORKER_STATE_ACTIVE {
				alive, known := d.alive(r.GetId())
				sole = sole && known && !alive
			}
		}
	})
	return sole
}

// apply commits cmd, and returns an error if the log rejects it.
func (d *departure) apply(ctx context.Context, cmd *wire.Command) error {
	res, err := d.cluster.ProposeWait(ctx, cmd)
	if err == nil && res[0].GetCode() != wire.Code_OK {
		err = &wire.Error{Code: res[0].GetCode()}
	}
	return err
}
