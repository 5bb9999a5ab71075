package group

import (
	"context"
	"fmt"
	"io"
	"math"
	"sync"
	"sync/atomic"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"github.com/baton-cluster/baton/cluster/contact"
	"github.com/baton-cluster/baton/cluster/internal/transport"
	"github.com/baton-cluster/baton/cluster/raftlog"
	"github.com/baton-cluster/baton/internal/env/gopool"
	"github.com/baton-cluster/baton/internal/wire"
)

// Group is this node's server in a Raft group. Once Open has returned, all methods are
// safe for concurrent use. After Close they fail.
type Group struct {
	cfg    Config
	fsm    StateMachine
	guard  *raftlog.Guard
	log    *raftlog.Log
	logged loggedVoters
	trans  *transport.Transport
	raft   *raft.Raft
	// closer closes the log, the stable store and the snapshot store, which Config.Disk has opened.
	closer io.Closer
	// opened holds the same instance as the field raft, and is nil until Raft runs. Code that may run while Open is in
	// progress, such as the handler of an inbound connection, reads opened instead of the field raft.
	opened atomic.Pointer[raft.Raft]
	// hadState is true if the disk already held Raft state (a term, entries or a snapshot) when Open was called.
	hadState bool
	// mayBeStale is true while Config.Copy is marked.
	mayBeStale atomic.Bool
	boundary   raftlog.Boundary
	compactor  compactor

	prop    *proposer
	lead    leadership
	wait    applied
	logTime logClock
	voters  *Voters
	health  health
	watch   leaderWatch
	disk    diskWatch
	terms   termWatch
	contact *contact.Watch
	// vacancies are the latest times without a leader.
	vacancies vacancies
	// late is the last leader that this voter has helped to replace for being late, or nil.
	late atomic.Pointer[lateLeader]
	// awaitedEntries counts the entries that this server has handed to Raft as leader, and whose results it still waits
	// for. While the count is 0, the state machine need not build results; see resultSkipper.
	awaitedEntries atomic.Int64
	// otherLeader is the id of the most recent leader other than this server, or nil if this server has seen none.
	// Stats reports it.
	otherLeader atomic.Pointer[raft.ServerID]

	ctx    context.Context // ends at Close
	cancel context.CancelFunc
	wg     sync.WaitGroup
	// compacts counts the goroutine of compactLoop, which may be taking a snapshot. Close waits for that goroutine only
	// after it has shut Raft down.
	compacts sync.WaitGroup
	// jobs runs the functions that are passed to GoUnlessClosing.
	jobs gopool.Pool
	// fatal is the first error that was passed to StopOnFatalError, or nil.
	fatal    atomic.Pointer[error]
	closing  sync.Once
	closeErr error
}

// New returns a group that does not run until Open is called. New is separate from Open because the state machine and
// the callbacks in cfg need a reference to the group while Open runs.
func New(cfg Config, sm StateMachine) *Group {
	g := &Group{cfg: cfg.withDefaults(), fsm: sm}
	g.ctx, g.cancel = context.WithCancel(context.Background())
	g.logTime.clock, g.logTime.machine, g.boundary.Applied = g.cfg.Clock, sm, g.appliedIndex
	g.prop = newProposer(g.cfg.Clock, cfg.Timings, sm)
	g.prop.apply, g.prop.forward, g.prop.retry = g.commitBatch, g.forwardBatch, g.updateProposalRoute
	g.prop.expedite = func() { g.trans.Expedite() }
	g.compactor.init(g.cfg.ID)
	g.mayBeStale.Store(cfg.Copy != nil && cfg.Copy.MayBeStale())
	g.watch.g, g.terms.log = g, g.cfg.Log
	g.disk.g, g.disk.probes = g, make(chan chan struct{})
	g.contact = g.newContactWatch()
	g.voters = &Voters{g: g, pilotWake: make(chan struct{}, 1)}
	g.lead.fns = append(g.lead.fns, g.voters.runAutopilot)
	return g
}

