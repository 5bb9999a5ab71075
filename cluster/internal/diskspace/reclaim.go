package diskspace

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"github.com/baton-cluster/baton/fsm"
	"github.com/baton-cluster/baton/fsm/database"
	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
)

const (
	// reclaimBytesPerSecond limits how fast the compactions of a Reclaimer write, so that the node can go on serving.
	reclaimBytesPerSecond = 32 << 20
	// reclaimCheckEvery is how often a Reclaimer checks whether a compaction would free enough space to be worthwhile.
	// While the disk is low on free space, it checks at the shorter interval erasureCheckEvery.
	reclaimCheckEvery = 5 * time.Second
	// reclaimRetry is how long a Reclaimer pauses after a compaction or an erasure has failed.
	reclaimRetry = 5 * time.Second
	// logTimeout limits how long an erasure waits for a commit or for the trimming of the log. Both need a leader, and
	// a node without a leader must get back to freeing disk space.
	logTimeout = 15 * time.Second
	// readerPatience is how long an erasure waits for readers of an older state, such as a backup, before
	// ReclaimStatus.Problem reports the wait.
	readerPatience = 2 * time.Second
	// staleBytesMin is the size of the stale files at which a Reclaimer takes a snapshot just to delete them. A file is
	// stale if a compaction has replaced it, but the newest snapshot still links to it.
	staleBytesMin = 8 << 20
	// staleDivisor raises the threshold staleBytesMin for a large database, whose snapshots cost more: the stale files
	// must also reach the database's size divided by staleDivisor.
	staleDivisor = 16
)

// ErrOlderReaders reports that an erasure cannot finish yet, because a reader still uses a state from before the
// erasure, and so keeps deleted data on the disk. Its text appears in ReclaimStatus.Problem. If the reader is a backup,
// package operator ends that backup once it has delayed the erasure for too long.
var ErrOlderReaders = errors.New("a backup, an audit, another node or a running handler still reads an older state")

// Reclaimer removes deleted data from this node's files. It compacts the database when that would free enough disk
// space, and it does this node's part of each erasure.
//
// # The problem
//
// Deleted data must leave the files of every running node within the limit erase-within (P10). But a deletion only
// hides a value. Copies stay in the replicated state, as stored replies and pushes; in pebble's files; in the snapshot,
// which consists of hard links to those files; and in the log entry that wrote the value. An erasure removes all these
// copies while the cluster serves.
//
// # The leader's part
//
// The replicas must stay equal, so only commands can remove rows. The [Sweeper] proposes them, on a goroutine that runs
// while its node leads. The progress is replicated too, so the next leader continues the work.
//
//  1. BeginErasure starts an erasure, each time half of the limit has passed or when an operator runs `baton erase`.
//  2. The sweep, a series of SweepErasure commands, removes the stored replies and pushes that may repeat deleted data.
//     Without the sweep they would be live rows, which every compaction keeps. Each command does a bounded amount of
//     work, because all other commands wait while it is applied. The last command records its log index.
//
// # Each node's part
//
// The goroutine of Run finds that index in the node's replica, and erases everything that was deleted up to it. It
// holds no lock while it compacts or waits; Reclaimer.mu guards only the status and the callback of OnErase.
//
//  1. It calls that callback, for the files outside log and database, such as the history that names sessions.
//  2. It commits a no-op, and takes a snapshot. The snapshot writes the deletions from memory to pebble's files; a
//     compaction would otherwise not see them. The no-op is needed because Raft takes no snapshot unless it has applied
//     an entry since this process started.
//  3. It waits for the readers of older states, such as a backup. Pebble keeps each value that a reader can see, so the
//     compaction would copy the deleted data into its new files.
//  4. It compacts the database in place, at a limited rate, until no file holds a deleted key or value.
//  5. It takes a second snapshot, because the first still links to the former files. This snapshot also reopens the
//     database, because pebble's manifest names keys of former files. A further no-op makes the node's reads switch to
//     the reopened database, which releases the former files.
//  6. It starts a new log file, and deletes all files that hold entries up to the index. Trimming alone would leave the
//     entries in their file. Before that it waits, for a limited time, until the continuous backup has uploaded the
//     entries; the backup would otherwise get a gap.
//
// A Reclaimer stores no record of its progress. The names of the log's files and a mark in each snapshot say how far
// the files are erased. So a node that has crashed, was down, or has received an older snapshot from the leader sees by
// itself what is left to do.
//
// To free disk space, Run takes the two snapshots with a cheaper compaction between them, and waits for no reader and
// no leader. That work comes first in each round, because an erasure itself needs free space.
//
// # A simpler design
//
// One could leave the work to pebble and Raft. But pebble compacts only as a side effect of writes, and the log is
// trimmed only as it grows, so a quiet cluster could keep deleted data for months. Copying the live rows into a new
// database would remove everything, but needs free space for a second database. And if the leader told each node to
// erase by a request, instead of through the replicated state, a node that was down would miss the erasure.
type Reclaimer struct {
	fsm     *fsm.FSM
	group   Group
	archive Archive
	clock   env.Clock
	log     *slog.Logger

	// Only the goroutine of Run uses the following fields, so they need no lock.

	garbage garbageGauge
	// wasLow is set if the disk was low on free space at the previous check.
	wasLow bool
	// erasedAt is the clock's reading when the last erasure of the database ended.
	erasedAt time.Duration
	// logDone is the index up to which this Reclaimer has already erased the log's files.
	logDone uint64
	// pinned is the size of the stale files (files that compactions have replaced) that the last snapshot could not
	// delete, for example because a follower is still fetching them. They do not count towards the next snapshot.
	pinned uint64

	mu      sync.Mutex
	status  ReclaimStatus
	onErase func(index uint64) error
	// othersErased is the log index up to which the files outside log and database are erased: the argument of the last
	// successful call of onErase.
	othersErased uint64
}

