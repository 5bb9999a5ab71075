// Package incarnation manages the incarnations of a node's worker: it registers them in the
// log, renews their lease, and replaces an incarnation that was fenced. It also keeps the
// node's death notice current, verifies the notices of other nodes, and detects a second
// process that runs on a copy of the data directory. The package is not a stable API.
//
// It does not decide to fence a node: package director does.
package incarnation

import (
	"context"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/baton-cluster/baton/cluster"
	"github.com/baton-cluster/baton/cluster/contact"
	"github.com/baton-cluster/baton/cluster/lease"
	"github.com/baton-cluster/baton/cluster/roster"
	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/rpcnet/peer"
	"github.com/baton-cluster/baton/server/supervise"
	"github.com/baton-cluster/baton/store/state"
)

// claimInterval is the pause between attempts to register while the predecessor is not fenced.
const claimInterval = 200 * time.Millisecond

// Group is the Raft group.
type Group interface {
	IsLeader() bool
	Leader() (id, addr string)
	Servers() []cluster.Server
	Stats() cluster.Stats
	// CannotAppend reports whether this node's disk is full, or hangs.
	CannotAppend() bool
	// Contact reports whether this node takes part in the log in both directions.
	Contact() contact.Status
	// Barrier commits an entry, and returns when this node has applied it.
	Barrier(ctx context.Context) error
	SendRenewal(ctx context.Context, worker string, r lease.Renewal) (lease.Grant, error)
}

// Worker is this node's worker.
type Worker interface {
	// Incarnation returns the current incarnation, 0 if there is none.
	Incarnation() uint64
	SetIncarnation(uint64)
	// Fenced ends the given incarnation, and reports whether it was the current one.
	Fenced(incarnation uint64) bool
	// WasUsed reports whether the worker has served a session at any time since the last call.
	WasUsed() bool
}

// Config holds the dependencies of a Keeper. All fields but HoldNotice are required.
type Config struct {
	ID, Name string // of this node
	Addr     string // its management address
	// Describe returns the registration without nonce and predecessor.
	Describe func() (*wire.RegisterWorker, error)
	Group    Group
	View     func(func(*state.Reader))
	// Propose commits a command, and retries while the log is overloaded.
	Propose func(context.Context, *wire.Command) ([]*wire.Result, error)
	Worker  Worker
	Locator *Locator
	Peers   *peer.Peers
	// Suspect makes the director fence an incarnation. It is called on the leader.
	Suspect func(worker string, incarnation uint64)
	// Departing reports whether the node is shutting down or leaving. It does not register
	// again in that state.
	Departing func() bool
	// HoldNotice receives the death notice whenever it changes. nil: the supervisor does.
	HoldNotice func(supervise.Notice)
	Clock      env.Clock
	Log        *slog.Logger
}

// Keeper keeps the worker registered and its lease renewed. Call Register, then Run.
type Keeper struct {
	cfg     Config
	renewer *renewer
	own     ownNotice
	fenced  chan struct{} // signals that the worker must register again
	last    uint64        // the newest incarnation; only Register and Run use it
	// isRegistering is set from before a registration is proposed until the worker has its result.
	isRegistering atomic.Bool
}

// NewKeeper returns a Keeper. It starts no goroutine.
func NewKeeper(cfg Config) *Keeper {
	k := &Keeper{cfg: cfg, fenced: make(chan struct{}, 1)}
	k.renewer = &renewer{
		id: cfg.ID, clock: cfg.Clock, group: cfg.Group, view: cfg.View, worker: cfg.Worker,
		onEnded: k.NotifyFenced, wakeup: make(chan struct{}, 1),
	}
	return k
}

var callSucceed = peer.Method[*wire.SucceedReq, *wire.SucceedResp]{Name: "node.succeed", ServedBy: peer.NodeOfOwnCell}

// RegisterPeerCalls adds the handler for the Keepers of other nodes to s.
func (k *Keeper) RegisterPeerCalls(s *peer.Services) {
	callSucceed.Register(s, k.serveFenceRequest)
}

