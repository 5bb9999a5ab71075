// Package departure takes a node out of service: it moves the node's sessions away before a shutdown, and removes a
// node that leaves from its cluster. It does not stop the node.
package departure

import (
	"context"
	"fmt"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/cluster"
	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/rpcnet/peer"
	"github.com/baton-cluster/baton/server/internal/history"
	"github.com/baton-cluster/baton/server/internal/operator"
	"github.com/baton-cluster/baton/store/state"
)

// Config holds the dependencies of a Departure. All fields are required.
type Config struct {
	ID, Name string // of this node
	Cluster  *cluster.Cluster
	Peers    *peer.Peers
	// Incarnation returns the worker's incarnation, or 0 if it has none. RegisterAgain makes it obtain one.
	Incarnation   func() uint64
	RegisterAgain func()
	// LeaveGossip tells the other nodes that this node has left. Alive is gossip's view of a node.
	LeaveGossip func(context.Context) error
	Alive       func(id string) (alive, known bool)
	// AwaitTasks returns when the node's tasks have finished, or have had their time.
	AwaitTasks func(context.Context)
	// Propose commits a command, and retries while the log is overloaded.
	Propose func(context.Context, *wire.Command) ([]*wire.Result, error)
	Clock   env.Clock
	Log     *slog.Logger
}

// Departure is the state of a node's shutdown or removal. It is safe for concurrent use.
type Departure struct {
	cfg Config
	ctx context.Context // ends when the node stops

	// unfinished is the reason why a shutdown has left sessions on this node, or nil.
	unfinished atomic.Pointer[string]

	stopping atomic.Bool // BeginShutdown was called
	leaving  atomic.Bool // the node has requested its removal from the cluster
	left     atomic.Bool // the node has been removed
}

// New returns the Departure of a node that runs until ctx ends.
func New(ctx context.Context, cfg Config) *Departure { return &Departure{cfg: cfg, ctx: ctx} }

// BeginShutdown keeps the node from registering again after a fence, and from getting a vote.
func (d *Departure) BeginShutdown() {
	d.stopping.Store(true)
	d.cfg.Cluster.DeclinePromotion(true)
}

// DrainForShutdown moves the node's sessions to other nodes until its next start. It returns JOB_NOT_DONE if sessions remain.
func (d *Departure) DrainForShutdown(ctx context.Context) error {
	return d.drain(ctx, "shutdown of "+d.cfg.Name, true)
}

// HasLeft reports whether the node has been removed from its cluster.
func (d *Departure) HasLeft() bool { return d.left.Load() }

// UnderWay reports whether the node is shutting down or leaving.
func (d *Departure) UnderWay() bool { return d.stopping.Load() || d.leaving.Load() }

const (
	// leaveRetry is the pause before a leaving node repeats its request for removal.
	leaveRetry = 200 * time.Millisecond
	// drainPoll is how often a drain checks whether the node's sessions have moved, and drainStall
	// how long it waits while none moves.
	drainPoll  = 20 * time.Millisecond
	drainStall = 30 * time.Second
	// farewellTimeout bounds gossip's leave message, and the end of the drain after a failed leave.
	farewellTimeout = 5 * time.Second
)

// Leave drains the node, lets its tasks finish, and returns when it has been removed from the cluster. After an error the node serves on.
func (d *Departure) Leave(ctx context.Context) error {
	if d.isSoleWorker() || len(d.cfg.Cluster.Servers()) < 2 {
		return wire.Errorf(wire.Code_NO_TARGET, "node %s is the last of its cluster: stop it instead", d.cfg.Name)
	}
	drained := d.isDrained()
	err := d.drainAndRemove(ctx, "leaving of "+d.cfg.Name)
	if err != nil && ctx.Err() == nil && !drained {
		d.undrain(ctx)
	}
	return err
}

// isDrained reports whether this node is closed to new sessions.
func (d *Departure) isDrained() (yes bool) {
	d.cfg.Cluster.FSM().View(func(st *state.Reader) { yes = st.Worker(d.cfg.ID).GetState() == wire.WorkerState_WORKER_STATE_DRAINING })
	return yes
}

// undrain ends the drain after a failed leave, because an operator expects a node that stays
// to accept sessions.
func (d *Departure) undrain(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, farewellTimeout)
	defer cancel()
	set := &wire.SetWorkerState{Id: d.cfg.ID, State: wire.WorkerState_WORKER_STATE_ACTIVE, By: d.cfg.Name + ", which may not leave"}
	if err := d.apply(ctx, &wire.Command{Kind: &wire.Command_SetWorkerState{SetWorkerState: set}}); err != nil {
		d.cfg.Log.Warn("this node may not leave, and takes no sessions: run `baton undrain "+d.cfg.Name+"`", "err", err)
	}
}