// Open opens and checks the disk, starts Raft, and registers the group's peer calls. The
// caller passes inbound Raft connections to Transport. After an error nothing is left
// running, and Close must not be called.
func (g *Group) Open() error {
	snaps, stable, err := g.openDisk()
	if err != nil {
		return err
	}
	if err := g.startRaft(stable, snaps); err != nil {
		_ = g.closer.Close()
		return err
	}
	methodPropose.Register(g.cfg.Services, g.servePropose)
	methodTerm.Register(g.cfg.Services, g.serveTerm)
	methodSecureQuorum.Register(g.cfg.Services, g.voters.serveSecureQuorum)
	methodLeaderLost.Register(g.cfg.Services, g.watch.serveLeaderLost)
	methodDiskWorks.Register(g.cfg.Services, g.disk.serveDiskWorks)
	methodPing.Register(g.cfg.Services, g.contact.ServePing)
	g.wg.Go(func() { g.contact.Run(g.ctx) })
	if g.cfg.Probe != nil {
		g.wg.Go(func() { g.watch.run(g.ctx) })
		g.wg.Go(func() { g.watch.electFirstLeader(g.ctx) })
	}
	if g.mayBeStale.Load() {
		g.wg.Go(func() { g.catchUpCopy(g.ctx) })
	}
	g.compacts.Go(func() { g.compactLoop(g.ctx) })
	return nil
}

// openDisk opens Raft's log, stable store and snapshot store, loads the newest snapshot into the state machine, and
// checks that the log fits that snapshot. It sets g.log and returns the other two stores. All three are wrapped so that
// their writes are timed and their failures are noticed.
func (g *Group) openDisk() (raft.SnapshotStore, raft.StableStore, error) {
	logs, stable, snaps, closer, err := g.cfg.Disk.Open(g.cfg.Dir)
	if err != nil {
		return nil, nil, err
	}
	newest, err := g.restoreNewestSnapshot(snaps)
	if err == nil && !g.cfg.WasMember && newest.Index == 0 {
		err = raftlog.UndoPartialBootstrap(logs, stable)
	}
	if err == nil {
		err = g.checkDisk(logs, stable, snaps, newest.Index)
	}
	if err == nil {
		if err = raftlog.AlignLog(logs, newest); err != nil {
			err = raftlog.DamagedFileError(g.cfg.Dir, err)
		}
	}
	if err != nil {
		_ = closer.Close()
		return nil, nil, err
	}
	g.closer = closer
	g.guard = &raftlog.Guard{Clock: g.cfg.Awake, Fail: g.StopOnFatalError, Dir: g.cfg.Dir}
	if g.log, err = raftlog.NewLog(logs, g.guard, &g.boundary, g.needsFollowerToCommit, &g.logged, &g.logTime); err == nil {
		stable = g.log.GuardStableStore(stable, g.ctx.Done())
		err = raftlog.RestoreTerm(logs, stable, newest)
	}
	if err == nil {
		err = g.cfg.OnDiskOpen(g.log, stable, g.hadState)
	}
	if err != nil {
		_ = closer.Close()
		return nil, nil, raftlog.DamagedFileError(g.cfg.Dir, err)
	}
	return &guardedSnapshots{snaps, &g.health, &g.boundary}, stable, nil
}

// restoreNewestSnapshot loads the newest snapshot into the state machine. It returns the index and term of the last
// entry that the snapshot covers, or zero if there is no snapshot. The restore is not left to Raft, because Raft
// silently falls back to an older snapshot when the newest is damaged.
func (g *Group) restoreNewestSnapshot(snaps raft.SnapshotStore) (end raftlog.Position, err error) {
	listed, err := snaps.List()
	if err != nil {
		return end, raftlog.BadSnapshotError(g.cfg.Dir, err)
	}
	if len(listed) == 0 {
		return end, nil
	}
	meta, r, err := snaps.Open(listed[0].ID)
	if err == nil {
		end = raftlog.Position{Index: meta.Index, Term: meta.Term}
		g.boundary.SetWritten(end)
		err = g.fsm.Restore(r)
	}
	if err != nil {
		return end, raftlog.BadSnapshotError(listed[0].ID, err)
	}
	return end, nil
}

