// Package worker is the owner's side of sessions: it holds an activation of
// each session that this node serves, runs handlers, turns their effects into
// log commands, replies once they are committed, and moves sessions.
//
// It decides nothing about ownership. Every effect is a command that the state
// machine checks against (session, epoch, incarnation), and an activation only
// ever comes from the result of a committed command (rules S2, S3, S7, H1
// to H4 of ARCHITECTURE.md). It does no IO of its own: streams, log and peers come in through
// small interfaces.
//
// Threading: each session is an actor. Its mutex guards its fields; at most one
// goroutine runs it, and at most one batch of its commands is in flight at a
// time. That makes "all own proposals are settled" (H1) the same as "the actor rests".
// state.go names the states, and work.go has the rules for all sources of work.
package worker

import (
	"cmp"
	"context"
	"io"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"go.opentelemetry.io/otel/trace"

	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/env/gopool"
	"github.com/baton-cluster/baton/internal/measure/meter"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/internal/worker/handler"
	"github.com/baton-cluster/baton/internal/worker/live"
	"github.com/baton-cluster/baton/internal/worker/locate"
	"github.com/baton-cluster/baton/internal/worker/login"
	"github.com/baton-cluster/baton/internal/worker/recent"
	"github.com/baton-cluster/baton/internal/worker/room"
	"github.com/baton-cluster/baton/internal/worker/streams"
	"github.com/baton-cluster/baton/migrate"
	"github.com/baton-cluster/baton/store"
)

// Link is one client's stream. Send and Bye never block.
type Link interface {
	Recv() (*wire.ClientFrame, error)
	// Send sends a frame. A Bye is the last one.
	Send(*wire.ServerFrame) error
	// Bye sends the last frame; the stream ends once it is delivered.
	Bye(code wire.Code, message string)
	// ConnectionInfo describes the security and the measurements of the stream's
	// connection.
	ConnectionInfo() *wire.Connection
	// AwaitHandshake waits until the stream's first frame is known not to be a 0-RTT
	// replay. It fails if the stream ends first.
	AwaitHandshake() error
	// CountMemory adds bytes to what the node holds for the client, or takes them away if they are negative.
	CountMemory(bytes int)
}

// Log commits commands. done is called once, with one result for each command,
// or with an error: SHUTTING_DOWN if the outcome is unknown, OVERLOADED if
// nothing was proposed.
type Log interface {
	Propose(cmds []*wire.Command, done func([]*wire.Result, error))
}

// Peers are the calls to other nodes that a worker makes.
type Peers interface {
	// Assign has the leader assign an owner to a session that has none.
	Assign(ctx context.Context, session string) (*wire.Location, error)
	// Transfer sends a sealed snapshot, or a chunk of it, to the target of a
	// migration.
	Transfer(ctx context.Context, addr string, req *wire.TransferReq) (*wire.TransferResp, error)
	// Relay pipes a stream to another node until either side ends.
	Relay(link Link, first *wire.ClientFrame, to *wire.NodeInfo) error
}

// Seals are the cluster's seal keys as this node knows them. After a change of
// them Observe must be called.
type Seals interface {
	// Newest is the key to seal with.
	Newest() migrate.SealKey
	// SealKeyOf returns the key of a generation, for unsealing, if the node has it.
	SealKeyOf(generation uint64) (migrate.SealKey, bool)
}

