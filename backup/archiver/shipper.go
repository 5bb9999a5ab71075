package archiver

import (
	"bytes"
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/hashicorp/raft"

	"github.com/baton-cluster/baton/backup"
	"github.com/baton-cluster/baton/backup/archive"
	"github.com/baton-cluster/baton/fsm"
	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
)

const (
	// idleShipEvery is the time between two segments while the log has no write.
	idleShipEvery = time.Hour
	// earlyShipBytes is the growth of the log that is shipped before the interval has passed. It leaves space in a segment
	// for what arrives until the next poll.
	earlyShipBytes = fsm.SegmentBytes / 2
	// shipRetry is the pause after a failure.
	shipRetry = 3 * time.Second
	// idleCheckEvery is how often the shipper looks for another history while it uploads nothing.
	idleCheckEvery = 45 * time.Second
)

// shipper uploads the log during one term.
//
// It ships when the wall clock passes a multiple of the interval. So the segments of all cells end at nearly the same moments,
// at which a restore finds their slots in agreement even while handoffs follow each other.
type shipper struct {
	cfg     *Config
	to      *connection
	backlog *backlog
	guard   *historyGuard

	period   time.Time // the last multiple of the interval that needs no further segment
	logBytes uint64    // Log.LogBytes at the last segment
	copied   uint64    // the version of the last manifest that was copied to the target

	// checked is the epoch for which the whole chain was last listed, and checkAt the time of the next listing by the node's
	// clock. newest is the first index of the newest segment in the last listing.
	checked uint64
	checkAt time.Duration
	newest  uint64
}

func (s *shipper) run(term context.Context) {
	for pause := time.Duration(0); env.Sleep(term, s.cfg.Clock, pause) == nil; {
		v := s.cfg.view()
		err := s.shipIfDue(term, v)
		s.to.report(term, v.policy, err)
		now := s.cfg.Clock.Wall()
		pause = now.Truncate(pollEvery).Add(pollEvery).Sub(now) + time.Millisecond
		if err != nil {
			pause = shipRetry
		}
	}
}

func (s *shipper) shipIfDue(ctx context.Context, v view) error {
	if err := s.guard.halted(v); err != nil {
		return err
	}
	if v.progress == nil || v.awaitsManifest() {
		return nil
	}
	if v.manifest.GetVersion() > s.copied || s.cfg.Clock.Now() >= s.checkAt {
		if err := s.checkHistory(ctx, v); err != nil {
			return err
		}
	}
	if err := s.copyManifest(ctx, v); err != nil {
		return err
	}
	period, logBytes := s.cfg.Clock.Wall().Truncate(time.Duration(v.policy.GetIntervalUs())*time.Microsecond), s.cfg.Log.LogBytes()
	isDue := v.progress.GetWanted() > v.progress.GetIndex() || logBytes-s.logBytes >= earlyShipBytes
	if !isDue && !period.Equal(s.period) {
		isDue = s.backlog.age(v) > 0 || v.nowUS-v.progress.GetUnixUs() >= idleShipEvery.Microseconds()
	}
	if isDue {
		if err := s.ship(ctx); err != nil {
			return err
		}
		s.logBytes = logBytes
	}
	s.period = period
	return nil
}

// ship uploads all entries that were committed before the call.
func (s *shipper) ship(ctx context.Context) error {
	if err := s.cfg.Log.Barrier(ctx); err != nil { // its entry also gives the segment the present time
		return err
	}
	v := s.cfg.view()
	for shipped := v.progress.GetIndex(); v.progress != nil && !v.awaitsManifest() && shipped < v.index; {
		if err := s.checkHistory(ctx, v); err != nil { // before a gap, which would skip the other history
			return err
		}
		segment, err := s.readSegment(v, shipped+1)
		if errors.Is(err, raft.ErrLogNotFound) {
			return s.cfg.noteGap(ctx, v, "the log was trimmed before it was shipped")
		}
		if err == nil {
			err = s.copyManifest(ctx, v)
		}
		if err == nil {
			err = s.upload(ctx, v, segment)
		}
		if err != nil {
			return err
		}
		shipped = segment.End.GetLast()
		if s.cfg.view().progress.GetEpoch() != v.progress.GetEpoch() { // the target or the keys have changed
			break
		}
	}
	return nil
}

