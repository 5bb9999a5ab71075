package group

import (
	"context"
	"errors"
	"math"
	"sync/atomic"

	"github.com/cespare/xxhash/v2"
	"github.com/hashicorp/raft"

	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/raft/raftlog"
	"github.com/baton-cluster/baton/internal/raft/transport"
	"github.com/baton-cluster/baton/internal/wire"
)

// compactor is the state of the snapshots that a server takes, and of the trimming of its log.
type compactor struct {
	turn uint64        // see LogLimits.snapshotDue
	wake chan struct{} // signals that a snapshot is due
	// keepers counts the calls of KeepLog that are not released.
	keepers atomic.Int64
	// taking is full during a snapshot, because each snapshot sets how much of the log stays. It is also full while
	// raft installs the snapshot of a leader.
	taking chan struct{}
}

func (c *compactor) init(id string) {
	c.turn = xxhash.Sum64String(id) % snapshotTurns
	c.wake = make(chan struct{}, 1)
	c.taking = make(chan struct{}, 1)
}

// pause implements transport.Config.PauseSnapshots.
func (c *compactor) pause() (resume func(), ok bool) {
	select {
	case c.taking <- struct{}{}:
		return func() { <-c.taking }, true
	default:
		return nil, false
	}
}

// logLimits returns the limits in force. They are lower while the disk is low.
func (g *Group) logLimits() LogLimits {
	if g.DiskState() == wire.DiskOK {
		return g.cfg.LogLimits
	}
	return g.cfg.LogLimits.atMost(g.cfg.LogLimits.Bytes / lowDivisor)
}

func (g *Group) wakeCompactorIfDue() {
	if !g.logLimits().snapshotDue(g.fsm.Backlog(), false, g.compactor.turn) {
		return
	}
	select {
	case g.compactor.wake <- struct{}{}:
	default:
	}
}

// compactLoop takes snapshots, which allow the log to be truncated, until ctx ends.
func (g *Group) compactLoop(ctx context.Context) {
	var before Backlog
	for {
		woken, err := env.SleepUnlessWoken(ctx, g.cfg.Clock, g.cfg.Timings.Compact, g.compactor.wake)
		if err != nil {
			return
		}
		b := g.fsm.Backlog()
		quiet := !woken && b.Entries-before.Entries <= 1
		before = b
		if !g.logLimits().snapshotDue(b, quiet, g.compactor.turn) && !(quiet && g.isLogTooLong(b)) {
			continue
		}
		if err := g.TakeSnapshot(); err != nil && ctx.Err() == nil {
			g.cfg.Log.Warn("no snapshot could be taken; the log grows on", "err", err, "again_after", snapshotRetry)
			_ = env.Sleep(ctx, g.cfg.Clock, snapshotRetry)
		}
	}
}

// isLogTooLong reports whether the log has files beyond its limit, which were kept for another server or for a repair.
func (g *Group) isLogTooLong(b Backlog) bool {
	s, err := g.log.Segments()
	return err == nil && b.Entries > 0 && s.OldestWithin(g.logLimits().bytesKept(b, false)+s.Bytes) > s.Starts[0]
}

// snapshotDue reports whether the log has grown enough for a snapshot. A snapshot writes only what has changed, so the
// limits bound what a restart must apply. A quiet log needs less, because the node then has the time. So that the nodes do
// not all write at once, each waits up to a quarter longer, depending on turn (less than snapshotTurns).
func (l LogLimits) snapshotDue(b Backlog, quiet bool, turn uint64) bool {
	reaches := func(n, limit uint64) bool { return n >= limit+limit*turn/(4*snapshotTurns) }
	return reaches(b.Entries, l.Entries) || reaches(b.Bytes, l.Bytes) || reaches(uint64(b.Work), uint64(backlogWorkMax)) ||
		quiet && b.Bytes >= l.Bytes/quietDivisor
}

// bytesKept returns how much log stays after a snapshot: more if the snapshot is large, so that a follower that was
// briefly away need not fetch it. While a follower is known to need the log, it may grow as large as the snapshot.
func (l LogLimits) bytesKept(b Backlog, needed bool) uint64 {
	if needed {
		return max(neededFactor*max(l.Bytes, l.TrailingBytes), b.Snapshot)
	}
	return max(l.TrailingBytes, b.Snapshot/10)
}

// entriesKept estimates the entries of bytesKept from the size of the newest entries. The log's files give a second
// bound, because older entries may be far larger.
func (l LogLimits) entriesKept(b Backlog, needed bool) uint64 {
	if b.Entries == 0 {
		return l.Trailing
	}
	entryBytes := b.Bytes / b.Entries
	if needed {
		return l.bytesKept(b, true) / entryBytes
	}
	return max(min(l.Trailing, l.TrailingBytes/entryBytes), b.Snapshot/10/entryBytes)
}

// oldestKept returns the first entry that the limits keep in a log with the given files.
func (g *Group) oldestKept(files raftlog.Segments, needed bool) uint64 {
	l, b, last := g.logLimits(), g.fsm.Backlog(), g.raft.LastIndex()
	if g.DiskState() != wire.DiskOK {
		b.Snapshot = 0
	}
	return max(last+1-min(last, l.entriesKept(b, needed)), files.OldestWithin(l.bytesKept(b, needed)))
}