// Config of a Worker. All fields are required but Logger, StallAfter, Lease, HasLease, CatchUp,
// Spread, LogTime, SignPass, Wall and Alive.
type Config struct {
	ID string // the node's id
	// Self returns this node's name and address for clients. It is not read from
	// the local state machine, which may not have applied the registration yet.
	Self      func() *wire.NodeInfo
	ClusterID func() []byte
	Log       Log
	View      func(func(*store.Reader))
	Peers     Peers
	App       handler.Application
	Clock     env.Clock
	Rand      io.Reader
	Seals     Seals
	Logger    *slog.Logger
	// StallAfter is how long proposals may wait without any progress before
	// the clients that wait get UNAVAILABLE and try another node.
	StallAfter time.Duration
	// HandlerTimeout bounds each run of a handler, except those of byte streams; 0: no limit.
	HandlerTimeout time.Duration
	// SleepAfter is how long a session is idle before it is put to sleep; 0 or less: never.
	SleepAfter time.Duration
	// Tracer is nil if requests are not traced.
	Tracer trace.Tracer
	// Meter, if set, counts the runs of handlers and the pauses of clients.
	Meter *meter.Meter
	// Cells is required if the cluster may have several cells.
	Cells locate.Cells
	// Logins is required if the cluster may have several cells, or apps.
	Logins login.Peers
	// SourceCells is required if sessions arrive from other cells.
	SourceCells SourceCells
	// Tasks, if set, runs the application's tasks.
	Tasks handler.TaskRunner
	// Signals, if set, handles the signals of members.
	Signals room.Handlers
	// Lease returns how long the worker's lease for incarnation still lasts. While ok,
	// reads of the incarnation's activations need no confirmation by the log. It reads
	// the clock when it is called: call it after the request arrived, for each request,
	// and do not keep the result. It is quick, and is called with sessions locked. nil:
	// there are no leases, and every read is confirmed.
	Lease func(incarnation uint64) (left time.Duration, ok bool)
	// HasLease reports whether the worker holds its lease for incarnation, also if reads
	// must not use it. It is quick, and is called with sessions locked. nil: Lease decides.
	HasLease func(incarnation uint64) bool
	// OnFenced is called at once when the incarnation is over: register again. It must
	// not block.
	OnFenced func()
	// Spread, if set, returns the window over which this node's clients spread
	// their reconnects if it dies. It must be quick.
	Spread func() Spread
	// CatchUp, if set, returns when View shows all that was committed when it was called.
	CatchUp func(context.Context) error
	// Leader and Unused, if set, are those of locate.Config.
	Leader locate.Leader
	Unused func(ctx context.Context, sessions []string) ([]string, error)
	// ChargeWrites, if set, is told of the bytes that a handler has written beyond the payload of an external caller, and of
	// the id of the caller's node. It must not block.
	ChargeWrites func(node string, caller *wire.ExternalCaller, bytes int)
	// WaitApplied returns when View shows the entry with the given index.
	WaitApplied func(ctx context.Context, index uint64) error
	// LogTime, if set, returns the cluster's log time in microseconds, as well as this
	// node knows it: never ahead, and at most a moment behind. nil: that of the local
	// state machine.
	LogTime func() uint64
	// SignPass, if set, returns the pass that a client presents when it attaches again.
	SignPass func(session string, instance []byte, grant *wire.Grant) []byte
	// Wall, if set, returns the time of day at which grants expire. nil: that of Clock.
	Wall func() time.Time
	// Alive, if set, reports whether a node seems alive, if that is known. It must be
	// quick.
	Alive func(id string) (alive, known bool)
}

// StallElections is the number of election timeouts that proposals may wait.
// With fewer, an election would scatter the clients; with more, a cut-off owner
// would keep them waiting.
const StallElections = 3

// StallAfterDefault is StallAfter for the default timing profile.
const StallAfterDefault = StallElections * 500 * time.Millisecond

// attachmentFirst is the first attachment number that a worker hands out. A
// pivot gives lower numbers to warm clients, and a failover to the clients that it keeps attached.
const attachmentFirst = 1 << 10

