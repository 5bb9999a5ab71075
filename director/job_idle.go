package director

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/migrate"
	"github.com/baton-cluster/baton/store/state"
)

// A drain moves idle sessions in batches, with one commit for each batch (H9). The log shows which
// sessions have no client, but only the source knows whether it has a listener, a running handler
// or live state. So the director places the sessions, and the source proposes the command.

// idleBatchTimeout bounds all calls of one batch together.
const idleBatchTimeout = 5 * time.Second

// idleDrain is the state of a drain's batches. At most one batch is pending.
type idleDrain struct {
	cursor    string        // the last session examined
	pending   int           // sessions in the pending batch
	notBefore time.Duration // no batch is planned before this elapsed time
	// notIdle holds the sessions without a client that need a migration, according to the source.
	notIdle map[string]bool
}

// mayBeIdle reports whether a session is left to the batches.
func (d *idleDrain) mayBeIdle(sum *state.Summary) bool {
	return sum.Attached == 0 && !d.notIdle[sum.ID]
}

// startBatch starts a batch of up to sessionsMax sessions of drain j, unless a batch is pending.
func (d *idleDrain) startBatch(r *run, j *jobRun, now time.Duration, s *state.Reader, p *placer, sessionsMax int) {
	if sessionsMax <= 0 || d.pending > 0 || now < d.notBefore {
		return
	}
	limit := wire.IdleBatchMax
	if r.jobs.pacer.budget != 0 {
		limit = min(limit, r.cfg.AssignBatch) // a long entry would lengthen the pauses of other sessions
	}
	source := s.Worker(j.row.GetWorker())
	b := &idleBatch{source: source, priority: j.row.GetPriority(), cmd: &wire.MoveIdle{
		Source: &wire.Owner{Worker: source.GetId(), Incarnation: source.GetIncarnation()}, Job: j.row.GetId(),
		By: wire.Clip(fmt.Sprintf("%s, drain %d by %s", r.requesterName(), j.row.GetId(), j.row.GetBy()), migrate.ByBytesMax),
	}}
	page := s.SessionsOf(source.GetId(), state.Page{After: d.cursor, Limit: limit})
	examined := 0
	for ; examined < len(page) && len(b.cmd.Moves) < sessionsMax; examined++ {
		sum := &page[examined]
		d.cursor = sum.ID
		if !d.mayBeIdle(sum) || !r.mayDrainNow(sum, now) {
			continue
		}
		if to := p.placeElsewhere(sum, source.GetId()); to != nil {
			b.add(s, sum, to)
		} else {
			j.lastFailure = p.explainStay(sum, source.GetId()).Error()
		}
	}
	if examined == len(page) && len(page) < limit {
		d.cursor = "" // last page: start over next time
	}
	if d.pending = len(b.cmd.Moves); d.pending == 0 {
		// Reading holds up the leader's applies. So a search that finds nothing reads at most AssignBatch sessions per period.
		d.notBefore = now + max(r.cfg.ScanEvery/scansPerPeriod, r.cfg.ScanEvery*time.Duration(len(page))/time.Duration(r.cfg.AssignBatch))
		return
	}
	j.rate.take(d.pending)
	ctx, cancel := context.WithCancel(r.ctx)
	late := r.cfg.Clock.AfterFunc(idleBatchTimeout, cancel)
	r.runAsync(func() func() {
		defer cancel()
		defer late.Stop()
		b.send(callContext{ctx, env.DeadlineAfter(idleBatchTimeout)}, r)
		return func() { d.finishBatch(r, j, b) }
	})
}

// finishBatch records why sessions of a batch did not move.
func (d *idleDrain) finishBatch(r *run, j *jobRun, b *idleBatch) {
	now := r.cfg.Clock.Now()
	d.pending, r.refillSoon = 0, true
	if d.notIdle == nil {
		d.notIdle = map[string]bool{}
	}
	for _, id := range b.notIdle {
		d.notIdle[id] = true
	}
	j.rate.take(-len(b.notIdle)) // their migrations take the tokens again
	r.backOffRefused(j, b.refused)
	if b.err != nil {
		j.lastFailure = fmt.Sprintf("a batch of idle sessions: %v", b.err)
		r.jobs.avoided[b.blame] = now + avoidFor
		r.warnOnce("a batch of idle sessions did not move", b.err)
	}
}

// MoveIdle moves sessions of one owner, sorted by id, to the targets of the same index, in one command that belongs
// to no job. It returns the ids of the sessions that need a migration. Other sessions may have stayed too.
func (d *Director) MoveIdle(ctx context.Context, sessions []state.Summary, targets []*wire.Owner, by string) (notIdle []string, err error) {
	r := d.cur.Load()
	if r == nil {
		return nil, errNotLeader()
	}
	b := &idleBatch{priority: migrate.PriorityDefault, cmd: &wire.MoveIdle{Source: sessions[0].Owner, By: by}}
	d.cfg.View(func(s *state.Reader) {
		b.source = s.Worker(b.cmd.Source.GetWorker())
		for i := range sessions {
			b.add(s, &sessions[i], targets[i])
		}
	})
	b.send(ctx, r)
	return b.notIdle, b.err
}