// ReclaimStatus describes the work of a node's Reclaimer.
type ReclaimStatus struct {
	// Compactions counts the compactions that the Reclaimer has completed since the node started.
	Compactions uint64
	// Erased is a log index. All data that was deleted up to that entry has left this node's files.
	Erased uint64
	// Done is the progress of the running compaction, from 0 to 1.
	Done float64
	// Overdue is set while an erasure is so late that this node may hold deleted data for longer than the limit
	// erase-within allows.
	Overdue bool
	// Problem says why the last compaction or erasure has failed, or what the running erasure waits for. It is empty if
	// nothing is wrong.
	Problem string
}

// NewReclaimer returns a Reclaimer that does nothing until Run is called.
func NewReclaimer(f *fsm.FSM, group Group, archive Archive, clock env.Clock, log *slog.Logger) *Reclaimer {
	return &Reclaimer{fsm: f, group: group, archive: archive, clock: clock, log: log}
}

// Status returns the present status.
func (r *Reclaimer) Status() ReclaimStatus {
	r.mu.Lock()
	s := r.status
	hasOthers, others := r.onErase != nil, r.othersErased
	r.mu.Unlock()
	_, files := r.fsm.Erased()
	s.Erased = min(files, r.group.LogErased())
	if hasOthers {
		s.Erased = min(s.Erased, others)
	}
	r.fsm.View(func(st *state.Reader) { s.Overdue = isErasureOverdue(st, s.Erased) })
	return s
}

// OnErase sets the callback that erases the node's files outside log and database, such as its history. Each erasure
// calls fn with the log index up to which deleted data must go, and calls it again later if it fails. fn must be
// idempotent, because the newest erasure calls it again after each restart.
func (r *Reclaimer) OnErase(fn func(index uint64) error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.onErase = fn
}

func (r *Reclaimer) update(change func(*ReclaimStatus)) {
	r.mu.Lock()
	defer r.mu.Unlock()
	change(&r.status)
}

