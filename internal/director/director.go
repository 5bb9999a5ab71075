package director

import (
	"context"
	"io"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/migrate"
	"github.com/baton-cluster/baton/store"
)

// Caller calls the workers. A call ends with its context; after the context's
// deadline an answer is worthless. A *wire.Error is the worker's refusal. After
// any other error the outcome is unknown.
type Caller interface {
	// Prepare announces a migration to its target.
	Prepare(ctx context.Context, worker *wire.WorkerRow, req *wire.PrepareReq) error
	// Invite has the source send target and token to the attached clients.
	Invite(ctx context.Context, worker *wire.WorkerRow, req *wire.InviteReq) (*wire.InviteResp, error)
	// AwaitWarm asks the target which clients have arrived, once all have.
	AwaitWarm(ctx context.Context, worker *wire.WorkerRow, req *wire.WarmReq) (*wire.WarmResp, error)
	// Handover makes the source freeze, capture and transfer.
	Handover(ctx context.Context, worker *wire.WorkerRow, req *wire.HandoverReq) (*wire.HandoverResp, error)
	// Order asks a worker in what order its sessions are best moved away.
	Order(ctx context.Context, worker *wire.WorkerRow, req *wire.OrderReq) (*wire.OrderResp, error)
	// Confirm asks source or target whether moves suit it, one answer for each.
	Confirm(ctx context.Context, worker *wire.WorkerRow, req *wire.ConfirmReq) (*wire.ConfirmResp, error)
}

// Tunables are the director's paces. A zero value means the default.
type Tunables struct {
	// DrainConcurrency bounds the moves that all jobs together have under way
	// before their pivots. Default 64: each pauses one session, and the more there
	// are the more share an entry. Twice as many made a drain hardly faster and its
	// pauses longer.
	DrainConcurrency int
	// MovesMax bounds all migrations that a director has under way. Default 256.
	MovesMax int
	// HandoversMax bounds the sessions that are handed over at one time, and so
	// are not served. Others wait while they are served. Default 16: enough to
	// share log entries, few enough not to wait for each other's work.
	HandoversMax int
	// QueueMax bounds the requests that wait for their turn, by priority; one
	// beyond it is refused with OVERLOADED. Default 1024.
	QueueMax int
	// NoTargetAfter is how long a job waits for a worker to move to before it
	// fails with NO_TARGET. Default 60 s: a restart takes less.
	NoTargetAfter time.Duration
	// Placement is how targets are chosen where a job does not say. Default
	// bounded load.
	Placement wire.Placement
	// AttachedBatch bounds the reassignments of sessions with clients that are
	// under way. Default: as many as one log entry holds, as clients wait.
	AttachedBatch int
	// AssignBatch and ExpireBatch bound those of sessions without clients, and
	// expiries. Default 256: an entry of them applies in well under a millisecond,
	// between those of the clients.
	AssignBatch, ExpireBatch int
	// TickEvery is how often log time is committed at least. Default 10 s.
	TickEvery time.Duration
	// MigrationTimeout is the deadline of a migration that names none. Default
	// 15 s.
	MigrationTimeout time.Duration
	// ScanEvery is how often the tables are looked through without a Nudge.
	// Default 100 ms.
	ScanEvery time.Duration
}

func (t *Tunables) setDefaults() {
	def(&t.DrainConcurrency, 64)
	def(&t.MovesMax, 256)
	def(&t.HandoversMax, 16)
	def(&t.QueueMax, 1024)
	def(&t.NoTargetAfter, time.Minute)
	def(&t.AttachedBatch, wire.EntryCommandsMax)
	def(&t.AssignBatch, 256)
	def(&t.ExpireBatch, 256)
	def(&t.TickEvery, 10*time.Second)
	def(&t.MigrationTimeout, 15*time.Second)
	def(&t.ScanEvery, 100*time.Millisecond)
	t.MigrationTimeout = min(max(t.MigrationTimeout, migrate.DeadlineMin), migrate.DeadlineMax)
	t.AssignBatch = min(t.AssignBatch, wire.EntryCommandsMax)
	t.AttachedBatch = min(t.AttachedBatch, wire.EntryCommandsMax)
	t.ExpireBatch = min(t.ExpireBatch, wire.EntryCommandsMax)
}

func def[T int | time.Duration](v *T, to T) {
	if *v <= 0 {
		*v = to
	}
}

