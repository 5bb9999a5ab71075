package group

import (
	"context"
	"slices"
)

// CopyMark is the durable record that a server's files are a copy, which may lack entries that the server has acknowledged.
type CopyMark interface {
	// MayBeStale reports whether the mark is set.
	MayBeStale() bool
	// ConfirmCaughtUp removes the mark.
	ConfirmCaughtUp() error
}

// IsCopy reports whether this server runs on a copy of its files, and no leader has caught it up. It then stands and votes
// only if all voters answer; see the transport's copy.go. A single voter has nobody to ask, and counts as no copy.
func (g *Group) IsCopy() bool {
	return g.mayBeStale.Load() && slices.ContainsFunc(g.latestVoters(), func(id string) bool { return id != g.cfg.ID })
}

// catchUpCopy removes the mark of a copy once this server has applied an entry that it has proposed itself. That entry
// follows all that the server may have acknowledged before its start.
func (g *Group) catchUpCopy(ctx context.Context) {
	if g.retryUntilDone(ctx, "catch up a copy", func() error { return g.Barrier(ctx) }) != nil {
		return
	}
	g.mayBeStale.Store(false)
	g.cfg.Log.Info("the copied data directory has caught up with the leader")
	_ = g.retryUntilDone(ctx, "remove the mark of a copy", g.cfg.Copy.ConfirmCaughtUp) // at worst, the next start catches up again
}
