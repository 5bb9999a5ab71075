package archiver

import (
	"cmp"
	"context"
	"time"

	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/wire"
)

// flushPoll is how often Flush checks the progress of the upload.
const flushPoll = 50 * time.Millisecond

// Flush has the leader upload the writes that this node has applied, and returns when they can be restored. It returns
// UNAVAILABLE if ctx ends first, or if the backup is halted.
func (a *Archiver) Flush(ctx context.Context) error {
	v := a.cfg.view()
	for last := v.index; v.progress != nil && !a.hasWritesUpTo(v, last); v = a.cfg.view() {
		if status := a.Status(); status.Halted {
			return wire.Errorf(wire.Code_UNAVAILABLE, "the backup lacks the last writes: %s", status.Error)
		}
		if v.progress.GetWanted() < last {
			_ = a.cfg.note(ctx, v, &wire.NoteArchive{Kind: &wire.NoteArchive_Wanted{Wanted: true}}) // the next round repeats it
		}
		if env.Sleep(ctx, a.cfg.Clock, flushPoll) != nil {
			return wire.Errorf(wire.Code_UNAVAILABLE,
				"the backup may lack the last writes (%s): keep the data directory; the next start of the cluster uploads them",
				cmp.Or(a.problem(v.policy), "their upload has not finished"))
		}
	}
	return nil
}

// hasWritesUpTo reports whether the archive has a base, and all writes from there up to the index last.
func (a *Archiver) hasWritesUpTo(v view, last uint64) bool {
	p := v.progress
	hasBase := p.GetUnprotectedUnixUs() == 0 && p.GetIndex() >= p.GetBaseIndex()
	return hasBase && (p.GetIndex() >= last || a.backlog.age(v) == 0)
}