// DirectorConfig is what a Director needs of the world.
type DirectorConfig struct {
	// View runs fn on the applied state, under its read lock.
	View func(fn func(*store.Store))
	// Propose commits cmds and calls done once, from any goroutine, with a result
	// for each. It never blocks. An error is a *wire.Error: SHUTTING_DOWN leaves
	// the outcome unknown, any other says that nothing was proposed.
	Propose func(cmds []*wire.Command, done func([]*wire.Result, error))
	// NowUS is log time now. It looks at the state, too: never within View, as who
	// holds a read lock and waits for another, behind a writer, waits for ever.
	NowUS func() uint64
	Clock env.Clock
	// Rand is a cryptographic source, used by one goroutine at a time.
	Rand io.Reader
	// ClusterID is the cluster's identity.
	ClusterID func() []byte
	// Self is the id of the worker beside this director.
	Self string
	// Alive is gossip's view of a worker. It must not block.
	Alive func(workerID string) (alive, known bool)
	Call  Caller
	// Fencing reaches the servers whose promises must run out before a fence.
	Fencing Fencing
	// Log; nil discards.
	Log *slog.Logger
	Tunables

	times *timeline
}

// Director moves and looks after sessions while its node leads: it fences dead
// workers, gives ownerless sessions an owner, expires, keeps log time moving
// while a deadline is pending, runs jobs and requested migrations, and settles
// those that an earlier director left. All its state is lost with it, and none
// of it is needed by the next.
type Director struct {
	cfg DirectorConfig

	running sync.Mutex // held by Run: one at a time
	cur     atomic.Pointer[run]
	counts  counts
}

// counts outlive a term of directing.
type counts struct{ falseAlarms, fences atomic.Uint64 }

// Detection returns the workers that this director suspects, and counts of
// suspicions and fences.
func (d *Director) Detection() Detection {
	out := Detection{FalseAlarms: d.counts.falseAlarms.Load(), Fences: d.counts.fences.Load()}
	if r := d.cur.Load(); r != nil {
		out.Suspects = r.suspected()
	}
	return out
}

// NewDirector makes a Director that does nothing until Run.
func NewDirector(cfg DirectorConfig) *Director {
	cfg.setDefaults()
	if cfg.Log == nil {
		cfg.Log = slog.New(slog.DiscardHandler)
	}
	cfg.times = &timeline{clock: cfg.Clock}
	return &Director{cfg: cfg}
}

// Run directs until ctx ends, and returns when all that it started has ended.
// It is to be called while this node leads. A second call waits for the first.
func (d *Director) Run(ctx context.Context) {
	d.running.Lock()
	defer d.running.Unlock()
	r := newRun(ctx, &d.cfg, &d.counts)
	d.cur.Store(r)
	r.loop(ctx)
	d.cur.Store(nil)
}

// Nudge says that the tables changed in a way that may concern the director: a
// worker, an owner, a migration. It is cheap and may be called at any rate, from
// any goroutine.
func (d *Director) Nudge() {
	if r := d.cur.Load(); r != nil {
		r.nudge()
	}
}

// Migrate moves one session and blocks until the move has ended or ctx has. The
// report is valid in either case. A session that is already at its target is
// refused with SAME_NODE.
//
// Errors are *wire.Error: BAD_REQUEST; NOT_LEADER, OVERLOADED; of the session
// UNKNOWN_SESSION, SESSION_CLOSED, SESSION_EXPIRED, NO_OWNER, MIGRATION_ACTIVE;
// of the target UNKNOWN_WORKER, WORKER_FENCED, TARGET_DRAINING, NO_TARGET; or
// the code of the call that failed (CLIENT_CANNOT_REACH, UNAVAILABLE, …), after
// which the session stays where it is. UNAVAILABLE with a report that is not
// final: this director stopped, and the next one ends the move.
// DEADLINE_EXCEEDED: ctx ended first, and the move continues.
func (d *Director) Migrate(ctx context.Context, req migrate.Request) (migrate.Report, error) {
	none := migrate.Report{Session: req.Session, To: req.Target}
	if err := req.Validate(); err != nil {
		return none, err
	}
	if req.Priority == 0 {
		req.Priority = migrate.PriorityDefault
	}
	if req.Deadline == 0 {
		req.Deadline = d.cfg.MigrationTimeout
	}
	r := d.cur.Load()
	if r == nil {
		return none, notDirecting()
	}
	if _, err := d.locate(ctx, req.Session); err != nil {
		return none, err
	}
	m := &move{req: req, done: make(chan struct{})}
	if !r.post(func() { r.startMove(m) }) {
		return none, notDirecting()
	}
	select {
	case <-m.done:
		return m.report, m.err
	case <-ctx.Done():
	}
	rep, ended := r.reportOf(m)
	if ended {
		return rep, m.err
	}
	return rep, wire.Errorf(wire.Code_DEADLINE_EXCEEDED,
		"the caller stopped waiting in state %v; the move goes on by itself, see the list of migrations", rep.State)
}

