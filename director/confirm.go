package director

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/migrate"
	"github.com/baton-cluster/baton/store/state"
)

const (
	// deferDefault is the delay of a deferral that specifies none.
	deferDefault = time.Second
	// deferMax bounds a deferral, so that no node can keep a session from
	// moving permanently.
	deferMax = migrate.DeadlineMax
)

// Confirmation is the verdict of a node or an application on a move that has not begun.
// The zero value accepts.
type Confirmation struct {
	Verdict wire.Verdict
	Reason  string        // why the move is rejected or deferred
	After   time.Duration // for a deferral, the delay before a retry; 0 means one second
}

// Accept allows the move.
func Accept() Confirmation { return Confirmation{} }

// Reject refuses the move.
func Reject(reason string) Confirmation {
	return Confirmation{Verdict: wire.Verdict_VERDICT_REJECT, Reason: reason}
}

// Defer delays the move by at least after.
func Defer(reason string, after time.Duration) Confirmation {
	return Confirmation{Verdict: wire.Verdict_VERDICT_DEFER, Reason: reason, After: after}
}

// Proto returns c in its wire format.
func (c Confirmation) Proto() *wire.MoveAnswer {
	return &wire.MoveAnswer{Verdict: c.Verdict, Reason: c.Reason, AfterUs: uint64(max(c.After, 0) / time.Microsecond)}
}

// Stricter returns the stricter of two confirmations, or the longer of two deferrals.
func (c Confirmation) Stricter(d Confirmation) Confirmation {
	rank := func(v wire.Verdict) int {
		return slices.Index([]wire.Verdict{wire.Verdict_VERDICT_DEFER, wire.Verdict_VERDICT_REJECT}, v)
	}
	if rank(d.Verdict) > rank(c.Verdict) || d.Verdict == c.Verdict && d.After > c.After {
		return d
	}
	return c
}

// asMoveInput converts c to an input of migrate.Move.
func (c Confirmation) asMoveInput(nowUS uint64) migrate.Input {
	in := migrate.Input{Kind: migrate.InConfirmed, TimeUS: nowUS}
	switch c.Verdict {
	case wire.Verdict_VERDICT_REJECT:
		in.Err = wire.Errorf(wire.Code_MOVE_REJECTED, "the move was refused: %s", wire.Clip(c.Reason, migrate.WhyBytesMax))
	case wire.Verdict_VERDICT_DEFER:
		in.Defer = min(c.After, deferMax)
		if in.Defer <= 0 {
			in.Defer = deferDefault
		}
		in.Err = wire.Errorf(wire.Code_MOVE_DEFERRED, "not for another %v: %s", in.Defer, wire.Clip(c.Reason, migrate.WhyBytesMax))
	}
	return in
}

// confirmationFromProto converts a worker's response. An unknown verdict rejects the
// move.
func confirmationFromProto(a *wire.MoveAnswer) Confirmation {
	c := Confirmation{
		a.GetVerdict(),
		a.GetReason(),
		time.Duration(min(a.GetAfterUs(), uint64(deferMax/time.Microsecond))) * time.Microsecond,
	}
	if _, known := wire.Verdict_name[int32(c.Verdict)]; !known {
		return Reject("unknown verdict, possibly from a newer version")
	}
	return c
}

// confirmBatch holds the moves from one source to one target that must be confirmed in this
// iteration of the director's loop. They share one call to each worker, and one Propose for
// their BeginMigration commands.
type confirmBatch struct {
	source, target *wire.Owner
	moves          []*move
	timeout        time.Duration
}

// queueConfirm queues a move for confirmation at the end of this iteration of the loop. An
// emergency move needs no confirmation.
func (r *run) queueConfirm(m *move, a migrate.Action) {
	if m.req.Reason == wire.Reason_REASON_EMERGENCY {
		r.stepMove(m, Confirmation{}.asMoveInput(r.cfg.NowUS()))
		return
	}
	p := m.machine.Plan()
	for _, b := range r.confirms {
		if b.source.GetWorker() == p.Source.GetWorker() && b.source.GetIncarnation() == p.Source.GetIncarnation() &&
			b.target.GetWorker() == p.Target.GetWorker() && b.target.GetIncarnation() == p.Target.GetIncarnation() {
			b.moves, b.timeout = append(b.moves, m), min(b.timeout, a.Within)
			return
		}
	}
	r.confirms = append(r.confirms, &confirmBatch{p.Source, p.Target, []*move{m}, a.Within})
}