// oldestNeeded returns the oldest entry that another server needs, if this node leads. A server that installs a large
// snapshot is behind by the entries written meanwhile. Without them it would need the next snapshot too, and in a busy
// cluster would never catch up.
// Servers that are away or have a full disk count only if absentToo is set.
func (g *Group) oldestNeeded(files raftlog.Segments, absentToo bool) uint64 {
	oldest := uint64(math.MaxUint64)
	if g.LeaderTerm() == nil {
		return oldest
	}
	for _, a := range g.requestStatuses(g.ctx) {
		// A server that timed out is slow, not gone. One whose disk is full cannot take the entries, but perhaps a smaller snapshot.
		absent := errors.Is(a.err, transport.ErrAway) || a.disk == wire.DiskFull
		if a.ID != g.cfg.ID && (absentToo || !absent) {
			oldest = min(oldest, a.last)
		}
	}
	return max(oldest, g.oldestKept(files, true))
}

// oldestForArchive returns the oldest entry that stays for the backup. Beyond the bound the backup gets a gap, because a dead
// target must not fill the disk.
func (g *Group) oldestForArchive(files raftlog.Segments) uint64 {
	b := g.fsm.Backlog()
	switch g.DiskState() {
	case wire.DiskFull:
		return math.MaxUint64
	case wire.DiskOK:
	default:
		b.Snapshot = 0
	}
	return max(g.cfg.OldestUnarchived(), files.OldestWithin(g.logLimits().bytesKept(b, true)))
}

// KeepLog keeps all entries in the log until release is called.
func (g *Group) KeepLog() (release func()) {
	g.compactor.keepers.Add(1)
	return func() { g.compactor.keepers.Add(-1) }
}

// TakeSnapshot takes a snapshot now, and waits for it. It is not an error if
// nothing has been applied since the start.
func (g *Group) TakeSnapshot() error {
	return g.snapshotAndTrim(func(files raftlog.Segments) (oldest, needed uint64) {
		return g.oldestKept(files, false), min(g.oldestNeeded(files, false), g.oldestForArchive(files))
	})
}

// ShortenLog is TakeSnapshot, but keeps only the newest files of the log, and the entries that other servers or the backup need.
func (g *Group) ShortenLog() error {
	return g.snapshotAndTrim(func(files raftlog.Segments) (oldest, needed uint64) {
		return max(
				g.oldestKept(files, false),
				files.OldestWithin(files.Bytes),
			), min(
				g.oldestNeeded(files, false),
				g.oldestForArchive(files),
			)
	})
}

// snapshotAndTrim takes a snapshot, and removes the entries that it covers. The entries from the lower of the two
// indexes that keep returns stay, and so does the last entry.
func (g *Group) snapshotAndTrim(keep func(raftlog.Segments) (oldest, needed uint64)) error {
	g.compactor.taking <- struct{}{}
	defer func() { <-g.compactor.taking }()
	files, err := g.log.Segments()
	if err != nil {
		return err
	}
	oldest, needed := keep(files)
	if g.compactor.keepers.Load() > 0 {
		needed = 0
	}
	g.log.KeepFrom(needed)
	conf, last := g.raft.ReloadableConfig(), g.raft.LastIndex()
	conf.TrailingLogs = last + 1 - min(oldest, last)
	if err := g.raft.ReloadConfig(conf); err != nil {
		return err
	}
	err = g.raft.Snapshot().Error()
	if errors.Is(err, raft.ErrNothingNewToSnapshot) {
		return nil
	}
	if errors.Is(err, raft.ErrRaftShutdown) {
		return ErrClosing()
	}
	return err
}

// SnapshotEnd returns the position of the last entry that the newest snapshot covers.
func (g *Group) SnapshotEnd() raftlog.Position { return g.boundary.Position() }

// LogErased returns the index up to which the log's files hold no entry, not even a trimmed one.
func (g *Group) LogErased() uint64 {
	files, err := g.log.Segments()
	if err != nil {
		return 0
	}
	return max(files.Starts[0], 1) - 1
}

// EraseLog returns when LogErased has reached index, which this server has applied. It needs a leader. A server that still
// lacks some of these entries after a few seconds gets a snapshot instead. The backup gets no such grace: awaitArchive is called
// once, when all entries that will be trimmed are committed.
func (g *Group) EraseLog(ctx context.Context, index uint64, awaitArchive func(context.Context) error) error {
	began, hasWaited := g.cfg.Clock.Now(), false
	for pause := erasePauseMin; g.LogErased() < index; pause = min(2*pause, g.cfg.Timings.Compact) {
		files, err := g.log.Segments()
		if err != nil {
			return err
		}
		if files.FirstAfter(index) == 0 {
			g.log.EndSegment()
		}
		// One entry ends the segment, and a further one lets the last entry lie behind it.
		if err := errors.Join(g.Barrier(ctx), g.Barrier(ctx)); err != nil {
			return err
		}
		if !hasWaited {
			hasWaited = true
			if err := awaitArchive(ctx); err != nil {
				return err
			}
		}
		err = g.snapshotAndTrim(func(files raftlog.Segments) (oldest, needed uint64) {
			oldest = max(files.FirstAfter(index), index+1)
			needed = max(oldest, g.oldestForArchive(files))
			if g.cfg.Clock.Now()-began >= followerGrace {
				return oldest, needed
			}
			return oldest, min(needed, g.oldestNeeded(files, true))
		})
		if err != nil {
			return err
		}
		if err := env.Sleep(ctx, g.cfg.Clock, pause); err != nil { // the files are deleted in the background
			return err
		}
	}
	return nil
}
