package server

import (
	"context"
	"fmt"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/cluster"
	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/net/peer"
	"github.com/baton-cluster/baton/internal/node/incarnation"
	"github.com/baton-cluster/baton/internal/observe/journal"
	"github.com/baton-cluster/baton/internal/operator"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/internal/worker"
	"github.com/baton-cluster/baton/membership"
	"github.com/baton-cluster/baton/store"
)

// departure takes a node out of service. For Node.Shutdown it moves the node's
// sessions away; for Node.Leave it also removes the node from the cluster.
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

	// unfinished is the reason why Shutdown has left sessions on this node, or nil.
	unfinished atomic.Pointer[string]

	stopping atomic.Bool // Shutdown was called
	leaving  atomic.Bool // the node has requested its removal from the cluster
	left     atomic.Bool // the node has been removed
}

// underWay reports whether the node is shutting down or leaving.
func (d *departure) underWay() bool { return d.stopping.Load() || d.leaving.Load() }

const (
	// leaveRetry is the pause before a leaving node repeats its request for removal.
	leaveRetry = 200 * time.Millisecond
	// leaveGrace is the time for the response to reach the operator before the node closes. If the
	// response is lost, a retry finds no such node.
	leaveGrace = 200 * time.Millisecond
)

// leaveCluster implements Node.Leave.
func (d *departure) leaveCluster(ctx context.Context) error {
	if d.isSoleWorker() || len(d.cluster.Servers()) < 2 {
		return wire.Errorf(wire.Code_NO_TARGET, "node %s is the last of its cluster: stop it instead", d.name)
	}
	drained := d.isDrained()
	err := d.leave(ctx, "leaving of "+d.name)
	if err != nil && ctx.Err() == nil && !drained {
		d.undrain(ctx)
	}
	return err
}

// isDrained reports whether this node is closed to new sessions.
func (d *departure) isDrained() (yes bool) {
	d.cluster.FSM().View(func(st *store.Store) { yes = st.Worker(d.id).GetState() == wire.WorkerState_WORKER_STATE_DRAINING })
	return yes
}

// undrain ends the drain after a failed leave, because an operator expects a node that stays
// to accept sessions.
func (d *departure) undrain(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, farewellTimeout)
	defer cancel()
	set := &wire.SetWorkerState{Id: d.id, State: wire.WorkerState_WORKER_STATE_ACTIVE, By: d.name + ", which may not leave"}
	if err := d.apply(ctx, &wire.Command{Kind: &wire.Command_SetWorkerState{SetWorkerState: set}}); err != nil {
		d.log.Warn("this node may not leave, and takes no sessions: run `baton undrain "+d.name+"`", "err", err)
	}
}

// leave drains the node, and returns when it has been removed from the cluster.
func (d *departure) leave(ctx context.Context, by string) error {
	// A node that has been removed without learning of it cannot commit a drain.
	// It has no sessions, so it ignores that failure and repeats its request for
	// removal.
	undrained := d.drain(ctx, by, false)
	if undrained != nil && (wire.CodeOf(undrained) != wire.Code_JOB_NOT_DONE || d.countOwned() > 0) {
		return undrained
	}
	since := d.clock.Now()
	d.leaving.Store(true)
	d.cluster.DeclinePromotion(true)
	addrs := d.serverAddrs()
	for {
		err := d.requestRemoval(ctx, addrs)
		switch code := wire.CodeOf(err); {
		case code == wire.Code_OK:
			if err := d.cluster.MarkDirAsLeft(); err != nil {
				return err
			}
			leave, cancel := context.WithTimeout(context.WithoutCancel(ctx), farewellTimeout)
			defer cancel()
			if err := d.members.Leave(leave); err != nil {
				d.log.Debug("gossip was not notified", "err", err)
			}
			d.left.Store(true)
			return nil
		case undrained != nil && (code == wire.Code_SESSIONS_LEFT || d.clock.Now()-since >= drainStall):
			d.abortLeave()
			return undrained // the node still owns sessions, or the cluster does not respond
		case !code.Retryable() && code != wire.Code_SESSIONS_LEFT, d.ctx.Err() != nil,
			env.Sleep(ctx, d.clock, leaveRetry) != nil:
			d.abortLeave()
			return err
		}
	}
}