// Worker serves the sessions that its node owns.
type Worker struct {
	app    *handler.Guard
	cfg    Config
	ctx    context.Context
	cancel context.CancelFunc
	jobs   gopool.Pool

	stateVersion uint32 // caches Hooks.StateVersion

	// incarnation is the current one, 0 while not registered.
	incarnation atomic.Uint64
	numbers     atomic.Uint64 // the last number that this process has given to an attachment, a MoveIdle or a Sleep

	mu       sync.RWMutex
	sessions map[string]*session

	sources    []workSource // that take turns in each session
	source     Source
	target     Target
	standbys   standbys
	relays     relays
	router     *locate.Router
	logins     *login.Service
	successors successors
	absentees  absentees
	departures departures
	access     access
	unupgraded recent.Sessions // whose upgrade has failed

	lastResults lastResults
	markers     markers
	replies     executor // handles the results of batches
	outcomes    outcomes
	progress    progress
	served      servedRing
	live        *live.Table
	streams     *streams.Table
	rooms       room.Config
	wakeups     wakeups
	counters    counters
	changed     *broadcast // wakes goroutines that wait for the local state machine
	stallBegan  *broadcast // wakes goroutines that wait for an Attach
	closed      atomic.Bool
}

// New makes a Worker. It serves nothing until SetIncarnation.
func New(cfg Config) *Worker {
	if cfg.Logger == nil {
		cfg.Logger = slog.New(slog.DiscardHandler)
	}
	if cfg.LogTime == nil {
		cfg.LogTime = func() (us uint64) {
			cfg.View(func(st *store.Reader) { us = st.TimeUS() })
			return us
		}
	}
	if cfg.Wall == nil {
		cfg.Wall = cfg.Clock.Wall
	}
	if cfg.StallAfter == 0 {
		cfg.StallAfter = StallAfterDefault
	}
	w := &Worker{
		cfg:      cfg,
		app:      &handler.Guard{Application: cfg.App, Tasks: cfg.Tasks, Log: cfg.Logger},
		sessions: make(map[string]*session),
		changed:  newBroadcast(),
		sources:  takingTurns(),

		progress:   progress{limit: cfg.StallAfter, checkedAt: cfg.Clock.Now()},
		stallBegan: newBroadcast(),
	}
	w.ctx, w.cancel = context.WithCancel(context.Background())
	w.stateVersion = cfg.App.Hooks().StateVersion
	w.numbers.Store(attachmentFirst)
	w.source.w, w.standbys.w, w.relays.w, w.absentees.w = w, w, w, w
	w.successors.w, w.access.w, w.markers.w, w.wakeups.w = w, w, w, w
	w.target = Target{w: w, incoming: make(map[incomingKey]*incoming)}
	w.router = locate.New(w.ctx, locate.Config{
		Self:         w.selfAsOwner,
		Serving:      w.isServing,
		View:         cfg.View,
		Changed:      w.changed.nextWake,
		CatchUp:      cfg.CatchUp,
		Leader:       cfg.Leader,
		Unused:       cfg.Unused,
		Propose:      w.proposeAndWait,
		AwaitApplied: w.awaitReplica,
		Assign:       cfg.Peers.Assign,
		Alive:        cfg.Alive,
		Cells:        cfg.Cells,
		Clock:        cfg.Clock,
		Rand:         cfg.Rand,
		Spawn:        w.spawn,
	})
	w.logins = login.New(
		login.Config{
			Self:   cfg.ID,
			View:   cfg.View,
			Router: w.router,
			Hooks:  loginHooks{w},
			Peers:  cfg.Logins,
			Open:   w.openForLogin,
			Clock:  cfg.Clock,
		},
	)
	w.live = live.New(w.ctx, live.Config{App: w.app, View: cfg.View, Clock: cfg.Clock, Incarnation: w.Incarnation, Spawn: w.spawn})
	w.streams = streams.New(w.ctx, streams.Config{App: w.app, View: cfg.View, Clock: cfg.Clock, Incarnation: w.Incarnation, Spawn: w.spawn})
	w.rooms = room.Config{Handlers: cmp.Or[room.Handlers](cfg.Signals, noSignalHandlers{}), Clock: cfg.Clock, Spawn: w.spawn}
	w.spawn(w.watchProgress)
	w.wakeups.start()
	if cfg.SleepAfter > 0 {
		w.spawn((&sleeper{w: w}).run)
	}
	return w
}

