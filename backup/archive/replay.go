package archive

import (
	"context"
	"time"

	"github.com/baton-cluster/baton/fsm"
	"github.com/baton-cluster/baton/internal/wire"
)

// Reached describes the state that a replay has reached.
type Reached struct {
	Cell  string    `json:"cell"`
	Index uint64    `json:"index"`
	Time  time.Time `json:"time"` // of its last entry
}

// Replay brings an empty state to the moment of a cut. After an error the state must not be used. It fails with
// SNAPSHOT_BAD if the chain has two histories of that moment.
func (r *Reader) Replay(ctx context.Context, cut Cut, into *fsm.FSM) (Reached, error) {
	fork, err := r.findFork(ctx, cut.Chain)
	if err != nil {
		return Reached{}, err
	}
	if fork != nil && fork.precedes(cut) {
		return Reached{}, fork.err()
	}
	if err := r.LoadBase(ctx, cut.Base, into.Store()); err != nil {
		return Reached{}, err
	}
	p := replayer{state: into, base: cut.Base, time: cut.Base.Time}
	err = r.eachSegment(ctx, cut.Segments, func(f File, s *fsm.Segment) (bool, error) { return p.apply(f, s, cut.Until) })
	if err != nil {
		return Reached{}, err
	}
	if fork != nil && into.Store().Index() >= fork.index { // the clocks have stepped
		return Reached{}, fork.err()
	}
	if err := r.checkTimeOfReplay(ctx, cut, into.Store().Archive().GetManifest()); err != nil {
		return Reached{}, err
	}
	if cut.HasSum && into.Store().Cells().BackupPart().Sum != cut.Sum {
		return Reached{}, wire.Errorf(
			wire.Code_BAD_REQUEST,
			"slots were leaving or entering cell %s at %s: choose an earlier moment",
			cut.Chain.ID.Cell,
			FormatTime(p.time),
		)
	}
	return p.reached(), nil
}

// replayer applies segments to a state.
type replayer struct {
	state *fsm.FSM
	base  File      // from which the state was loaded
	time  time.Time // of the last entry
}

func (p *replayer) reached() Reached {
	st := p.state.Store()
	return Reached{Cell: ChainOf(st.Reader).Cell, Index: st.Index(), Time: p.time}
}

// apply applies the entries of a segment that the state lacks, up to a moment or else all. It reports whether it has reached
// the segment's end, where it compares the hashes.
func (p *replayer) apply(f File, s *fsm.Segment, until Moment) (atEnd bool, err error) {
	if err := checkContinues(p.base, f, s); err != nil {
		return false, err
	}
	st := p.state.Store()
	for _, e := range s.Entries {
		if e.GetIndex() <= st.Index() {
			continue
		}
		entry, err := decode(f, e)
		if err != nil {
			return false, err
		}
		at := p.time
		if entry != nil {
			at = TimeOf(st.ArchiveTimeUS(entry.GetTimeUs(), entry.GetWallUs()))
		}
		if until.Index != 0 && e.GetIndex() > until.Index || !until.Time.IsZero() && at.After(until.Time) {
			return false, nil
		}
		p.state.Replay(e, entry)
		p.time = at
	}
	if s.End.GetHasHash() && st.Hash() != s.End.GetStateHash() {
		return false, wire.Errorf(
			wire.Code_SNAPSHOT_BAD,
			"%s: the replay has the hash %016x at index %d, but the cluster had %016x. Restore an earlier moment, or a later base",
			f.Name(),
			st.Hash(),
			st.Index(),
			s.End.GetStateHash(),
		)
	}
	return true, nil
}

// decode returns the commands of an entry of the file f, or nil for a configuration.
func decode(f File, e *wire.SegmentEntry) (*wire.Entry, error) {
	if len(e.GetData()) == 0 {
		return nil, nil
	}
	entry, err := fsm.DecodeEntry(e.GetData())
	if err != nil {
		return nil, errInFile(f, err)
	}
	return entry, nil
}