// sendConfirms sends the batches that queueConfirm collected.
func (r *run) sendConfirms() {
	batches := r.confirms
	r.confirms = nil
	for _, b := range batches {
		var source, target *wire.WorkerRow
		r.cfg.View(func(s *state.Reader) {
			source, target = s.Worker(b.source.GetWorker()), s.Cells().AnyWorker(b.target.GetWorker())
		})
		req := &wire.ConfirmReq{}
		for _, m := range b.moves {
			req.Offers = append(req.Offers, m.offer())
		}
		ctx, done := r.batchContext(b)
		r.runAsync(func() func() {
			defer done()
			answers, blame, err := r.confirmWithSourceAndTarget(ctx, source, target, req)
			return func() { r.handleConfirmations(b, answers, blame, err) }
		})
	}
}

func (m *move) offer() *wire.MoveOffer {
	p := m.machine.Plan()
	return &wire.MoveOffer{
		Session: m.req.Session, Source: p.Source, Target: p.Target, SourceEpoch: p.SourceEpoch, Attached: p.Attached,
		Reason: m.req.Reason, Priority: m.req.Priority, By: m.req.By, Job: m.req.Job,
	}
}

// batchContext returns a context that is canceled once all moves of b have ended.
func (r *run) batchContext(b *confirmBatch) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancel(r.ctx)
	var left atomic.Int64
	left.Store(int64(len(b.moves)))
	for _, m := range b.moves {
		context.AfterFunc(m.ctx, func() {
			if left.Add(-1) == 0 {
				cancel()
			}
		})
	}
	return callContext{ctx, env.DeadlineAfter(b.timeout)}, cancel
}

// jointConfirmation combines the verdicts of source and target. busy is the target's id
// if only the target deferred; another worker can then take the session immediately.
type jointConfirmation struct {
	Confirmation
	busy string
}

// confirmWithSourceAndTarget calls source and target concurrently. On error, blame is the id of
// the worker whose call failed.
func (r *run) confirmWithSourceAndTarget(
	ctx context.Context,
	source, target *wire.WorkerRow,
	req *wire.ConfirmReq,
) (answers []jointConfirmation, blame string, err error) {
	var wg sync.WaitGroup
	var resp [2]*wire.ConfirmResp
	var errs [2]error
	rows := [2]*wire.WorkerRow{source, target}
	for i, w := range rows {
		wg.Go(func() { resp[i], errs[i] = r.cfg.Call.Confirm(ctx, w, req) })
	}
	wg.Wait()
	for i, e := range errs {
		if e == nil && len(resp[i].GetAnswers()) != len(req.GetOffers()) {
			e = wire.Errorf(wire.Code_UNAVAILABLE, "%d moves got %d verdicts", len(req.GetOffers()), len(resp[i].GetAnswers()))
		}
		if e != nil {
			return nil, rows[i].GetId(), wire.Errorf(
				wire.AsError(e).Code,
				"worker %s did not confirm the move: %s",
				rows[i].GetId(),
				wire.AsError(e).Message,
			)
		}
	}
	answers = make([]jointConfirmation, len(req.GetOffers()))
	for i := range answers {
		from, to := confirmationFromProto(resp[0].GetAnswers()[i]), confirmationFromProto(resp[1].GetAnswers()[i])
		answers[i].Confirmation = from.Stricter(to)
		if from.Verdict == wire.Verdict_VERDICT_ACCEPT && to.Verdict == wire.Verdict_VERDICT_DEFER {
			answers[i].busy = target.GetId()
		}
	}
	return answers, "", nil
}

// handleConfirmations passes the workers' verdicts to the moves of a batch.
func (r *run) handleConfirmations(b *confirmBatch, answers []jointConfirmation, blame string, err error) {
	for i, m := range b.moves {
		in := migrate.Input{Kind: migrate.InConfirmed, Err: err, Blame: blame}
		if err == nil {
			in = answers[i].asMoveInput(r.cfg.NowUS())
			in.Blame = answers[i].busy
		}
		r.stepMove(m, in)
	}
}