// Router returns the part of the worker that finds and opens sessions.
func (w *Worker) Router() *locate.Router { return w.router }

// Identity returns the identity that opened a session; see live.Table.Identity.
func (w *Worker) Identity(session string) string { return w.live.Identity(session) }

// isServing reports whether the worker is open and registered, and reaches the log.
func (w *Worker) isServing() bool { return !w.closed.Load() && !w.Stalled() && w.Incarnation() != 0 }

// SetIncarnation lets the worker serve as the incarnation that the log gave it.
// Activations made under another one are dropped first.
func (w *Worker) SetIncarnation(n uint64) {
	w.incarnation.Store(0) // late results of the former incarnation must activate nothing
	w.deactivateAll(wire.Code_RETRY, "the node registered again: attach again")
	w.incarnation.Store(n)
}

// Incarnation returns the worker's current incarnation, or 0.
func (w *Worker) Incarnation() uint64 { return w.incarnation.Load() }

// Fenced ends the incarnation n: nothing is served until SetIncarnation. It
// reports whether n was the current one.
func (w *Worker) Fenced(n uint64) bool {
	if !w.incarnation.CompareAndSwap(n, 0) {
		return false
	}
	w.cfg.Logger.Warn("this incarnation of the worker is over", "incarnation", n)
	w.deactivateAll(wire.Code_RETRY, "the node was fenced: attach again")
	return true
}

// selfAsOwner returns this worker's name in commands.
func (w *Worker) selfAsOwner() *wire.Owner {
	return &wire.Owner{Worker: w.cfg.ID, Incarnation: w.incarnation.Load()}
}

// Serve runs one client's stream, from its first frame to its end.
func (w *Worker) Serve(link Link, first *wire.ClientFrame, who Admission) {
	var att *attachment
	var session string
	if who.Grant == nil {
		who.Grant = &wire.Grant{}
	}
	switch f := first.GetKind().(type) {
	case *wire.ClientFrame_Open:
		att, session = w.handleOpen(link, f.Open, who), f.Open.GetSession()
	case *wire.ClientFrame_Attach:
		att, session = w.serveAttach(link, f.Attach, who), f.Attach.GetSession()
	case *wire.ClientFrame_Stream:
		w.serveStream(link, f.Stream)
	default:
		link.Bye(wire.Code_BAD_REQUEST, "a stream begins with open, attach or stream")
	}
	// Frames are served here, not in the functions above, to keep the goroutine's
	// stack small: there may be many clients.
	if att != nil {
		w.serveFrames(att, session)
		w.detachClient(att, session)
	}
}

// serveAttach serves a stream that begins with an AttachReq. It returns nil if the stream
// has ended.
func (w *Worker) serveAttach(link Link, f *wire.AttachReq, who Admission) *attachment {
	f.Grant = who.Grant // overwrite any grant that the client sent
	if len(f.GetToken()) > 0 {
		w.target.serveWarmClient(link, f)
		return nil
	}
	f.Grant.Requested = f.RequestedPermission()
	bindLogin(f)
	if err := checkMayCall(f.GetGrant()); err != nil && !f.GetListen() {
		endWithError(link, err)
		return nil
	}
	if f.GetStandby() {
		w.standbys.serveStandby(link, f, who.Renew)
		return nil
	}
	return w.handleAttach(link, f)
}