// drainAndRemove is Leave without its checks, and without the end of the drain after an error.
func (d *Departure) drainAndRemove(ctx context.Context, by string) error {
	// A node that has been removed without learning of it cannot commit a drain.
	// It has no sessions, so it ignores that failure and repeats its request for
	// removal.
	undrained := d.drain(ctx, by, false)
	if undrained != nil && (wire.CodeOf(undrained) != wire.Code_JOB_NOT_DONE || d.CountOwned() > 0) {
		return undrained
	}
	d.cfg.AwaitTasks(ctx)
	since := d.cfg.Clock.Now()
	d.leaving.Store(true)
	d.cfg.Cluster.DeclinePromotion(true)
	addrs := d.serverAddrs()
	for {
		err := d.requestRemoval(ctx, addrs)
		switch code := wire.CodeOf(err); {
		case code == wire.Code_OK:
			if err := d.cfg.Cluster.MarkDirAsLeft(); err != nil {
				return err
			}
			leave, cancel := context.WithTimeout(context.WithoutCancel(ctx), farewellTimeout)
			defer cancel()
			if err := d.cfg.LeaveGossip(leave); err != nil {
				d.cfg.Log.Debug("gossip was not notified", "err", err)
			}
			d.left.Store(true)
			return nil
		case undrained != nil && (code == wire.Code_SESSIONS_LEFT || d.cfg.Clock.Now()-since >= drainStall):
			d.abortLeave()
			return undrained // the node still owns sessions, or the cluster does not respond
		case !code.Retryable() && code != wire.Code_SESSIONS_LEFT, d.ctx.Err() != nil,
			env.Sleep(ctx, d.cfg.Clock, leaveRetry) != nil:
			d.abortLeave()
			return err
		}
	}
}

// abortLeave undoes the local effects of a failed leave.
func (d *Departure) abortLeave() {
	d.leaving.Store(false)
	d.cfg.Cluster.DeclinePromotion(false)
	if d.cfg.Incarnation() == 0 {
		d.cfg.RegisterAgain() // register again: a fence during the leave was ignored
	}
}

// serverAddrs returns the addresses of the other servers.
func (d *Departure) serverAddrs() (addrs []string) {
	for _, s := range d.cfg.Cluster.Servers() {
		if s.ID != d.cfg.ID {
			addrs = append(addrs, s.Addr)
		}
	}
	return addrs
}