// Register obtains the first incarnation of this process.
func (k *Keeper) Register(ctx context.Context) (err error) {
	k.cfg.View(func(st *state.Reader) { k.last = st.Worker(k.cfg.ID).GetIncarnation() })
	// The local state machine may lag behind, so any current incarnation is accepted as the
	// predecessor.
	k.last, err = k.registerAsSuccessor(ctx, k.last, true)
	return err
}

// Run renews the lease, updates the death notice, and registers a new incarnation after each
// fence. It returns nil when ctx ends. After an error the node must stop.
func (k *Keeper) Run(ctx context.Context) error {
	var wg sync.WaitGroup
	defer wg.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	wg.Go(func() { k.renewer.run(ctx) })
	wg.Go(func() { k.updateRecipients(ctx) })
	for {
		select {
		case <-k.fenced:
			if k.cfg.Worker.Incarnation() != 0 {
				continue // a second signal for the same fence
			}
		case <-ctx.Done():
			return nil
		}
		if k.awaitWorkingLog(ctx) != nil {
			return nil
		}
		var err error
		if k.last, err = k.registerAsSuccessor(ctx, k.last, false); err != nil && ctx.Err() == nil {
			return err
		}
	}
}

// awaitWorkingLog returns nil once this node can propose entries and has caught up with the log, or the error of ctx. A
// registration needs only the former, so the node would otherwise get sessions that it cannot serve.
func (k *Keeper) awaitWorkingLog(ctx context.Context) error {
	group := k.cfg.Group
	for group.CannotAppend() || group.Contact().CutOff || group.Contact().Lag == contact.FarBehind || group.Barrier(ctx) != nil {
		if err := env.Sleep(ctx, k.cfg.Clock, claimInterval); err != nil {
			return err
		}
	}
	return nil
}

// NotifyFenced makes Run register a new incarnation, unless the node is departing.
func (k *Keeper) NotifyFenced() {
	if k.cfg.Departing() {
		return
	}
	select {
	case k.fenced <- struct{}{}:
	default:
	}
}

// LeaseLeft returns the remaining time of an incarnation's lease, and false if it has none.
func (k *Keeper) LeaseLeft(incarnation uint64) (time.Duration, bool) {
	return k.renewer.leaseLeft(incarnation)
}

// EndIncarnation makes the worker drop its sessions and register again, as after a fence.
func (k *Keeper) EndIncarnation() { k.renewer.fenceSelf(k.cfg.Worker.Incarnation()) }

// registerAsSuccessor registers a new incarnation as the successor of predecessor. The log accepts
// it if the predecessor is fenced, or held the directory lock that this process now holds.
// Otherwise registerAsSuccessor requests the predecessor's fence and waits for it.
//
// If the current incarnation is not predecessor, another process has registered as this
// worker. Unless anyPredecessor is set, registerAsSuccessor then fails, so that the two processes do
// not fence each other in turn.
func (k *Keeper) registerAsSuccessor(ctx context.Context, predecessor uint64, anyPredecessor bool) (uint64, error) {
	waiting := false
	for {
		res, err := k.proposeRegister(ctx, predecessor)
		if err != nil {
			return 0, err
		}
		switch code := res.GetCode(); {
		case code == wire.Code_OK:
			return res.GetEpoch(), nil
		case code == wire.Code_PREDECESSOR_MISMATCH && (anyPredecessor || res.GetCurrent() == 0): // 0: the cluster has forgotten this worker
			predecessor = res.GetCurrent()
		case code == wire.Code_PREDECESSOR_ALIVE:
			if !waiting {
				k.cfg.Log.Warn(
					"nothing proves that the former incarnation has ended: waiting until it is fenced",
					"incarnation", predecessor,
				)
				waiting = true
			}
			if err := k.requestFence(ctx, predecessor); err != nil {
				return 0, err
			}
			if err := env.Sleep(ctx, k.cfg.Clock, claimInterval); err != nil {
				return 0, err
			}
		default:
			return 0, wire.Errorf(
				code,
				"another process runs as node %s: was the data directory copied? stop one of them, and wipe its data",
				k.cfg.Name,
			)
		}
	}
}