// Observe handles the events that the local state machine has applied. It is
// called in log order and must not block.
func (w *Worker) Observe(events []store.Event) {
	for _, e := range events {
		switch e.Kind {
		case store.EventSession:
			w.deactivateIfEpochOver(e.Session)
			w.standbys.followSessionFailover(e.Session)
			w.wakeups.wakeForMessages(e.Session)
		case store.EventMessageDropped:
			w.reportDroppedMessage(e)
		case store.EventMessage:
			w.wakeups.wakeForMessages(e.Session)
		case store.EventMigration:
			w.target.rejectIfMigrationEnded(incomingKey{id: e.Migration})
		case store.EventWorker:
			w.successors.invalidateWorkers()
			w.successors.announceToClients()
			w.relays.endStaleRelays(e.Worker)
			if e.Worker == w.cfg.ID {
				w.fenceIfIncarnationEnded(w.Incarnation())
			}
		case store.EventInherited:
			if e.Worker == w.cfg.ID {
				w.absentees.expect()
			}
		case store.EventForeignWorker:
			w.relays.endStaleRelays(e.Worker)
		case store.EventAccess:
			w.access.expelDeniedClients(e.Session, e.Identity)
		case store.EventTimeJumped:
			w.resetTimers()
		case store.EventRestored:
			w.handleRestore()
			w.resetTimers()
		}
	}
	w.changed.wakeAll()
}

// resetTimers wakes the actors of all sessions with alarms, which set their timers by the present log time.
func (w *Worker) resetTimers() {
	for _, s := range w.allSessions() {
		s.mu.Lock()
		if s.act != nil && len(s.act.timers) > 0 && s.freeze == nil {
			s.wakeActor()
		}
		s.mu.Unlock()
	}
}

// handleRestore checks all sessions, clients and migrations against the local
// state machine after it was restored from a snapshot, which reports no
// individual events.
func (w *Worker) handleRestore() {
	w.mu.RLock()
	ids := make([]string, 0, len(w.sessions))
	for id := range w.sessions {
		ids = append(ids, id)
	}
	w.mu.RUnlock()
	for _, id := range ids {
		w.deactivateIfEpochOver(id)
	}
	w.access.expelDeniedClients("", "")
	for _, id := range w.streams.SessionIDs() {
		w.streams.EndIfEpochOver(id)
	}
	for _, sb := range w.standbys.listAll() {
		w.standbys.followFailover(sb)
	}
	for _, id := range w.relays.workerIDs() {
		w.relays.endStaleRelays(id)
	}
	w.successors.invalidateWorkers()
	w.successors.announceToClients()
	for _, id := range w.live.SessionIDs() {
		w.live.EndIfEpochOver(id)
	}
	for _, in := range w.target.allIncoming() {
		w.target.rejectIfMigrationEnded(in.key)
	}
	w.absentees.expect()
	w.fenceIfIncarnationEnded(w.Incarnation())
}

// fenceIfIncarnationEnded fences incarnation n if the local state machine shows
// that it has ended. If the state machine lags, the check runs again when the
// fence is applied.
func (w *Worker) fenceIfIncarnationEnded(n uint64) {
	if n == 0 {
		return
	}
	var valid bool
	w.cfg.View(func(st *store.Reader) {
		row := st.Worker(w.cfg.ID)
		valid = row.GetIncarnation() < n || st.IsValidOwner(&wire.Owner{Worker: w.cfg.ID, Incarnation: n})
		if row == nil && st.Epochs() >= n { // the registration was applied, and the worker was removed since
			valid = false
		}
	})
	if !valid && w.Fenced(n) && w.cfg.OnFenced != nil {
		w.cfg.OnFenced()
	}
}

// Release stops serving a session if the local state machine shows that its epoch is over. Observe does that too, but
// possibly later.
func (w *Worker) Release(session string) { w.deactivateIfEpochOver(session) }