// requestRemoval sends the leader a request to remove this node, after a leadership transfer
// if this node leads. It tries all of addrs, because a node that has been removed no longer
// learns of leaders.
func (d *Departure) requestRemoval(ctx context.Context, addrs []string) (err error) {
	if d.cfg.Cluster.IsLeader() {
		if err := d.cfg.Cluster.HandOver(ctx); err != nil {
			return err
		}
	}
	err = wire.Errorf(wire.Code_UNAVAILABLE, "no other server responds")
	for _, addr := range addrs {
		call, cancel := context.WithTimeout(ctx, removeTimeout)
		req := operator.Forwarded[admin.RemoveRequest]{Request: admin.RemoveRequest{Node: d.cfg.ID, Leaving: true}}
		_, answer := operator.ForwardingMethod(admin.MethodRemoveServer).Call(call, d.cfg.Peers, addr, req)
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
func (d *Departure) drain(ctx context.Context, by string, untilRegister bool) error {
	if d.isSoleWorker() || d.cfg.Incarnation() == 0 {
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
	defer d.cfg.Clock.AfterFunc(drainStall, cancelCommit).Stop()
	res, err := d.cfg.Propose(commit, &wire.Command{Kind: &wire.Command_StartJob{StartJob: &wire.StartJob{
		Nonce: nonce, Kind: wire.JobKind_JOB_KIND_DRAIN, Worker: d.cfg.ID, Incarnation: d.cfg.Incarnation(),
		UntilRegister: untilRegister, By: by,
	}}})
	if err == nil { // the local replica may lack the node's latest sessions
		err = d.cfg.Cluster.WaitApplied(commit, res[0].GetPosition()>>state.PositionBits)
	}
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
		if d.CountOwned() > 0 {
			return d.notDrainedError(code.Label())
		}
		return nil
	}
	j := res[0].GetJob()
	if j.GetState() == wire.JobState_JOB_STATE_PAUSED {
		// An operator has paused this drain and now stops the node, so resume the
		// drain.
		resume := &wire.UpdateJob{Job: j.GetId(), State: wire.JobState_JOB_STATE_RUNNING, By: "shutdown of " + d.cfg.Name}
		if err := d.apply(commit, &wire.Command{Kind: &wire.Command_UpdateJob{UpdateJob: resume}}); err != nil {
			d.cfg.Log.Info("cannot resume the drain", "job", j.GetId(), "err", err)
		}
	}
	return d.awaitDrained(ctx, j.GetId())
}

// endDrainTimeout bounds the commits that end an unfinished drain.
const endDrainTimeout = time.Second

// RecordUnfinishedDrain ends the node's drain as failed if the drain returned an error and sessions
// remain. Otherwise the drain would count as done once a failover has taken these sessions.
func (d *Departure) RecordUnfinishedDrain(ctx context.Context, drainErr error) {
	if drainErr == nil || d.CountOwned() == 0 {
		return
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), endDrainTimeout)
	defer cancel()
	// Wait until this replica has applied the last moves. If that fails, as without a quorum, count what it has.
	_ = d.cfg.Cluster.Barrier(ctx)
	left := d.CountOwned()
	if left == 0 {
		return
	}
	why := wire.AsError(drainErr).Message
	if wire.CodeOf(drainErr) != wire.Code_JOB_NOT_DONE {
		why = fmt.Sprintf("the shutdown of %s was interrupted with %d sessions left", d.cfg.Name, left)
	}
	d.unfinished.Store(&why)
	end := &wire.EndJob{
		State:  wire.JobState_JOB_STATE_FAILED,
		Code:   wire.Code_JOB_NOT_DONE,
		Failed: uint64(left),
		Reason: why + "; see `baton report`",
	}
	d.cfg.Cluster.FSM().View(func(st *state.Reader) { end.Job = st.Worker(d.cfg.ID).GetJob() })
	if err := d.apply(ctx, &wire.Command{Kind: &wire.Command_EndJob{EndJob: end}}); err != nil {
		d.cfg.Log.Debug("cannot end the drain", "job", end.Job, "err", err)
	}
}

// DescribeStop returns the history's record of a node that is closing. fault is the reason why it
// stops by itself, or nil.
func (d *Departure) DescribeStop(fault error) history.Stop {
	stop := history.Stop{SessionsLeft: d.CountOwned()}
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
func (d *Departure) notDrainedError(why string) error {
	return wire.Errorf(wire.Code_JOB_NOT_DONE, "node %s still owns %d sessions: %s", d.cfg.Name, d.CountOwned(), why)
}

// awaitDrained waits until the node owns no session, or the drain stops making progress.
func (d *Departure) awaitDrained(ctx context.Context, job uint64) error {
	left, since := d.CountOwned(), d.cfg.Clock.Now()
	for left > 0 && !d.isSoleWorker() {
		why := d.drainEndReason(job)
		if why == "" && d.cfg.Clock.Now()-since >= drainStall {
			why = "none could be moved for " + drainStall.String()
		}
		if why != "" {
			return d.notDrainedError(why)
		}
		if err := env.Sleep(ctx, d.cfg.Clock, drainPoll); err != nil {
			return err
		}
		if now := d.CountOwned(); now != left {
			left, since = now, d.cfg.Clock.Now()
		}
	}
	if left > 0 {
		return d.notDrainedError("no other node takes them")
	}
	return nil
}

// drainEndReason returns why a drain was ended early or cannot continue, or "".
func (d *Departure) drainEndReason(job uint64) (why string) {
	d.cfg.Cluster.FSM().View(func(st *state.Reader) {
		switch st.Job(job).GetState() {
		case wire.JobState_JOB_STATE_CANCELLED, wire.JobState_JOB_STATE_FAILED:
			why = "its drain was ended"
		}
		if st.OwnsOnlyUnreadable(d.cfg.ID) {
			why = "no other node can read their state version"
		}
	})
	return why
}

// CountOwned counts this node's sessions in the local replica of the state.
func (d *Departure) CountOwned() (count int) {
	d.cfg.Cluster.FSM().View(func(st *state.Reader) { count = st.Counts().Owned[d.cfg.ID] })
	return count
}

// isSoleWorker reports whether no other node could take over this node's sessions.
func (d *Departure) isSoleWorker() bool {
	sole := true
	d.cfg.Cluster.FSM().View(func(st *state.Reader) {
		for _, r := range st.Workers() {
			if r.GetId() != d.cfg.ID && r.GetState() == wire.WorkerState_WORKER_STATE_ACTIVE {
				alive, known := d.cfg.Alive(r.GetId())
				sole = sole && known && !alive
			}
		}
	})
	return sole
}

// apply commits cmd, and returns an error if the log rejects it.
func (d *Departure) apply(ctx context.Context, cmd *wire.Command) error {
	res, err := d.cfg.Cluster.ProposeWait(ctx, cmd)
	if err == nil && res[0].GetCode() != wire.Code_OK {
		err = &wire.Error{Code: res[0].GetCode()}
	}
	return err
}
