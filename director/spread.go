package director

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"slices"
	"sync/atomic"
	"time"

	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
)

// SpreadingBy is the requester of the rebalances that a Spreader starts.
const SpreadingBy = "spreading"

const (
	// spreadInterval is how often a Spreader examines the cluster.
	spreadInterval = time.Second
	// spreadQuiet is how long the cluster must be undisturbed, with the same workers, before a job
	// starts. It exceeds the usual gap between two steps of a rolling restart.
	spreadQuiet = 15 * time.Second
	// spreadWaitMax bounds that time, which doubles after each job that moved few of its sessions.
	spreadWaitMax = 16 * time.Minute

	// A job moves one in spreadRateDivisor of all sessions a second, within these bounds.
	spreadRateDivisor = 4000
	spreadRateMin     = 20
	spreadRateMax     = 250
	// spreadJobSeconds bounds a job's plan to the moves of so many seconds, so that it stays current.
	spreadJobSeconds  = 60
	spreadConcurrency = 8
)

// SpreaderConfig holds a Spreader's dependencies. All fields but Placement are required.
type SpreaderConfig struct {
	// Off switches the spreading off, unless Tuning overrides it. Tuning may be nil.
	Off    bool
	Tuning wire.TuningSource

	View func(fn func(*state.Reader))
	// Propose commits commands, and returns a result for each.
	Propose func(ctx context.Context, cmds ...*wire.Command) ([]*wire.Result, error)
	// Alive is gossip's view of a worker.
	Alive func(workerID string) (alive, known bool)
	// Survey contacts all nodes. It returns an error if the cluster is not healthy, and otherwise the
	// ids of the workers that take no part in spreading.
	Survey    func(context.Context) (excluded []string, err error)
	Placement wire.Placement
	Clock     env.Clock
	Rand      io.Reader
	Log       *slog.Logger
}

// Spreader moves sessions to workers that have much less than their share, such as new and restarted
// workers. It starts slow rebalances, which the Director runs. See DESIGN.md.
type Spreader struct {
	cfg       SpreaderConfig
	shortfall atomic.Int64
}

// NewSpreader returns a Spreader that does nothing until Run.
func NewSpreader(cfg SpreaderConfig) *Spreader { return &Spreader{cfg: cfg} }

// Shortfall returns how many sessions the workers beyond the tolerance lack. It is 0 unless Run is running.
func (s *Spreader) Shortfall() int { return int(s.shortfall.Load()) }

// Run spreads sessions until ctx ends. Call it while this node leads.
func (s *Spreader) Run(ctx context.Context) {
	defer s.shortfall.Store(0)
	t := spreadTerm{Spreader: s, since: s.cfg.Clock.Now(), wait: spreadQuiet, cursors: map[string]string{}}
	for env.Sleep(ctx, s.cfg.Clock, spreadInterval) == nil {
		t.step(ctx)
	}
}

// spreadTerm is a Spreader's state during one term of leadership.
type spreadTerm struct {
	*Spreader
	incarnations []uint64          // of the active workers at the last step
	since, wait  time.Duration     // a job may start at since + wait
	job          uint64            // the job whose outcome is still to be judged, or 0
	cursors      map[string]string // by worker id: the last session that a plan has examined
	logged       string            // the last reason for a pause that was logged
}

// step starts, watches or cancels a job.
func (t *spreadTerm) step(ctx context.Context) {
	now := t.cfg.Clock.Now()
	var open *wire.Job
	var obstacle error
	t.cfg.View(func(s *state.Reader) {
		open, obstacle = SpreadingJob(s), findSpreadObstacle(s)
		t.judgeEndedJob(s)
		t.observeWorkers(s, now)
	})
	if !t.cfg.Tuning.Spread(!t.cfg.Off) {
		t.shortfall.Store(0)
		t.since = now
		t.pause(ctx, open, errors.New("spreading is switched off"))
		return
	}
	b := t.newBalancer(nil)
	var excluded []string
	if obstacle == nil && (open != nil || b.shortfall() > 0) {
		excluded, obstacle = t.cfg.Survey(ctx)
		b = t.newBalancer(excluded)
	}
	t.shortfall.Store(int64(b.shortfall()))
	switch {
	case ctx.Err() != nil:
	case obstacle != nil:
		t.since = now
		t.pause(ctx, open, obstacle)
	case open != nil:
		t.since, t.job = now, open.GetId()
	case b.shortfall() == 0:
		t.since, t.wait, t.logged = now, spreadQuiet, ""
	case now-t.since >= t.wait:
		t.since = now
		t.startJob(ctx, b)
	}
}

// SpreadingJob returns the open job that a Spreader has started, or nil.
func SpreadingJob(s *state.Reader) *wire.Job {
	for _, j := range s.OpenJobs() {
		if isSpreadingJob(j) {
			return j
		}
	}
	return nil
}

func isSpreadingJob(j *wire.Job) bool {
	return j.GetKind() == wire.JobKind_JOB_KIND_REBALANCE && j.GetBy() == SpreadingBy
}