// AssignNow gives session an owner if it has none that is valid, and returns
// where it is. It is for a client that asks before its batch comes.
//
// Errors are *wire.Error: UNKNOWN_SESSION, SESSION_CLOSED, SESSION_EXPIRED (by
// the log, not by this node's view), NO_TARGET (no worker can take it),
// NOT_LEADER, OVERLOADED, DEADLINE_EXCEEDED, RETRY.
func (d *Director) AssignNow(ctx context.Context, session string) (*wire.Location, error) {
	if d.cur.Load() == nil {
		return nil, notDirecting()
	}
	for range assignTries {
		loc, err := d.locate(ctx, session)
		if err != nil || loc.GetValid() {
			return loc, err
		}
		var cmd *wire.Command
		var was store.Summary
		d.cfg.View(func(s *store.Store) {
			sum, ok := s.Session(session)
			if !ok || sum.Valid {
				return
			}
			was = sum
			p := newAssigner(s, d.cfg.Alive, d.cfg.Placement)
			if to := p.reassign(&sum); to != nil {
				cmd = p.assignCommand(s, &sum, to, d.cfg.Self)
			}
			err = p.err()
		})
		if cmd == nil && err != nil {
			return nil, err
		}
		if cmd == nil {
			continue // it changed in between
		}
		res, err := d.propose(ctx, cmd)
		if err != nil {
			return nil, err
		}
		d.cfg.times.assigned(was, res)
		// It has an owner now, by this command or, with STALE_EPOCH and OWNER_VALID, by
		// another that came first. TARGET_STALE: choose again.
	}
	return nil, wire.Errorf(wire.Code_RETRY, "session %q is changing its owner; ask again", session)
}

// assignTries bounds AssignNow. Each failed try means that another command
// changed the session or the chosen worker in between.
const assignTries = 4

// Active reports on all migrations under way, by their ids.
func (d *Director) Active() []migrate.Report {
	if r := d.cur.Load(); r != nil {
		return r.reports()
	}
	return nil
}

// Jobs returns what this director knows about the open jobs beyond their rows,
// by id.
func (d *Director) Jobs() []JobStatus {
	if r := d.cur.Load(); r != nil {
		return r.jobStatuses()
	}
	return nil
}

// PlanRebalance plans on this node's tables. It changes nothing.
func (d *Director) PlanRebalance(opt RebalanceOptions) Rebalance {
	if opt.Policy == wire.Placement_PLACEMENT_UNSPECIFIED {
		opt.Policy = d.cfg.Placement
	}
	return PlanRebalance(d.cfg.View, d.cfg.Alive, opt)
}

// locate returns where session is. That it does not exist is believed only of
// the log, because this node may lag behind.
func (d *Director) locate(ctx context.Context, session string) (*wire.Location, error) {
	var loc *wire.Location
	d.cfg.View(func(s *store.Store) { loc = s.Location(session) })
	if loc.GetFound() {
		return loc, nil
	}
	res, err := d.propose(ctx, &wire.Command{Kind: &wire.Command_Locate{Locate: &wire.Locate{Session: session}}})
	if err != nil {
		return nil, err
	}
	if loc = res.GetLocation(); loc.GetFound() {
		return loc, nil
	}
	code := loc.GetGone()
	if code == wire.Code_OK {
		code = wire.Code_UNKNOWN_SESSION
	}
	return nil, wire.Errorf(code, "there is no session %q; open a new one", session)
}

// propose commits one command from a caller's goroutine.
func (d *Director) propose(ctx context.Context, cmd *wire.Command) (*wire.Result, error) {
	type answer struct {
		res []*wire.Result
		err error
	}
	ch := make(chan answer, 1)
	d.cfg.Propose([]*wire.Command{cmd}, func(res []*wire.Result, err error) { ch <- answer{res, err} })
	select {
	case a := <-ch:
		switch {
		case a.err != nil:
			return nil, wire.AsError(a.err)
		case len(a.res) != 1:
			return nil, wire.Errorf(wire.Code_INTERNAL, "one command got %d results", len(a.res))
		}
		return a.res[0], nil
	case <-ctx.Done():
		return nil, wire.Errorf(wire.Code_DEADLINE_EXCEEDED, "the log did not answer in time; ask again")
	}
}

func notDirecting() *wire.Error {
	return wire.Errorf(wire.Code_NOT_LEADER, "this node does not lead; ask the leader")
}