// Run compacts the database whenever that is worthwhile, and does this node's part of each erasure. It retries after
// failures, which Status reports, and returns when ctx ends.
func (r *Reclaimer) Run(ctx context.Context) {
	measured := r.clock.Now()
	for env.Sleep(ctx, r.clock, erasureCheckEvery) == nil {
		r.garbage.recordData(DataBytes(r.fsm))
		var err error
		// Free disk space first, because an erasure needs free space and a leader.
		if low := r.group.DiskState() != wire.DiskOK; low || r.clock.Now()-measured >= reclaimCheckEvery {
			err = r.reclaimIfDue(ctx, low)
			measured = r.clock.Now()
		}
		err = errors.Join(err, r.eraseIfDue(ctx))
		if ctx.Err() != nil {
			return
		}
		r.report(err)
		if err != nil {
			_ = env.Sleep(ctx, r.clock, reclaimRetry)
		}
	}
}

// report sets ReclaimStatus.Problem to err, or clears it if err is nil. Of consecutive errors it logs only the first.
func (r *Reclaimer) report(err error) {
	r.update(func(s *ReclaimStatus) {
		if err == nil {
			s.Problem = ""
			return
		}
		if s.Problem == "" {
			r.log.Warn("deleted data cannot be removed from the disk yet", "err", err)
		}
		s.Problem = err.Error()
	})
}

// reclaimIfDue compacts the database if that would free enough space, or if the disk has just become low on free space.
// The argument low says whether the disk is low now.
func (r *Reclaimer) reclaimIfDue(ctx context.Context, low bool) error {
	becameLow := low && !r.wasLow
	r.wasLow = low
	data := DataBytes(r.fsm)
	due := r.garbage.isDue(data, r.fsm.DatabaseStats().DiskBytes, low) || becameLow
	// A leader also compacts early for a follower whose disk is full, because a smaller snapshot may fit there.
	if !due && (r.garbage.goneBytes(data) < goneBytesMin || !r.group.HasFullFollower(ctx)) {
		return r.dropStaleFiles()
	}
	return r.compact(ctx, fsm.Compaction.Reclaim)
}

// dropStaleFiles frees the space of files that compactions have replaced, but to which the newest snapshot still links.
// If those files are large enough, it takes a new snapshot, which deletes the former snapshot.
func (r *Reclaimer) dropStaleFiles() error {
	db := r.fsm.DatabaseStats()
	limit := max(staleBytesMin, db.DiskBytes/staleDivisor)
	if r.group.DiskState() != wire.DiskOK {
		limit = lowBytesMin
	}
	r.pinned = min(r.pinned, db.StaleBytes)
	if db.StaleBytes < r.pinned+limit {
		return nil
	}
	err := r.group.TakeSnapshot()
	r.pinned = r.fsm.DatabaseStats().StaleBytes
	return err
}

// compact runs a compaction of the database between two snapshots. The callback run does the compaction, and must call
// its Progress argument, which limits the rate. The first snapshot writes recent deletions to the database's files, and
// trims the log. The second snapshot deletes the files that the compaction has replaced.
func (r *Reclaimer) compact(ctx context.Context, run func(fsm.Compaction, context.Context, database.Progress) error) error {
	data := DataBytes(r.fsm)
	if err := r.group.ShortenLog(); err != nil {
		return err
	}
	c, err := r.fsm.NewCompaction()
	if err != nil {
		return err
	}
	err = run(c, ctx, func(written uint64, done float64) error {
		r.update(func(s *ReclaimStatus) { s.Done = done })
		pause := time.Duration(written) * time.Second / reclaimBytesPerSecond
		return errors.Join(r.dropStaleFiles(), env.Sleep(ctx, r.clock, pause))
	})
	c.Close()
	if ctx.Err() != nil {
		return ctx.Err()
	}
	if err = errors.Join(err, r.group.TakeSnapshot()); err != nil {
		return err
	}
	r.garbage.recordCompaction(data, r.fsm.DatabaseStats().DiskBytes)
	r.update(func(s *ReclaimStatus) {
		s.Compactions++
		s.Done = 0
	})
	return nil
}

