package diskspace

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"github.com/baton-cluster/baton/fsm"
	"github.com/baton-cluster/baton/internal/database"
	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store"
)

const (
	// reclaimBytesPerSecond paces the compactions of a Reclaimer.
	reclaimBytesPerSecond = 32 << 20
	// reclaimCheckEvery is how often a node measures its database. A node with a low disk does so each erasureCheckEvery.
	reclaimCheckEvery = 5 * time.Second
	// reclaimRetry is the pause after a failure.
	reclaimRetry = 5 * time.Second
	// logTimeout bounds the waits for the log, so that a node without a leader still frees its disk.
	logTimeout = 15 * time.Second
	// readerPatience is how long an erasure waits for readers before its status says so.
	readerPatience = 2 * time.Second
	// staleBytesMin is the size of the replaced files from which a snapshot is taken only to delete them. A larger
	// database waits for the part staleDivisor of its size, because its snapshots cost more.
	staleBytesMin = 8 << 20
	staleDivisor  = 16
)

// ErrOlderReaders is the problem of an erasure that waits. Package operator ends a backup that makes it wait for too long.
var ErrOlderReaders = errors.New("a backup, an audit, another node or a running handler still reads an older state")

// Reclaimer gives the disk of deleted data back, and does this node's part of each erasure (P10). Both take a snapshot,
// trim the log and compact the database, at a bounded pace. It keeps no state of its own: how far the files are erased
// follows from the names of the log's files, and from the snapshot.
type Reclaimer struct {
	fsm     *fsm.FSM
	group   Group
	archive Archive
	clock   env.Clock
	log     *slog.Logger

	// These belong to the goroutine of Run.
	garbage  garbageGauge
	wasLow   bool
	erasedAt time.Duration // when the database was last erased
	logDone  uint64        // the index up to which the log is known to be erased
	pinned   uint64        // the stale bytes that the last snapshot has left, as for a follower that fetches them

	mu      sync.Mutex
	status  ReclaimStatus
	onErase func(index uint64) error
	// othersErased is the index of the last call of onErase that has succeeded.
	othersErased uint64
}

// ReclaimStatus describes the work of a node's Reclaimer.
type ReclaimStatus struct {
	Compactions uint64 // since the start
	// Erased is the log index up to which deleted data has left this node's log and database.
	Erased uint64
	// Done is the part of the present compaction that is done, from 0 to 1.
	Done float64
	// Overdue is set while this node may have data that was deleted before the cluster's deadline.
	Overdue bool
	// Problem is the reason why the last attempt has failed or the present one waits, or is empty.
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
	r.fsm.View(func(st *store.Reader) { s.Overdue = isErasureOverdue(st, s.Erased) })
	return s
}

// OnErase makes each erasure call fn with its index, for the node's other files. After a start, fn gets the newest index again.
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

// Run frees the disk, and erases, until ctx ends.
func (r *Reclaimer) Run(ctx context.Context) {
	measured := r.clock.Now()
	for env.Sleep(ctx, r.clock, erasureCheckEvery) == nil {
		var err error
		// The disk comes first, because an erasure needs room, and a leader.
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

// report records the outcome of an attempt, and logs the first of several failures.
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

func (r *Reclaimer) reclaimIfDue(ctx context.Context, low bool) error {
	becameLow := low && !r.wasLow
	r.wasLow = low
	data := DataBytes(r.fsm)
	due := r.garbage.isDue(data, r.fsm.DatabaseStats().DiskBytes, low) || becameLow
	// A follower with a full disk may wait for a smaller snapshot.
	if !due && (r.garbage.goneBytes(data) < goneBytesMin || !r.group.HasFullFollower(ctx)) {
		return r.dropStaleFiles()
	}
	return r.compact(ctx, (*database.Compaction).Reclaim)
}

// dropStaleFiles takes a snapshot if the newest one keeps many files that compactions have replaced.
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

// compact runs a compaction between two snapshots. The first writes the deletions to the database's files, and trims the
// log. The second deletes the files that the compaction has replaced.
func (r *Reclaimer) compact(ctx context.Context, run func(*database.Compaction, context.Context, database.Progress) error) error {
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

// eraseIfDue removes from the node's files what was deleted before the end of the newest sweep.
func (r *Reclaimer) eraseIfDue(ctx context.Context) error {
	var index uint64
	r.fsm.View(func(st *store.Reader) { index = st.Erasure().GetSweptIndex() })
	if index == 0 {
		return nil
	}
	return errors.Join(r.eraseOthers(index), r.eraseState(ctx, index))
}

// eraseOthers does not depend on the database, which may have come erased from another node.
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

// checkFormerFiles reports the readers that keep files from before an erasure, such as a backup that began during its
// compaction.
func (r *Reclaimer) checkFormerFiles(ctx context.Context, index uint64) error {
	if _, files := r.fsm.Erased(); files < index && r.clock.Now()-r.erasedAt >= readerPatience {
		return errors.Join(ErrOlderReaders, r.awaitEntry(ctx)) // the database itself may have missed the change that drops them
	}
	return nil
}

// waitForReaders is called while an erasure waits for older views. It gives up if the disk is low, so that run frees that first.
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

func (r *Reclaimer) eraseDatabase(ctx context.Context, index uint64) error {
	// Raft takes no snapshot unless it has applied an entry since the start.
	if err := r.awaitEntry(ctx); err != nil {
		return err
	}
	err := r.compact(ctx, func(c *database.Compaction, ctx context.Context, progress database.Progress) error {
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
	err = r.awaitEntry(ctx) // the database drops its former files with its next change
	r.erasedAt = r.clock.Now()
	return err
}

// awaitEntry returns when this node has applied a new entry.
func (r *Reclaimer) awaitEntry(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, logTimeout)
	defer cancel()
	if err := r.group.Barrier(ctx); err != nil {
		return wire.Errorf(wire.Code_UNAVAILABLE, "this node gets no new log entries: %w", err)
	}
	return nil
}