// findSpreadObstacle returns the reason why sessions must not be spread now, as far as the replicated
// state shows it, or nil.
func findSpreadObstacle(s *state.Reader) error {
	if slices.ContainsFunc(s.OpenJobs(), func(j *wire.Job) bool { return !isSpreadingJob(j) }) {
		return errors.New("a drain or a rebalance is under way")
	}
	workers := s.Workers()
	for _, w := range workers {
		switch {
		case w.GetState() == wire.WorkerState_WORKER_STATE_FENCED || w.GetUntilRegister():
			return errors.New("node " + w.GetName() + " is down or stopping")
		case w.GetVersion() != workers[0].GetVersion() || w.GetStateVersion() != workers[0].GetStateVersion():
			return errors.New("the nodes run different versions")
		}
	}
	return nil
}

// observeWorkers restarts the quiet period if the active workers have changed.
func (t *spreadTerm) observeWorkers(s *state.Reader, now time.Duration) {
	var active []uint64
	for _, w := range s.Workers() {
		if w.GetState() == wire.WorkerState_WORKER_STATE_ACTIVE {
			active = append(active, w.GetIncarnation())
		}
	}
	if !slices.Equal(active, t.incarnations) {
		t.incarnations, t.since, t.wait = active, now, spreadQuiet
		clear(t.cursors)
	}
}

// judgeEndedJob sets the wait for the next job once the last job has ended. A job moves few of its
// sessions if the application rejects the moves, or if an operator cancels it.
func (t *spreadTerm) judgeEndedJob(s *state.Reader) {
	j := s.Job(t.job)
	if j.GetState() == wire.JobState_JOB_STATE_RUNNING || j.GetState() == wire.JobState_JOB_STATE_PAUSED || j == nil {
		return
	}
	t.job = 0
	if 2*j.GetMoved() >= j.GetPlanned() {
		t.wait = spreadQuiet
	} else {
		t.backOff()
	}
}

func (t *spreadTerm) backOff() { t.wait = min(max(2*t.wait, time.Minute), spreadWaitMax) }

// newBalancer returns a balancer for the present loads of all workers but excluded.
func (t *spreadTerm) newBalancer(excluded []string) *balancer {
	var p *placer
	t.cfg.View(func(s *state.Reader) {
		p = newPlacer(s, t.cfg.Alive, func(id string) bool { return slices.Contains(excluded, id) })
	})
	return newBalancer(t.cfg.View, p, RebalanceOptions{Policy: t.cfg.Placement, MovesMax: spreadJobSeconds * spreadRate(p.sessions)})
}

// spreadRate returns the moves a second for a cluster with so many sessions.
func spreadRate(sessions int) int {
	return min(max(sessions/spreadRateDivisor, spreadRateMin), spreadRateMax)
}

// pause logs why spreading waits, and cancels the open job, which may be nil. A job that an operator
// has paused stays.
func (t *spreadTerm) pause(ctx context.Context, open *wire.Job, why error) {
	if t.Shortfall() > 0 && why.Error() != t.logged {
		t.logged = why.Error()
		t.cfg.Log.Info("the spreading of sessions pauses", "why", why, "shortfall", t.Shortfall())
	}
	if open.GetState() != wire.JobState_JOB_STATE_RUNNING {
		return
	}
	t.job = 0 // its few moves are no reason to back off
	end := &wire.EndJob{Job: open.GetId(), State: wire.JobState_JOB_STATE_CANCELLED, Reason: why.Error()}
	if _, err := t.cfg.Propose(ctx, &wire.Command{Kind: &wire.Command_EndJob{EndJob: end}}); err != nil {
		t.cfg.Log.Debug("the spreading job was not canceled", "err", err) // the next step retries
	}
}

// startJob plans a job with b, and starts it.
func (t *spreadTerm) startJob(ctx context.Context, b *balancer) {
	idleFirst := t.wait == spreadQuiet // after a failure, the idle sessions may be unable to move
	plan := planSpreading(b, t.cursors, t.cfg.Clock.Wall(), idleFirst)
	if len(plan.Moves) == 0 {
		t.backOff()
		t.cfg.Log.Info("no session can be spread at present", "shortfall", t.Shortfall(), "again_after", t.wait)
		return
	}
	start := &wire.StartJob{
		Nonce: make([]byte, wire.IDBytes), By: SpreadingBy, Priority: wire.PriorityMax, Placement: t.cfg.Placement,
		Pace: &wire.Pace{Rate: uint32(spreadRate(b.p.sessions)), Concurrency: spreadConcurrency},
	}
	var res []*wire.Result
	_, err := io.ReadFull(t.cfg.Rand, start.Nonce)
	if err == nil {
		res, err = t.cfg.Propose(ctx, plan.StartJobCommand(start))
	}
	if err != nil || res[0].GetCode() != wire.Code_OK {
		t.cfg.Log.Debug("the spreading job was not started", "err", err, "results", res) // it is retried after t.wait
		return
	}
	t.job, t.logged = res[0].GetJob().GetId(), ""
	t.cfg.Log.Info("spreading sessions", "job", t.job, "moves", len(plan.Moves), "left", plan.Left, "per_second", start.Pace.Rate)
}