// checkDisk returns an error if Raft's files are incomplete: if entries are missing between the newest snapshot, whose
// last index is upTo, and the start of the log, or if a server that has been in the group has no stored term. Such a
// server may have forgotten a vote. checkDisk also sets g.hadState.
func (g *Group) checkDisk(logs raft.LogStore, stable raft.StableStore, snaps raft.SnapshotStore, upTo uint64) error {
	first, err := logs.FirstIndex()
	if err != nil {
		return raftlog.DamagedFileError(g.cfg.Dir, err)
	}
	if first > upTo+1 {
		return raftlog.BadSnapshotError(g.cfg.Dir, fmt.Errorf("the log begins at %d, but the newest snapshot ends at %d", first, upTo))
	}
	g.hadState, err = raft.HasExistingState(logs, stable, snaps)
	if err != nil {
		return raftlog.DamagedFileError(g.cfg.Dir, err)
	}
	// Raft stores a term before any entry or snapshot.
	if term, _ := stable.GetUint64([]byte(raftlog.TermKey)); term == 0 && (g.hadState || g.cfg.WasMember) {
		return raftlog.DamagedFileError(
			g.cfg.Dir,
			fmt.Errorf("node %s has been a server of its cluster, but its raft log is missing", g.cfg.ID),
		)
	}
	return nil
}

// startRaft starts the transport, Raft, and the goroutines that follow Raft's notifications.
func (g *Group) startRaft(stable raft.StableStore, snaps raft.SnapshotStore) error {
	t := g.raftTimings()
	logger := newLogger(g.cfg.Log)
	g.terms.load(stable)
	g.trans = transport.New(g.ctx, transport.Config{
		Self:           g.cfg.Advertise,
		Addresses:      g,
		Dial:           g.cfg.RaftDial,
		Members:        g.cfg.Members,
		Refused:        func(err error) { g.cfg.Log.Debug("raft connection refused", "err", err) },
		Synced:         g.log.WaitUntilSynced,
		Leads:          g.replicatesTo,
		Voters:         g.latestVoters,
		Position:       g.position,
		OnLeader:       g.terms.observe,
		IsCopy:         g.IsCopy,
		IsBehind:       g.isBehind,
		MayStand:       g.mayStand,
		MustYield:      g.mustYield,
		Applied:        g.appliedIndex,
		Compacted:      func() uint64 { return g.boundary.Position().Index },
		PauseSnapshots: g.compactor.pause,
		DiskSpace:      g.cfg.DiskSpace,
		Clock:          g.cfg.Clock,
		RPC:            t.RPC,
		Heartbeat:      min(t.Heartbeat, 2*g.cfg.Timings.Heartbeat),
		Log:            logger,
	})
	// Raft's main loop blocks on this channel; the buffer only saves a goroutine
	// switch.
	notices := make(chan bool, 8)
	machine := termChecker{resultSkipper{g.fsm, &g.awaitedEntries, g.cfg.BeforeApply}}
	conf := g.raftConfig(notices, logger)
	r, err := newRaft(conf, machine, g.log, transport.NameOwnVotes(stable, conf.LocalID), snaps, g.trans)
	if err != nil {
		_ = g.trans.Close()
		if cause := g.fatal.Load(); cause != nil { // an entry could not be read
			return *cause
		}
		return err
	}
	// This write also updates the log's mark: an index, kept in the stable store, that the log is known to have
	// reached. A crash may have left entries above the mark. They must be marked before this server can acknowledge
	// them, or a later start would not notice their loss.
	if g.hadState {
		_ = stable.SetUint64(probeKey, 0) // on an error the guard sets g.fatal
	}
	g.raft = r
	g.opened.Store(r)
	if err := g.fatal.Load(); err != nil {
		_ = r.Shutdown().Error() // Shutdown also closes the transport
		return *err
	}
	g.wg.Go(func() { g.watchLeadership(g.ctx, notices) })
	g.wg.Go(func() { g.disk.probe(g.ctx, stable) })
	g.wg.Go(func() { g.disk.run(g.ctx) })
	g.observeLeaders(r)
	return nil
}