// abortLeave undoes the local effects of a failed leave.
func (d *departure) abortLeave() {
	d.leaving.Store(false)
	d.cluster.DeclinePromotion(false)
	if d.worker.Incarnation() == 0 {
		d.keeper.NotifyFenced() // register again: a fence during the leave was ignored
	}
}

// serverAddrs returns the addresses of the other servers.
func (d *departure) serverAddrs() (addrs []string) {
	for _, s := range d.cluster.Servers() {
		if s.ID != d.id {
			addrs = append(addrs, s.Addr)
		}
	}
	return addrs
}

// requestRemoval sends the leader a request to remove this node, after a leadership transfer
// if this node leads. It tries all of addrs, because a node that has been removed no longer
// learns of leaders.
func (d *departure) requestRemoval(ctx context.Context, addrs []string) (err error) {
	if d.cluster.IsLeader() {
		if err := d.cluster.TransferLeadership(ctx); err != nil {
			return err
		}
	}
	err = wire.Errorf(wire.Code_UNAVAILABLE, "no other server responds")
	for _, addr := range addrs {
		call, cancel := context.WithTimeout(ctx, removeTimeout)
		_, answer := operator.ForwardingMethod(admin.MethodRemoveServer).Call(call, d.peers, addr, admin.RemoveRequest{Node: d.id, Leaving: true})
		cancel()
		if peer.WasNeverSent(answer) {
			continue // the server is down, and another program may have its address
		}
		err = answer
		if code := wire.CodeOf(err); !code.Retryable() || code == wire.Code_CHANGE_UNDER_WAY {
			return err
		}
	}
	return err
}

// removeTimeout bounds one request for removal.
const removeTimeout = 10 * time.Second

// drain moves this node's sessions to other nodes. With untilRegister the node accepts
// sessions again after its next start. It returns JOB_NOT_DONE if sessions remain.
func (d *departure) drain(ctx context.Context, by string, untilRegister bool) error {
	if d.isSoleWorker() || d.worker.Incarnation() == 0 {
		return nil
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(d.ctx, cancel)()
	nonce, err := admin.NewNonce()
	if err != nil {
		return err
	}
	commit, cancelCommit := context.WithCancel(ctx)
	defer cancelCommit()
	defer d.clock.AfterFunc(drainStall, cancelCommit).Stop()
	res, err := d.propose(commit, &wire.Command{Kind: &wire.Command_StartJob{StartJob: &wire.StartJob{
		Nonce: nonce, Kind: wire.JobKind_JOB_KIND_DRAIN, Worker: d.id, Incarnation: d.worker.Incarnation(),
		UntilRegister: untilRegister, By: by,
	}}})
	switch {
	case err != nil && ctx.Err() == nil && commit.Err() != nil:
		return d.notDrainedError("the cluster's log accepts no commands")
	case err != nil:
		return err
	}
	// With JOB_ACTIVE an operator's drain moves the sessions. After any other rejection they
	// stay here, and are reassigned as after a crash.
	switch code := res[0].GetCode(); code {
	case wire.Code_OK, wire.Code_JOB_ACTIVE:
	case wire.Code_STALE_INCARNATION, wire.Code_WORKER_FENCED: // the sessions have no valid owner any more
		return nil
	default:
		if d.countOwned() > 0 {
			return d.notDrainedError(code.Label())
		}
		return nil
	}
	j := res[0].GetJob()
	if j.GetState() == wire.JobState_JOB_STATE_PAUSED {
		// An operator has paused this drain and now stops the node, so resume the
		// drain.
		resume := &wire.UpdateJob{Job: j.GetId(), State: wire.JobState_JOB_STATE_RUNNING, By: "shutdown of " + d.name}
		if err := d.apply(commit, &wire.Command{Kind: &wire.Command_UpdateJob{UpdateJob: resume}}); err != nil {
			d.log.Info("cannot resume the drain", "job", j.GetId(), "err", err)
		}
	}
	return d.awaitDrained(ctx, j.GetId())
}

// endDrainTimeout bounds the commit that ends an unfinished drain.
const endDrainTimeout = time.Second

// recordUnfinishedDrain ends the node's drain as failed if the drain returned an error and sessions
// remain. Otherwise the drain would count as done once a failover has taken these sessions.
func (d *departure) recordUnfinishedDrain(ctx context.Context, drainErr error) {
	left := d.countOwned()
	if drainErr == nil || left == 0 {
		return
	}
	why := wire.AsError(drainErr).Message
	if wire.CodeOf(drainErr) != wire.Code_JOB_NOT_DONE {
		why = fmt.Sprintf("the shutdown of %s was interrupted with %d sessions left", d.name, left)
	}
	d.unfinished.Store(&why)
	end := &wire.EndJob{State: wire.JobState_JOB_STATE_FAILED, Code: wire.Code_JOB_NOT_DONE, Failed: uint64(left), Reason: why + "; see `baton report`"}
	d.cluster.FSM().View(func(st *store.Store) { end.Job = st.Worker(d.id).GetJob() })
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), endDrainTimeout)
	defer cancel()
	if err := d.apply(ctx, &wire.Command{Kind: &wire.Command_EndJob{EndJob: end}}); err != nil {
		d.log.Debug("cannot end the drain", "job", end.Job, "err", err)
	}
}