// checkHistory fails if the chain has another history. That history's first segment begins where one of this history does, so
// a listing of the chain's end suffices if the listing before has found no fault.
func (s *shipper) checkHistory(ctx context.Context, v view) (err error) {
	chain := &archive.Chain{}
	if s.checked == v.progress.GetEpoch() {
		next := s.cfg.view().progress.GetIndex() + 1
		chain, err = s.guard.list(ctx, s.to, v, commonPrefix(v.chain.SegmentPrefix(s.newest), v.chain.SegmentPrefix(next)))
	}
	if err == nil && len(chain.Segments) == 0 { // another history's retention may have deleted them
		chain, err = s.guard.list(ctx, s.to, v, v.chain.Prefix())
	}
	if err != nil {
		return err
	}
	s.checked, s.checkAt = v.progress.GetEpoch(), s.cfg.Clock.Now()+idleCheckEvery
	if n := len(chain.Segments); n > 0 {
		s.newest = chain.Segments[n-1].First
	}
	return nil
}

func commonPrefix(a, b string) string {
	for !strings.HasPrefix(b, a) {
		a = a[:len(a)-1]
	}
	return a
}

// copyManifest uploads the manifest of v, if it has changed. It precedes each segment, so that a reader who has a
// segment also knows of the gaps and doubts before it.
func (s *shipper) copyManifest(ctx context.Context, v view) error {
	if v.manifest.GetVersion() <= s.copied {
		return nil
	}
	name, content, err := archive.EncodeCopy(v.chain, v.index, v.progress)
	if err == nil {
		err = s.store(ctx, v, name, content)
	}
	if err == nil {
		s.copied = v.manifest.GetVersion()
	}
	return err
}

// store uploads a small file.
func (s *shipper) store(ctx context.Context, v view, name string, content []byte) error {
	return s.to.call(ctx, v.policy, func(ctx context.Context, t backup.Target) error {
		if err := checkDirectory(ctx, t, v); err != nil {
			return err
		}
		err := s.to.put(ctx, t, name, bytes.NewReader(content))
		if err != nil { // the remains of an earlier attempt may be in the way
			_ = t.RemovePartial(ctx, func(partial string) bool { return partial == name })
		}
		return err
	})
}

// readSegment returns the entries from first up to the index of v, or as many as fit. Only applied entries are read, so each
// is committed, and the same on every node.
func (s *shipper) readSegment(v view, first uint64) (*fsm.Segment, error) {
	segment := fsm.NewSegment(&wire.SegmentBegin{Chain: v.chain.String(), First: first, FeatureLevel: v.level})
	for index := first; index <= v.index && segment.Bytes < fsm.SegmentBytes; index++ {
		var l raft.Log
		if err := s.cfg.Log.ReadApplied(index, &l); err != nil {
			return nil, err
		}
		segment.Add(&l)
	}
	if end := segment.End; end.Last == v.index {
		end.StateHash, end.HasHash = v.hash, true
	} else {
		end.StateHash, _, end.HasHash = s.cfg.State.HashAt(end.Last)
	}
	return segment, nil
}

// upload stores a segment, and only then records that the log no longer needs its entries.
func (s *shipper) upload(ctx context.Context, v view, segment *fsm.Segment) error {
	keys, err := backup.ParsePublicKeys(v.policy.GetKeys()...)
	if err != nil {
		return err
	}
	var content bytes.Buffer
	if err := keys.Encrypt(&content, segment.Write); err != nil {
		return err
	}
	file := archive.File{
		Chain: v.chain,
		First: segment.Begin.GetFirst(),
		Last:  segment.End.GetLast(),
		Time:  archive.TimeOf(s.endTimeUS(v, segment)),
	}
	file.Sum, file.HasSum = v.sum, file.Last == v.index || !v.hasCells
	file.Stamp, _ = s.cfg.stamp(file.Last)
	file.WrittenBytes = int64(content.Len())
	if err := s.store(ctx, v, file.Name(), content.Bytes()); err != nil {
		return err
	}
	stored := &wire.ArchivedFile{First: file.First, Last: file.Last, UnixUs: file.Time.UnixMicro(), Bytes: uint64(content.Len())}
	return s.cfg.note(ctx, v, &wire.NoteArchive{Kind: &wire.NoteArchive_Segment{Segment: stored}})
}

// endTimeUS returns the Unix time of the segment's last entry that has one.
//
// A segment that ends at its size limit may be older than a change of the archive's clock. Its time must not be too late,
// or a restore would stop before the next segment. So it is at most that of the leader's clock.
func (s *shipper) endTimeUS(v view, segment *fsm.Segment) int64 {
	unixUS := v.nowUS
	for _, stored := range slices.Backward(segment.Entries) {
		e, err := fsm.DecodeEntry(stored.GetData())
		if err != nil {
			continue
		}
		s.cfg.State.View(func(st *state.Reader) { unixUS = st.ArchiveTimeUS(e.GetTimeUs(), e.GetWallUs()) })
		if segment.End.GetLast() < v.index {
			unixUS = min(unixUS, e.GetWallUs())
		}
		break
	}
	return max(unixUS, s.cfg.view().progress.GetUnixUs())
}