// deactivateIfEpochOver drops an activation whose epoch is over in the local state
// machine. The local state machine may lag behind the activation (results come
// from the leader), so only a higher epoch counts, or an absence that is newer
// than the row.
func (w *Worker) deactivateIfEpochOver(id string) {
	w.live.EndIfEpochOver(id)
	w.streams.EndIfEpochOver(id)
	s := w.findSession(id)
	if s == nil {
		return
	}
	var sum store.Summary
	var found bool
	var index uint64
	gone, why := wire.Code_RETRY, "the session has ended"
	w.cfg.View(func(st *store.Reader) {
		sum, found = st.Session(id)
		index = st.Index()
		if found {
			return
		}
		if code := st.Location(id).GetGone(); code == wire.Code_SESSION_CLOSED || code == wire.Code_SESSION_EXPIRED {
			// The session's end is committed and newer than the activation, so its code can be
			// reported without consulting the leader.
			gone = code
		} else if code == wire.Code_OTHER_CELL {
			gone, why = wire.Code_MOVED, "the session has moved to another cell"
		}
	})
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.act == nil || s.freeze != nil {
		return
	}
	if found && sum.FirstEpoch > s.act.epoch {
		s.deactivate(wire.Code_SESSION_CLOSED, "the session has ended, and another session has its id now")
	} else if found && sum.Epoch > s.act.epoch {
		s.deactivate(wire.Code_MOVED, "the session has another owner now")
	} else if !found && s.act.first>>store.PositionBits <= index && s.act.change>>store.PositionBits <= index {
		s.deactivate(gone, why)
	}
}

// deactivateAll ends every activation.
func (w *Worker) deactivateAll(code wire.Code, message string) {
	for _, s := range w.allSessions() {
		s.mu.Lock()
		s.deactivate(code, message)
		s.mu.Unlock()
	}
	w.streams.EndAllStreams(code, message)
	w.target.rejectAllIncoming(code)
	if code == wire.Code_SHUTTING_DOWN {
		w.live.EndAllSessions(handler.EndStopped)
	} else {
		w.live.EndAllSessions(handler.EndLost)
	}
}

// shutdownMessage accompanies SHUTTING_DOWN to a client.
const shutdownMessage = "the node is shutting down: try another node"

// Close stops serving. Results of commands that are in flight are dropped.
func (w *Worker) Close() {
	if w.closed.Swap(true) {
		return
	}
	w.cancel()
	w.deactivateAll(wire.Code_SHUTTING_DOWN, shutdownMessage)
	w.standbys.disconnectAll(wire.Code_SHUTTING_DOWN, "the node is shutting down")
}

// Wait returns when all goroutines of a closed worker have ended. The log must
// be closed before, so that no result is pending, and so must the streams.
func (w *Worker) Wait() { w.jobs.Wait() }

// Sessions reports how many activations there are.
func (w *Worker) Sessions() int {
	w.mu.RLock()
	defer w.mu.RUnlock()
	return len(w.sessions)
}

// findSession returns a session from the worker's table, or nil.
func (w *Worker) findSession(id string) *session {
	w.mu.RLock()
	defer w.mu.RUnlock()
	return w.sessions[id]
}

// withSession runs fn under the session's mutex, and creates the session if
// necessary.
func (w *Worker) withSession(id string, fn func(*session)) {
	for {
		w.mu.Lock()
		s := w.sessions[id]
		if s == nil {
			s = newSession(w, id)
			w.sessions[id] = s
		}
		w.mu.Unlock()
		s.mu.Lock()
		if s.actor == actorRemoved {
			s.mu.Unlock()
			continue
		}
		fn(s)
		s.mu.Unlock()
		return
	}
}

// removeSession removes a session from the worker's table. s.mu is held.
func (w *Worker) removeSession(s *session) {
	s.enter(actorRemoved)
	w.mu.Lock()
	if w.sessions[s.id] == s {
		delete(w.sessions, s.id)
	}
	w.mu.Unlock()
}

// proposeAndWait proposes commands and waits for their results.
func (w *Worker) proposeAndWait(ctx context.Context, cmds ...*wire.Command) ([]*wire.Result, error) {
	type answer struct {
		res []*wire.Result
		err error
	}
	ch := make(chan answer, 1)
	w.propose(cmds, func(res []*wire.Result, err error) { ch <- answer{res, err} })
	select {
	case a := <-ch:
		return a.res, a.err
	case <-ctx.Done():
		return nil, wire.Errorf(wire.Code_UNAVAILABLE, "no quorum answered in time: retry, or try another node")
	}
}

// spawn runs f as one of the worker's own goroutines, unless Wait is over.
func (w *Worker) spawn(f func()) { w.jobs.Go(f) }