// eraseIfDue does what is left of this node's part of the newest erasure whose sweep is complete. It removes from the
// node's files all data that was deleted up to the sweep's last log entry.
func (r *Reclaimer) eraseIfDue(ctx context.Context) error {
	var index uint64
	r.fsm.View(func(st *state.Reader) { index = st.Erasure().GetSweptIndex() })
	if index == 0 {
		return nil
	}
	return errors.Join(r.eraseOthers(index), r.eraseState(ctx, index))
}

// eraseOthers calls the callback of OnErase, which erases the files outside log and database, unless the callback has
// already succeeded for index. Its progress is tracked apart from the database's, because a database may arrive from
// another node already erased.
func (r *Reclaimer) eraseOthers(index uint64) error {
	r.mu.Lock()
	onErase, erased := r.onErase, r.othersErased
	r.mu.Unlock()
	if onErase == nil || erased == index {
		return nil
	}
	if err := onErase(index); err != nil {
		return err
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.othersErased = index
	return nil
}

// eraseState removes the data that was deleted up to the log index from the database, and then from the log. It skips
// the parts that are done already.
func (r *Reclaimer) eraseState(ctx context.Context, index uint64) error {
	if erased, _ := r.fsm.Erased(); erased < index {
		if err := r.eraseDatabase(ctx, index); err != nil {
			return err
		}
	}
	ctx, cancel := context.WithTimeout(ctx, logTimeout+r.archive.Grace())
	defer cancel()
	if r.logDone < index {
		if err := r.group.EraseLog(ctx, index, r.archive.AwaitShipped); err != nil {
			return fmt.Errorf("the log cannot be trimmed: %w", err)
		}
		r.logDone = index
	}
	return r.checkFormerFiles(ctx, index)
}

// checkFormerFiles returns ErrOlderReaders if database files from before the erasure at index are still on the disk,
// although the database was erased at least readerPatience ago. That happens while a reader holds those files open,
// such as a backup that began during the compaction.
func (r *Reclaimer) checkFormerFiles(ctx context.Context, index uint64) error {
	if _, files := r.fsm.Erased(); files < index && r.clock.Now()-r.erasedAt >= readerPatience {
		// The database itself may be the holder: it releases its former files only when it applies an entry.
		return errors.Join(ErrOlderReaders, r.awaitEntry(ctx))
	}
	return nil
}

// waitForReaders is called repeatedly while an erasure waits for readers of an older state; the argument is the time at
// which the wait began. After readerPatience, it reports the wait in the status. If disk space is low by then, it
// returns ErrOlderReaders instead, which aborts the erasure, so that the Reclaimer frees space first.
func (r *Reclaimer) waitForReaders(since time.Duration) error {
	if r.clock.Now()-since < readerPatience {
		return nil
	}
	if r.group.DiskState() != wire.DiskOK {
		return ErrOlderReaders
	}
	r.report(ErrOlderReaders)
	return nil
}

// eraseDatabase rewrites the database's files without the data that was deleted up to the log index.
func (r *Reclaimer) eraseDatabase(ctx context.Context, index uint64) error {
	// Raft takes no snapshot unless it has applied an entry since the start.
	if err := r.awaitEntry(ctx); err != nil {
		return err
	}
	err := r.compact(ctx, func(c fsm.Compaction, ctx context.Context, progress database.Progress) error {
		began := r.clock.Now()
		return c.Erase(ctx, index, func() error { return r.waitForReaders(began) }, func(written uint64, done float64) error {
			r.report(nil)
			return progress(written, done)
		})
	})
	if err != nil {
		return err
	}
	r.log.Info("deleted data has left the database", "up_to_index", index)
	err = r.awaitEntry(ctx) // the database releases its former files when it applies the next entry
	r.erasedAt = r.clock.Now()
	return err
}

// awaitEntry commits a no-op, and returns when this node has applied it. It fails with UNAVAILABLE after logTimeout.
func (r *Reclaimer) awaitEntry(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, logTimeout)
	defer cancel()
	if err := r.group.Barrier(ctx); err != nil {
		return wire.Errorf(wire.Code_UNAVAILABLE, "this node gets no new log entries: %w", err)
	}
	return nil
}
