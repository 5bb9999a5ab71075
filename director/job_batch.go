package director

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/migrate"
	"github.com/baton-cluster/baton/store/state"
)

// A drain moves the sessions that are not idle in batches: one migration for several sessions with one target. A batch
// takes the steps of any move. A session that a batch leaves behind moves alone; see migrate/DESIGN.md.

const (
	// batchMin is the size of the smallest batch. Fewer sessions move alone, which gives each a record of its own.
	batchMin = 4
	// batchedMax bounds the sessions whose moves have not pivoted. So the clients of some batches connect to their
	// targets while another batch is frozen.
	batchedMax = 2 * wire.MoveBatchMax
	// batchWarmTimeout is how long a batch waits for its clients to reach the target.
	batchWarmTimeout = 500 * time.Millisecond
	// batchRest is how long a drain moves all sessions alone after a batch has left most of its sessions behind.
	batchRest = time.Second
)

// errNoBatch ends a batch that has no sessions left before it begins. It is no failure of the drain.
var errNoBatch = wire.Errorf(wire.Code_RETRY, "the sessions cannot move together")

// batchDrain is the state of a drain's batches.
type batchDrain struct {
	pending   int             // batches that have not pivoted
	notBefore time.Duration   // no batch is planned before this elapsed time
	alone     map[string]bool // the sessions that get no further batch
}

func (d *batchDrain) isAllowed(now time.Duration) bool { return now >= d.notBefore }

func (d *batchDrain) leaveAlone(session string) {
	if d.alone == nil {
		d.alone = map[string]bool{}
	}
	d.alone[session] = true
}

// awaitsCapacityForBatches reports whether a drain should wait for one of its batches. If it refilled each slot at once, the
// sessions would be split among the targets again and again, and the batches would shrink. busy of the window's slots are taken.
func (j *jobRun) awaitsCapacityForBatches(window, busy int) bool {
	own := int(j.row.GetPace().GetConcurrency())
	return j.batches.pending > 0 && (2*busy > window || own > 0 && 2*j.busy > own)
}

// batchSelection divides the sessions of a planned batch by what source and target have said about each.
type batchSelection struct {
	alone    []string // these cannot move in a batch at the moment
	refused  []refusedMove
	accepted []*wire.PlannedMove
	err      error  // of a failed call
	blame    string // the worker whose call failed
}

// selectAndConfirmBatch asks the source which sessions can move together, and has their moves confirmed. The application
// is thus not offered the moves of the others twice.
func (r *run) selectAndConfirmBatch(m *move, a migrate.Action) {
	plan := m.machine.Plan()
	var source, target *wire.WorkerRow
	r.cfg.View(func(s *state.Reader) {
		source, target = s.Worker(plan.Source.GetWorker()), s.Worker(plan.Target.GetWorker())
	})
	ctx := r.moveContext(m, a.Within)
	r.runAsync(func() func() {
		var sel batchSelection
		if offers := sel.selectSessions(ctx, r, m, source); len(offers) > 0 {
			sel.confirmOffers(ctx, r, offers, source, target)
		}
		return func() { r.handleBatchSelection(m, &sel) }
	})
}

// selectSessions returns the offers of the sessions that can move together. It runs outside the director's loop.
func (sel *batchSelection) selectSessions(ctx context.Context, r *run, m *move, source *wire.WorkerRow) (offers []*wire.MoveOffer) {
	check := &wire.MoveIdle{Source: m.batch[0].Owner}
	for i := range m.batch {
		check.Moves = append(check.Moves, &wire.PlannedMove{Session: m.batch[i].ID, Epoch: m.batch[i].Epoch})
	}
	resp, err := r.cfg.Call.MoveIdle(ctx, source, &wire.MoveIdleReq{Batch: check, CheckOnly: true})
	if err != nil {
		sel.err, sel.blame = err, source.GetId()
		return nil
	}
	batchable := slices.Sorted(slices.Values(resp.GetBatchable()))
	for i := range m.batch {
		sum := &m.batch[i]
		if _, found := slices.BinarySearch(batchable, sum.ID); !found || len(batchable) < batchMin {
			sel.alone = append(sel.alone, sum.ID)
			continue
		}
		offers = append(offers, &wire.MoveOffer{
			Session: sum.ID, Source: sum.Owner, Target: m.to, SourceEpoch: sum.Epoch, Attached: sum.Attached > 0,
			Reason: m.req.Reason, Priority: m.req.Priority, By: m.req.By, Job: m.req.Job,
		})
	}
	return offers
}

// confirmOffers asks source and target about the offers, and records their answers in sel. It runs outside the director's loop.
func (sel *batchSelection) confirmOffers(ctx context.Context, r *run, offers []*wire.MoveOffer, source, target *wire.WorkerRow) {
	var answers []jointConfirmation
	answers, sel.blame, sel.err = r.confirmWithSourceAndTarget(ctx, source, target, &wire.ConfirmReq{Offers: offers})
	for i, answer := range answers {
		o := offers[i]
		if answer.Verdict == wire.Verdict_VERDICT_ACCEPT {
			sel.accepted = append(sel.accepted, &wire.PlannedMove{Session: o.GetSession(), Epoch: o.GetSourceEpoch()})
		} else {
			sel.refused = append(sel.refused, refusedMove{o.GetSession(), answer})
		}
	}
}

// handleBatchSelection lets a batch begin with the accepted sessions.
func (r *run) handleBatchSelection(m *move, sel *batchSelection) {
	if _, ok := r.moves[m]; !ok {
		return // it has timed out
	}
	for _, id := range sel.alone {
		m.job.batches.leaveAlone(id)
	}
	m.job.rate.take(len(sel.accepted) - len(m.batch)) // the others take their tokens again
	r.backOffRefused(m.job, sel.refused)
	m.machine.Plan().Batch = sel.accepted
	in := migrate.Input{Kind: migrate.InConfirmed, TimeUS: r.cfg.NowUS(), Err: sel.err, Blame: sel.blame}
	if sel.err == nil && len(sel.accepted) == 0 {
		in.Err = errNoBatch
	}
	r.stepMove(m, in)
}

// handleBatchEnd lets the sessions that a batch has left behind move alone. So each session is in at most one batch that
// begins, and a drain makes progress whatever keeps batches from moving.
func (r *run) handleBatchEnd(now time.Duration, m *move) {
	j, sessions, record := m.job, m.machine.Plan().Batch, m.machine.Migration()
	switch code := wire.CodeOf(m.err); {
	case m.err == error(errNoBatch), code == wire.Code_JOB_PAUSED, code == wire.Code_JOB_ENDED, code == wire.Code_UNKNOWN_JOB:
		return
	case m.err != nil:
		j.lastFailure = fmt.Sprintf("a batch of %d sessions: %v", len(m.batch), m.err)
		j.batches.notBefore = now + batchRest
		if who := m.machine.BlamedWorker(); who != "" {
			r.jobs.avoided[who] = now + avoidFor
		}
	case record.SessionCount() == len(sessions):
		return
	case 2*record.SessionCount() < len(sessions):
		j.batches.notBefore = now + batchRest
	}
	r.cfg.View(func(s *state.Reader) {
		for _, planned := range sessions {
			if sum, _ := s.Session(planned.GetSession()); sum.Epoch == planned.GetEpoch() {
				j.batches.leaveAlone(sum.ID)
			}
		}
	})
}