func (g *Group) raftConfig(notices chan<- bool, logger hclog.Logger) *raft.Config {
	t := g.raftTimings()
	conf := raft.DefaultConfig()
	conf.LocalID = raft.ServerID(g.cfg.ID)
	conf.HeartbeatTimeout, conf.ElectionTimeout = t.Heartbeat, t.Election
	conf.LeaderLeaseTimeout, conf.CommitTimeout = t.Lease, t.Commit
	conf.MaxAppendEntries = transport.MaxAppendEntries
	conf.ShutdownOnRemove = false
	conf.SnapshotThreshold, conf.TrailingLogs = math.MaxUint64, g.cfg.LogLimits.Trailing // Group.compactLoop decides when to snapshot
	conf.NoSnapshotRestoreOnStart = true                                                 // Group.restoreNewestSnapshot has restored it
	conf.NotifyCh = notices
	conf.Logger = logger
	conf.NoLegacyTelemetry = true
	return conf
}

// observeLeaders starts a goroutine that redirects proposals to the new leader whenever Raft reports a change of
// leader. The goroutine ends when the group closes.
func (g *Group) observeLeaders(r *raft.Raft) {
	events := make(chan raft.Observation, 64)
	observer := raft.NewObserver(events, false, func(o *raft.Observation) bool {
		change, ok := o.Data.(raft.LeaderObservation)
		if ok {
			g.recordLeader(r, string(change.LeaderID))
		}
		return ok
	})
	r.RegisterObserver(observer)
	g.wg.Go(func() {
		defer r.DeregisterObserver(observer)
		for {
			select {
			case e := <-events:
				if id := e.Data.(raft.LeaderObservation).LeaderID; id != "" && string(id) != g.cfg.ID {
					g.otherLeader.Store(&id)
				}
				g.updateProposalRoute()
			case <-g.ctx.Done():
				return
			}
		}
	})
}

// appliedIndex returns raft's applied index, and 0 until raft runs.
func (g *Group) appliedIndex() uint64 {
	if r := g.opened.Load(); r != nil {
		return r.AppliedIndex()
	}
	return 0
}

// position returns raft's term and the last index of its log, and zeros until raft runs.
func (g *Group) position() (term, lastIndex uint64) {
	if r := g.opened.Load(); r != nil {
		return r.CurrentTerm(), r.LastIndex()
	}
	return 0, 0
}

// newRaft calls raft.NewRaft, which panics on some kinds of damage to the log. newRaft returns such a panic as an
// error.
func newRaft(conf *raft.Config, f raft.FSM, logs raft.LogStore, stable raft.StableStore,
	snaps raft.SnapshotStore, trans raft.Transport) (r *raft.Raft, err error) {
	defer func() {
		if p := recover(); p != nil {
			err = wire.Errorf(wire.Code_INTERNAL, "raft cannot start on this log: %v", p)
		}
	}()
	r, err = raft.NewRaft(conf, f, logs, stable, snaps, trans)
	if err != nil {
		return nil, wire.Errorf(wire.Code_INTERNAL, "raft cannot start: %v", err)
	}
	return r, nil
}

// setIsolated(true) cuts this node's Raft connections and calls Config.OnIsolated. It is called when a write to the
// disk hangs, so that the other servers can elect a leader. setIsolated(false) allows connections again.
func (g *Group) setIsolated(on bool) {
	if on {
		g.cfg.Log.Warn("only this node's disk hangs: it gives up its sessions, and is silent until the write ends")
	}
	g.trans.SetIsolated(on)
	if on {
		g.cfg.OnIsolated()
	}
}

// StopOnFatalError stops this server after an error from which it cannot recover. Only the first call has an effect,
// and it does not block. In the background it fails the queued proposals, closes the Raft connections and then calls
// Config.OnFatal. The connections close first because a leader that cannot write must not keep sending heartbeats. If
// Raft does not run yet, Open returns err instead.
func (g *Group) StopOnFatalError(err error) {
	if !g.fatal.CompareAndSwap(nil, &err) {
		return
	}
	if g.opened.Load() == nil {
		return // Open returns the error
	}
	g.health.recordStop(err)
	g.cfg.Log.Error("this node stops", "err", err)
	go func() {
		g.prop.stop()
		_ = g.trans.Close()
		g.cfg.OnFatal(err)
	}()
}

// Close stops the server and waits for its goroutines. Queued proposals, and proposals of
// unknown outcome, fail with SHUTTING_DOWN. It does not transfer leadership. It may be
// called more than once.
func (g *Group) Close() error {
	g.closing.Do(func() { g.closeErr = g.close() })
	return g.closeErr
}

