package state

import (
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/baton-cluster/baton/internal/wire"
)

// The first jump of log time after a restore does not count for the waits of the restored state, just as it does not
// count for TTLs; see ExpiryOf. The jump cannot rewrite millions of timers in one entry (S6). So the restore marks each
// wait, and the deadline is corrected later: by the session's owner when the former deadline has come, by a handoff, or
// by the next restore.

// CorrectWait returns a copy of a marked timer whose deadline includes the jump after the restore, and which has no
// mark. It returns t itself if t has no mark, or if log time has not jumped since the restore.
func (r *Reader) CorrectWait(t *wire.Timer) *wire.Timer {
	if !t.GetState().GetSpansRestore() || !t.IsInWait() {
		return t
	}
	j := r.jumpAfterRestore()
	if j == nil {
		return t
	}
	t = proto.CloneOf(t)
	t.State.SpansRestore = false
	t.DueUs = SaturatingAdd(t.DueUs, j.ToUs-j.FromUs)
	return t
}

// Waits returns the timers of those tasks of a session that are in a wait.
func (r *Reader) Waits(s *Session) []*wire.Timer {
	if s.timers == 0 {
		return nil
	}
	return slices.DeleteFunc(slices.Collect(timers.In(&s.Rows).All(r)), func(t *wire.Timer) bool { return !t.IsInWait() })
}

// correctWaits stores the result of CorrectWait for each wait of a session.
func (tx *Tx) correctWaits(s *Session) {
	if tx.jumpAfterRestore() == nil {
		return
	}
	for _, t := range tx.Waits(s) {
		if corrected := tx.CorrectWait(t); corrected != t {
			tx.ReplaceTimer(s, t.GetId(), corrected)
		}
	}
}

// PrepareWaitsForRestore marks a session's waits, and makes their deadlines independent of the recorded jumps, which a
// restore forgets. It returns the size of the timers that it has rewritten, in bytes.
func (tx *Tx) PrepareWaitsForRestore(s *Session) (bytes int) {
	for _, t := range tx.Waits(s) {
		t = proto.CloneOf(tx.CorrectWait(t))
		t.State.SpansRestore = true
		tx.ReplaceTimer(s, t.GetId(), t)
		bytes += TimerBytes(t)
	}
	return bytes
}
