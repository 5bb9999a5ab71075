package move

import (
	"cmp"
	"context"
	"time"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/migrate"
	"github.com/baton-cluster/baton/worker/internal/live"
)

// The target commits the pivot, and hands the session to its actor ("Life of a move", steps 7 and 8).

// proposePivot decrypts a complete snapshot and proposes the pivot. The outcome, or any error, is reported through
// finishArrival. The last argument lists the clients that the source expects to be connected here.
func (t *Target) proposePivot(ctx context.Context, in *incoming, a *arrival, whole *migrate.Incoming, warm [][]byte) {
	state, digest, err := t.unsealSnapshot(ctx, in, whole)
	if err != nil {
		t.finishArrival(in, a, nil, err)
		return
	}
	if in.m.IsBatch() {
		t.proposeBatchPivot(in, a, state, digest)
		return
	}
	pivot := &wire.CommitPivot{
		Migration: in.m.GetId(),
		Change:    state.GetChange(),
		Digest:    digest,
		Attested:  state.GetMigration(),
		Warm:      warm,
	}
	cmd := &wire.Command{Kind: &wire.Command_Pivot{Pivot: pivot}}
	h := &handover{t: t, in: in, live: live.State{Data: state.GetLive(), Present: state.GetHasLive()}, digest: digest}
	var proposed time.Duration
	h.report = func(resp *wire.TransferResp) {
		resp.CommitUs = uint64(max(h.answered-proposed, 0).Microseconds())
		t.finishArrival(in, a, resp, nil)
	}
	if in.sourceCell != nil {
		// The pivot is committed in the other cell, and the actor's command is the import.
		proposed = t.cfg.Clock.Now()
		if cmd, h.record = t.exportFromOtherCell(in, a, pivot); cmd != nil {
			t.cfg.Actors.CommitPivot(in.m.GetSession(), func() *wire.Command { return cmd }, h)
		}
		return
	}
	t.cfg.Actors.CommitPivot(in.m.GetSession(), func() *wire.Command {
		if t.refuseIfNoClientWarm(in, a, warm) {
			return nil
		}
		proposed = t.cfg.Clock.Now()
		return cmd
	}, h)
}

// refuseIfNoClientWarm refuses a snapshot with CLIENT_CANNOT_REACH, and reports true, if the source has listed clients
// as connected to this target, and none of them is connected any more.
func (t *Target) refuseIfNoClientWarm(in *incoming, a *arrival, warm [][]byte) bool {
	refused := len(warm) > 0 && !in.isAnyClientWarm(warm)
	if refused {
		t.finishArrival(in, a, &wire.TransferResp{Code: wire.Code_CLIENT_CANNOT_REACH}, nil)
	}
	return refused
}

// handover implements Handover for one session and one snapshot.
type handover struct {
	t      *Target
	in     *incoming
	live   live.State // from the snapshot
	digest uint64     // of the snapshot
	// record is the migration as the pivot has left it, if the session's own result lacks it: in a batch, and in a move
	// from another cell.
	record   *wire.Migration
	answered time.Duration // when the actor got the log's result
	// report gets the response for the source.
	report func(*wire.TransferResp)
}

// LiveState returns the snapshot's live state if the log has committed the pivot of this very snapshot. Otherwise the
// live state counts as lost (H4).
func (h *handover) LiveState(result *wire.Result) live.State {
	h.answered = h.t.cfg.Clock.Now()
	committed := cmp.Or(h.record, result.GetMigration()).GetDigest() == h.digest
	return live.State{Data: h.live.Data, Present: h.live.Present && committed}
}

func (h *handover) TakeClients() ([]WarmClient, bool) { return h.in.takeWarmClients() }

// Finish ends the move at this node, unless the source may send another snapshot, and reports the outcome.
func (h *handover) Finish(result *wire.Result, err error, accepted bool) {
	if err != nil {
		h.report(&wire.TransferResp{Code: wire.CodeOf(err), Migration: h.record})
		return
	}
	switch code := result.GetCode(); {
	case accepted:
		h.t.removeIncoming(h.in)
	case code == wire.Code_CHANGE_MISMATCH:
		// The source is still frozen and captures the state again.
	case code == wire.Code_HANDOFF_ENDED: // clients do not know this code
		h.t.rejectIncoming(h.in, wire.Code_MIGRATION_ENDED)
	default:
		h.t.rejectIncoming(h.in, cmp.Or(code, wire.Code_RETRY))
	}
	h.report(&wire.TransferResp{Code: result.GetCode(), Migration: cmp.Or(h.record, result.GetMigration())})
}