// idleBatch is one MoveIdle command and its outcome.
type idleBatch struct {
	cmd      *wire.MoveIdle
	priority uint32
	source   *wire.WorkerRow
	targets  []*wire.WorkerRow // the rows of cmd.Targets

	notIdle []string
	refused []refusedMove
	err     error  // of a failed call
	blame   string // the worker whose call failed
}

// refusedMove is a move that its source or target rejected or deferred.
type refusedMove struct {
	session string
	jointConfirmation
}

// backOffRefused records why a job's moves were refused, and schedules their retries.
func (r *run) backOffRefused(j *jobRun, refused []refusedMove) {
	for _, f := range refused {
		in := f.asMoveInput(0)
		j.lastFailure = fmt.Sprintf("%s: %v", f.session, in.Err)
		r.jobs.backOff(r.cfg.Clock.Now(), f.session, f.busy, in.Defer)
	}
}

// add adds the move of a session, unless the command cannot name another target.
func (b *idleBatch) add(s *state.Reader, sum *state.Summary, to *wire.Owner) {
	i := slices.IndexFunc(b.targets, func(w *wire.WorkerRow) bool { return w.GetId() == to.GetWorker() })
	if i < 0 {
		if i = len(b.targets); i == wire.JobTargetsMax {
			return
		}
		b.targets, b.cmd.Targets = append(b.targets, s.Cells().AnyWorker(to.GetWorker())), append(b.cmd.Targets, to)
	}
	b.cmd.Moves = append(b.cmd.Moves, &wire.PlannedMove{Session: sum.ID, Epoch: sum.Epoch, To: uint32(i)})
}

// send makes the calls of the batch. It runs outside the director's loop. The first call finds the
// sessions that need a migration, so that the application is not offered their moves twice.
func (b *idleBatch) send(ctx context.Context, r *run) {
	if !b.callSource(ctx, r, true) {
		return
	}
	b.confirm(ctx, r)
	if len(b.cmd.Moves) > 0 && b.callSource(ctx, r, false) {
		r.cfg.Meter.RecordMoves(len(b.cmd.Moves), 0)
	}
}

// callSource sends the batch to the source, and removes the sessions that are not idle.
func (b *idleBatch) callSource(ctx context.Context, r *run, checkOnly bool) (ok bool) {
	resp, err := r.cfg.Call.MoveIdle(ctx, b.source, &wire.MoveIdleReq{Batch: b.cmd, CheckOnly: checkOnly})
	if err != nil {
		b.err, b.blame = err, b.source.GetId()
		return false
	}
	b.notIdle = append(b.notIdle, resp.GetNotIdle()...)
	b.remove(resp.GetNotIdle())
	return true
}

// confirm offers the moves to the source and to their targets, and removes the moves that are not
// accepted.
func (b *idleBatch) confirm(ctx context.Context, r *run) {
	type verdicts struct {
		req     wire.ConfirmReq
		answers []jointConfirmation
		blame   string
		err     error
	}
	byTarget := make([]verdicts, len(b.targets))
	for _, m := range b.cmd.Moves {
		req := &byTarget[m.GetTo()].req
		req.Offers = append(req.Offers, &wire.MoveOffer{
			Session: m.GetSession(), Source: b.cmd.Source, Target: b.cmd.Targets[m.GetTo()], SourceEpoch: m.GetEpoch(),
			Reason: wire.Reason_REASON_PLANNED_MAINTENANCE, Priority: b.priority, By: b.cmd.By, Job: b.cmd.Job,
		})
	}
	// A target that does not respond must leave time for the moves to the other targets.
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer r.cfg.Clock.AfterFunc(idleBatchTimeout/2, cancel).Stop()
	var wg sync.WaitGroup
	for i := range byTarget {
		if v := &byTarget[i]; len(v.req.Offers) > 0 {
			wg.Go(func() { v.answers, v.blame, v.err = r.confirmWithSourceAndTarget(ctx, b.source, b.targets[i], &v.req) })
		}
	}
	wg.Wait()
	var stay []string
	for i := range byTarget {
		v := &byTarget[i]
		if v.err != nil {
			b.err, b.blame = v.err, v.blame
		}
		for k, o := range v.req.Offers {
			switch {
			case v.err != nil:
			case v.answers[k].Verdict == wire.Verdict_VERDICT_ACCEPT:
				continue
			default:
				b.refused = append(b.refused, refusedMove{o.GetSession(), v.answers[k]})
			}
			stay = append(stay, o.GetSession())
		}
	}
	b.remove(stay)
}

// remove takes sessions out of the batch. It sorts ids.
func (b *idleBatch) remove(ids []string) {
	slices.Sort(ids)
	b.cmd.Moves = slices.DeleteFunc(slices.Clone(b.cmd.Moves), func(m *wire.PlannedMove) bool {
		_, found := slices.BinarySearch(ids, m.GetSession())
		return found
	})
}