// describeStop returns the journal's record of a node that is closing. fault is the reason why it
// stops by itself, or nil.
func (d *departure) describeStop(fault error) journal.Stop {
	stop := journal.Stop{SessionsLeft: d.countOwned()}
	switch why := d.unfinished.Load(); {
	case fault != nil:
		stop.Reason = fault.Error()
	case stop.SessionsLeft == 0:
	case why != nil:
		stop.Reason = *why
	default:
		stop.Reason = "it stopped without a drain"
	}
	return stop
}

// notDrainedError returns a JOB_NOT_DONE error for a drain that has given up
// with sessions left.
func (d *departure) notDrainedError(why string) error {
	return wire.Errorf(wire.Code_JOB_NOT_DONE, "node %s still owns %d sessions: %s", d.name, d.countOwned(), why)
}

// awaitDrained waits until the node owns no session, or the drain stops making progress.
func (d *departure) awaitDrained(ctx context.Context, job uint64) error {
	left, since := d.countOwned(), d.clock.Now()
	for left > 0 && !d.isSoleWorker() {
		why := d.drainEndReason(job)
		if why == "" && d.clock.Now()-since >= drainStall {
			why = "none could be moved for " + drainStall.String()
		}
		if why != "" {
			return d.notDrainedError(why)
		}
		if err := env.Sleep(ctx, d.clock, drainPoll); err != nil {
			return err
		}
		if now := d.countOwned(); now != left {
			left, since = now, d.clock.Now()
		}
	}
	if left > 0 {
		return d.notDrainedError("no other node takes them")
	}
	return nil
}

// drainEndReason returns why a drain was ended early or cannot continue, or "".
func (d *departure) drainEndReason(job uint64) (why string) {
	d.cluster.FSM().View(func(st *store.Store) {
		switch st.Job(job).GetState() {
		case wire.JobState_JOB_STATE_CANCELLED, wire.JobState_JOB_STATE_FAILED:
			why = "its drain was ended"
		}
		if st.OwnsOnlyUnreadable(d.id) {
			why = "no other node can read their state version"
		}
	})
	return why
}

// countOwned counts this node's sessions in the local replica of the state.
func (d *departure) countOwned() (count int) {
	d.cluster.FSM().View(func(st *store.Store) { count = st.Counts().Owned[d.id] })
	return count
}

// isSoleWorker reports whether no other node could take over this node's sessions.
func (d *departure) isSoleWorker() bool {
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
