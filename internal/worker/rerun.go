package worker

import (
	"context"
	"encoding/binary"
	"strings"
	"time"

	"github.com/cespare/xxhash/v2"

	"github.com/baton-cluster/baton/internal/wire"
)

// A handler can end its process: by a panic in a goroutine that it started, or because
// memory runs out. Its call is repeated at the next owner, and would end that one, too, and
// so on. So where two owners of a session were lost soon after each other, the next one
// notes in the log which handler it runs again before it does. If that owner is lost as
// well, the one after it knows what ran, and fails the call.
//
// Only what is repeated costs this entry, and only in such a session.

// lostTogether is the longest time between two losses that may have one cause.
const lostTogether = 30 * time.Second

// lostTwice reports whether the processes of the session's last two owners ended soon after
// each other. Owners that were only cut off are no sign of a handler that ends its process.
func lostTwice(history []*wire.OwnerChange) bool {
	lost := func(c *wire.OwnerChange) bool {
		return c.GetMigration() == 0 && strings.HasSuffix(c.GetReason(), wire.ProcessEnded)
	}
	if len(history) < 2 {
		return false
	}
	before, last := history[len(history)-2], history[len(history)-1]
	return lost(before) && lost(last) && last.GetWallUs()-before.GetWallUs() < lostTogether.Microseconds()
}

// lostRun returns which handler the last owner noted, if it was lost then, else 0.
func lostRun(row *wire.SessionRow) uint64 {
	if row.GetRunLost() == 0 {
		return 0
	}
	return row.GetRun()
}

// endsNodes returns the outcome of a request whose handler does not run again, else nil.
func (g *group) endsNodes(tx *Tx, r *request) *wire.Reply {
	if r.again && g.act.lostTwice {
		if err := g.s.w.noteRun(tx.Context(), g.act, r.method, tx.fence); err != nil {
			return &wire.Reply{Seq: r.seq, Code: err.Code, Message: err.Message}
		}
	}
	return nil
}

// noteRun notes that a handler is about to run again. It returns an error if the owner before
// this one was lost after it had noted the same. What this owner notes meanwhile, of other
// calls, changes nothing about that.
func (w *Worker) noteRun(ctx context.Context, act *activation, method string, f Fence) *wire.Error {
	run := xxhash.Sum64(binary.BigEndian.AppendUint64([]byte(f.Client), f.Seq))&^resumeRun | 1
	if run != act.lostRun&^resumeRun {
		w.note(ctx, f.Session, act.epoch, act.owner, run|act.lostRun&resumeRun)
		return nil
	}
	w.cfg.Logger.Error("a handler does not run again: node after node was lost while it ran", "session", f.Session, "method", method)
	return wire.Errorf(wire.Code_HANDLER_PANIC, "node after node was lost while the handler of %q ran: it does not run again", method)
}

// resumeRun is noted for Application.Resume. What an owner notes that leaves the hook out has this
// bit, too: otherwise the hook and a handler could end nodes in turns.
const resumeRun = 2

// mayResume reports whether Application.Resume runs where a session's live state was lost.
func (w *Worker) mayResume(row *wire.SessionRow) bool {
	switch {
	case !lostTwice(row.GetHistory()):
	case lostRun(row)&resumeRun == 0:
		w.note(w.ctx, row.GetId(), row.GetEpoch(), row.GetOwner(), resumeRun)
	default:
		w.cfg.Logger.Error("OnResume does not run: node after node was lost while it ran", "session", row.GetId())
		return false
	}
	return true
}

func (w *Worker) note(ctx context.Context, session string, epoch uint64, owner *wire.Owner, run uint64) {
	_, _ = w.proposeWait(ctx, &wire.Command{Kind: &wire.Command_NoteRun{NoteRun: &wire.NoteRun{
		Session: session, Epoch: epoch, Owner: owner, Run: run,
	}}})
}
