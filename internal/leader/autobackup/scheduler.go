// Package autobackup writes a cluster's full backups on a schedule, and deletes old backups. It runs only at feature level 1,
// until package archiver takes over.
//
// The target is the only record of the schedule: a backup is due one interval after the time in the
// name of the cluster's newest backup. So a leader change or a restart neither adds nor skips a
// backup. Only the leader writes. The other nodes list the target, to report the newest backup.
//
// A node may continue for a while after it has lost leadership, for example if its process was
// paused. That is harmless. A backup's time is read before a majority confirms the state, so an old
// state never gets a new time. A backup is deleted only if enough backups with a higher log index
// exist, and a partial upload only by an attempt with a higher log index.
//
// For a cluster of several cells, see cells.go.
package autobackup

import (
	"context"
	"encoding/hex"
	"fmt"
	"io"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/server/backup"
)

const (
	// listEvery is the longest time between two listings of the target, and so between two retries.
	listEvery = 5 * time.Minute
	// retryFirst is the delay after one failure. It doubles with each further failure.
	retryFirst = 10 * time.Second
	// requestTimeout bounds a listing, and the deletion of partial uploads.
	requestTimeout = time.Minute
	// skewMax is how far in the future a backup's time may be before it is ignored as wrong.
	skewMax = time.Minute
)

// Config holds the settings and dependencies of a Scheduler. All fields are required.
type Config struct {
	Target    backup.Target
	Every     time.Duration
	Keep      int           // number of backups; negative: all
	Timeout   time.Duration // of one attempt
	ClusterID []byte
	Encrypted bool // Open encrypts; only for the status
	// CatchUp returns the applied log index, once this node has applied all entries that were
	// committed before the call. It fails without a majority.
	CatchUp func(context.Context) (index uint64, err error)
	// Open returns the node's state as a backup, which the caller closes. info has Cell and Sum.
	Open func() (content io.ReadCloser, info backup.Info, err error)
	// KeepReserve is resources.KeepReserve for this node.
	KeepReserve func(w io.Writer, dir string) io.Writer
	// Cells returns the names of this node's cell and of all cells. own is empty if the cluster has never had a second cell.
	Cells func() (own string, all []string)
	Wall  func() time.Time
	Clock env.Clock
	Log   *slog.Logger
}

// Scheduler runs the backups of one node. It is safe for concurrent use.
type Scheduler struct {
	cfg     Config
	cluster string        // cfg.ClusterID in hexadecimal
	wake    chan struct{} // ends Run's wait
	busy    env.HangGuard

	// Only Run uses these; see reportMissingCells.
	incomplete string
	reported   time.Time

	mu     sync.Mutex
	term   context.Context // of the latest leadership, or nil
	status admin.BackupStatus
}

// New returns a Scheduler. It starts no goroutine: see Run.
func New(cfg Config) *Scheduler {
	return &Scheduler{
		cfg: cfg, cluster: hex.EncodeToString(cfg.ClusterID), wake: make(chan struct{}, 1), busy: env.NewHangGuard(),
		status: admin.BackupStatus{Target: cfg.Target.String(), EveryUS: cfg.Every.Microseconds(), Encrypted: cfg.Encrypted},
	}
}

// Lead makes Run write backups until term ends. It returns at once, so that a slow target cannot
// delay the node's next term.
func (s *Scheduler) Lead(term context.Context) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.term = term
	s.wakeUp()
}

func (s *Scheduler) wakeUp() {
	select {
	case s.wake <- struct{}{}:
	default:
	}
}

// takeTerm returns the latest term, and discards a pending wake-up, which would cut the next wait short.
func (s *Scheduler) takeTerm() context.Context {
	s.mu.Lock()
	defer s.mu.Unlock()
	select {
	case <-s.wake:
	default:
	}
	return s.term
}