func (g *Group) close() error {
	g.prop.stop()
	if g.raft == nil { // never opened
		g.cancel()
		g.jobs.Wait()
		return nil
	}
	done := make(chan error, 1)
	go func() { done <- g.closeAll() }()
	late := make(chan struct{})
	timer := g.cfg.Clock.AfterFunc(g.cfg.Timings.Stall, func() { close(late) })
	defer timer.Stop()
	select {
	case err := <-done:
		return err
	case <-late:
	}
	// The disk hangs. Cut the connections, so that the other servers can elect a
	// leader. Goroutines that wait for the disk end when it responds, or with the
	// process. Raft is left to closeAll: after a Shutdown it would never answer a
	// queued leadership transfer (hashicorp/raft 1.8.0), for which closeAll waits.
	g.cancel()
	_ = g.trans.Close()
	return ErrDiskHangs
}

// ErrDiskHangs is returned by Close if the shutdown has not finished within Timings.Stall, presumably because a write
// to the disk hangs. The Raft connections are then closed, but goroutines and open files may remain.
var ErrDiskHangs = wire.Errorf(wire.Code_INTERNAL, "the disk hangs: this node was stopped, but not closed cleanly")

// closeAll closes the group's parts, each before its dependencies.
func (g *Group) closeAll() error {
	// First wait for the batches that are in the log, because Raft resolves them
	// only while it runs. Within the leader's lease they commit, or fail with the
	// loss of leadership.
	g.prop.wait()
	// Then the other callers of Raft, and the functions of WhileLeader.
	g.cancel()
	g.wg.Wait()
	g.jobs.Wait()
	// Then raft, which closes its transport, and with it every connection. It stops
	// leading at once, and then waits for a snapshot that is being written.
	err := g.raft.Shutdown().Error()
	g.compacts.Wait()
	terr := g.trans.Close()
	if err == nil {
		err = terr
	}
	g.log.WaitForSyncGoroutines()
	// The disk last, when no other part writes any more.
	derr := g.closer.Close()
	if err == nil {
		err = derr
	}
	return err
}

// AwaitRaftCall runs fn, a Raft call that takes no context, and waits until it returns
// or ctx ends. Close waits for fn.
func (g *Group) AwaitRaftCall(ctx context.Context, fn func() error) error {
	done := make(chan error, 1)
	if !g.GoUnlessClosing(func() { done <- fn() }) {
		return ErrClosing()
	}
	select {
	case err := <-done:
		return err
	case <-ctx.Done():
		return ctx.Err()
	}
}

// GoUnlessClosing runs fn on a goroutine that Close waits for, and returns true. If the group is closing, it returns
// false and fn never runs.
func (g *Group) GoUnlessClosing(fn func()) bool {
	return g.ctx.Err() == nil && g.jobs.Go(fn)
}

// Go runs a long-lived fn on a goroutine that Close waits for, so fn must return when Context ends. Call Go before
// Close, or from a function that Go has started.
func (g *Group) Go(fn func()) { g.wg.Go(fn) }

// Context returns a context that ends at Close.
func (g *Group) Context() context.Context { return g.ctx }

// Raft returns the underlying Raft instance, to bootstrap it and to read its state.
func (g *Group) Raft() *raft.Raft { return g.raft }

// Transport returns Raft's transport.
func (g *Group) Transport() *transport.Transport { return g.trans }

// Voters returns the object that adds, removes, promotes and demotes the group's servers.
func (g *Group) Voters() *Voters { return g.voters }

// NotifyApplied tells the group that the state machine has applied the log up to index. It wakes the callers of
// WaitApplied, and triggers a snapshot if one is due. The state machine must call it after each entry, configuration or
// snapshot that it applies.
func (g *Group) NotifyApplied(index uint64) {
	g.wait.index.Store(index)
	g.wait.wakeWaitersUpTo(index)
	g.wakeCompactorIfDue()
}

// NotifyRestored tells the group the log time, in microseconds, of a snapshot that the state machine has just restored.
// The group's estimate of log time continues from that value. The state machine must call it before NotifyApplied.
func (g *Group) NotifyRestored(logTimeUS uint64) {
	g.logTime.addSample(g.boundary.LastWritten().Term, logTimeUS)
}