// requestFence sends the leader a request to fence the predecessor. An unreachable leader is
// not an error, because the caller retries. It returns PREDECESSOR_ALIVE if the predecessor
// still responds, which makes this process a twin.
func (k *Keeper) requestFence(ctx context.Context, predecessor uint64) error {
	req := &wire.SucceedReq{Worker: k.cfg.ID, Incarnation: predecessor, Addr: k.cfg.Addr}
	if k.cfg.Group.IsLeader() {
		_, err := k.serveFenceRequest(ctx, req)
		return err
	}
	_, addr := k.cfg.Group.Leader()
	if addr == "" {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, 2*roster.CallTimeout)
	defer cancel()
	_, err := callSucceed.Call(ctx, k.cfg.Peers, addr, req)
	if wire.CodeOf(err) == wire.Code_PREDECESSOR_ALIVE {
		return err
	}
	return nil
}

// serveFenceRequest runs on the leader. It makes the director fence a worker's previous
// incarnation, unless that incarnation still responds at its address.
func (k *Keeper) serveFenceRequest(ctx context.Context, req *wire.SucceedReq) (*wire.SucceedResp, error) {
	if !k.cfg.Group.IsLeader() {
		_, addr := k.cfg.Group.Leader()
		return nil, &wire.Error{Code: wire.Code_NOT_LEADER, Message: "this node is not the leader", Leader: addr}
	}
	var row *wire.WorkerRow
	k.cfg.View(func(st *state.Reader) { row = st.Worker(req.GetWorker()) })
	if row.GetIncarnation() != req.GetIncarnation() || row.GetState() == wire.WorkerState_WORKER_STATE_FENCED {
		return &wire.SucceedResp{}, nil // the registration will fail or succeed accordingly
	}
	if at := row.GetEndpoint().MgmtAddr(); at != req.GetAddr() && row.GetId() != k.cfg.ID {
		there, err := k.cfg.Locator.Locate(ctx, at, row.GetId(), roster.CallTimeout)
		if err == nil && there.GetSelf() && there.GetIncarnation() == req.GetIncarnation() {
			return nil, wire.Errorf(
				wire.Code_PREDECESSOR_ALIVE,
				"node %s runs at %s already, as incarnation %d: was its data directory copied? stop one of the two, and wipe its directory: it then joins as a new node",
				row.GetName(),
				at,
				req.GetIncarnation(),
			)
		}
	}
	k.cfg.Suspect(row.GetId(), req.GetIncarnation())
	return &wire.SucceedResp{}, nil
}

// proposeRegister proposes one registration. The command is idempotent by its nonce, and is a
// compare-and-set on the predecessor. The result is OK, PREDECESSOR_MISMATCH or
// PREDECESSOR_ALIVE.
func (k *Keeper) proposeRegister(ctx context.Context, predecessor uint64) (*wire.Result, error) {
	c, err := k.cfg.Describe()
	if err != nil {
		return nil, err
	}
	c.Nonce, c.Predecessor = k.newNotice(), predecessor
	k.isRegistering.Store(true)
	defer k.isRegistering.Store(false)
	res, err := k.cfg.Propose(ctx, &wire.Command{Kind: &wire.Command_RegisterWorker{RegisterWorker: c}})
	if err != nil {
		return nil, fmt.Errorf("registering the worker: %w", err)
	}
	switch code := res[0].GetCode(); code {
	case wire.Code_OK:
		k.cfg.Worker.SetIncarnation(res[0].GetEpoch())
		k.renewer.wake()
		k.cfg.Log.Info("registered", "incarnation", res[0].GetEpoch())
	case wire.Code_PREDECESSOR_MISMATCH, wire.Code_PREDECESSOR_ALIVE:
	default:
		return nil, wire.Errorf(code, "the cluster refused to register this worker")
	}
	return res[0], nil
}