// Status returns this node's view of the backups. For a nil Scheduler it returns the zero value.
func (s *Scheduler) Status() admin.BackupStatus {
	if s == nil {
		return admin.BackupStatus{}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.status
}

func (s *Scheduler) updateStatus(update func(*admin.BackupStatus)) {
	s.mu.Lock()
	defer s.mu.Unlock()
	update(&s.status)
}

// Run follows the schedule until ctx ends.
func (s *Scheduler) Run(ctx context.Context) {
	waitMax := min(s.cfg.Every, listEvery)
	retry := retryFirst
	for ctx.Err() == nil {
		term := s.takeTerm()
		wait := waitMax
		if term == nil || term.Err() != nil {
			if _, err := s.listOwn(ctx); err != nil && ctx.Err() == nil {
				s.cfg.Log.Warn("this node could not write backups if it were the leader", "err", err)
			}
		} else if untilDue, err := s.backUpIfDue(ctx, term); err == nil {
			wait, retry = min(untilDue, waitMax), retryFirst
			s.updateStatus(func(st *admin.BackupStatus) { st.Error = s.incomplete })
		} else if term.Err() == nil && ctx.Err() == nil { // otherwise the next leader takes over
			wait, retry = min(retry, waitMax), min(2*retry, listEvery)
			s.updateStatus(func(st *admin.BackupStatus) { st.Error, st.Failures = err.Error(), st.Failures+1 })
			s.cfg.Log.Error("the backup failed", "err", err, "retry_in", wait)
		}
		timer := s.cfg.Clock.AfterFunc(wait, s.wakeUp)
		select {
		case <-s.wake:
		case <-ctx.Done():
		}
		timer.Stop()
	}
}

// backUpIfDue writes a backup if the schedule requires it, and returns the time until the next is due.
func (s *Scheduler) backUpIfDue(ctx, term context.Context) (time.Duration, error) {
	ctx, cancel := context.WithTimeout(ctx, s.cfg.Timeout)
	defer cancel()
	defer context.AfterFunc(term, cancel)()
	own, err := s.listOwn(ctx)
	if err != nil {
		return 0, err
	}
	if cell, cells := s.cfg.Cells(); cell != "" {
		return s.backUpCellIfDue(ctx, term, own, cell, cells)
	}
	if len(own) > 0 {
		if age := s.cfg.Wall().Sub(own[len(own)-1].Time); age >= -skewMax && age < s.cfg.Every {
			return s.cfg.Every - age, nil
		}
	}
	written, err := s.writeBackup(ctx, backup.Info{Time: s.cfg.Wall()}) // before CatchUp; see the package's comment
	if err != nil {
		return 0, err
	}
	s.updateStatus(func(st *admin.BackupStatus) { st.Last = written.Time })
	s.reportRemoval(term, s.removeOld(ctx, own, written))
	return max(s.cfg.Every-s.cfg.Wall().Sub(written.Time), 0), nil
}

// reportRemoval reports the error of deleting old backups, if there is one and the term has not ended.
func (s *Scheduler) reportRemoval(term context.Context, err error) {
	if err != nil && term.Err() == nil {
		s.updateStatus(func(st *admin.BackupStatus) { st.Failures++ })
		s.cfg.Log.Error("old backups were not deleted", "target", s.cfg.Target.String(), "err", err)
	}
}

// listOwn returns this cluster's backups, oldest first, and records the time of the newest complete backup.
func (s *Scheduler) listOwn(ctx context.Context) ([]backup.Info, error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	var list []backup.Info // not read after an error, because the call may still be running
	if err := s.callTarget(ctx, func() (err error) {
		list, err = backup.List(ctx, s.cfg.Target)
		return err
	}); err != nil {
		return nil, err
	}
	list = slices.DeleteFunc(list, func(b backup.Info) bool { return b.ClusterID != s.cluster })
	var last time.Time
	if set := newestComplete(list); set != nil {
		last = set[0].Time
	}
	s.updateStatus(func(st *admin.BackupStatus) { st.Last = last })
	return list, nil
}

// writeBackup writes a backup with the time and the cell of info. That time must have passed.
func (s *Scheduler) writeBackup(ctx context.Context, info backup.Info) (backup.Info, error) {
	began := s.cfg.Clock.Now()
	index, err := s.cfg.CatchUp(ctx)
	if err != nil {
		return backup.Info{}, err
	}
	info.Time, info.ClusterID, info.Index = info.Time.UTC().Truncate(time.Second), s.cluster, index
	s.removePartial(ctx, info)
	content, part, err := s.cfg.Open()
	if err != nil {
		return backup.Info{}, err
	}
	defer content.Close()
	info.Cell, info.Sum = part.Cell, part.Sum
	var size byteCounter
	var sink io.Writer = &size
	if dir, ok := s.cfg.Target.(backup.Folder); ok {
		sink = s.cfg.KeepReserve(sink, string(dir))
	}
	if err := s.callTarget(ctx, func() error { return s.cfg.Target.Put(ctx, info.Name(), io.TeeReader(content, sink)) }); err != nil {
		return backup.Info{}, fmt.Errorf("cannot write to %v: %w", s.cfg.Target, err)
	}
	s.cfg.Log.Info(
		"wrote a backup",
		"target",
		s.cfg.Target.String(),
		"name",
		info.Name(),
		"bytes",
		int64(size),
		"took",
		s.cfg.Clock.Now()-began,
	)
	return info, nil
}

// byteCounter counts the bytes that are written to it.
type byteCounter int64

func (c *byteCounter) Write(p []byte) (int, error) {
	*c += byteCounter(len(p))
	return len(p), nil
}

// removePartial deletes the unfinished uploads of next's cluster and cell below its log index. A failure is only
// logged, because it need not prevent a backup.
func (s *Scheduler) removePartial(ctx context.Context, next backup.Info) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	if err := s.callTarget(ctx, func() error {
		return s.cfg.Target.RemovePartial(ctx, func(name string) bool {
			b, ok := backup.ParseName(name)
			return ok && b.ClusterID == s.cluster && b.Cell == next.Cell && b.Index < next.Index
		})
	}); err != nil {
		s.cfg.Log.Warn("partial backups were not deleted", "target", s.cfg.Target.String(), "err", err)
	}
}

// removeOld deletes the backups in own, which is oldest first, that exceed Keep now that written is complete.
func (s *Scheduler) removeOld(ctx context.Context, own []backup.Info, written backup.Info) error {
	if s.cfg.Keep < 0 {
		return nil
	}
	old := own[:max(len(own)+1-s.cfg.Keep, 0)]
	return s.remove(ctx, slices.DeleteFunc(old, func(b backup.Info) bool { return b.Index >= written.Index }))
}

func (s *Scheduler) remove(ctx context.Context, old []backup.Info) error {
	for _, b := range old {
		if err := s.callTarget(ctx, func() error { return s.cfg.Target.Remove(ctx, b.Name()) }); err != nil {
			return err
		}
		s.cfg.Log.Info("deleted an old backup", "name", b.Name())
	}
	return nil
}

// callTarget runs call, but returns when ctx ends even if call does not.
func (s *Scheduler) callTarget(ctx context.Context, call func() error) error {
	hangs, err := s.busy.Run(ctx, call)
	if hangs {
		return fmt.Errorf("no response from %v: %w", s.cfg.Target, err)
	}
	return err
}
