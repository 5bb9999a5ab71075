package archive

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/baton-cluster/baton/backup"
	"github.com/baton-cluster/baton/fsm"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store"
)

// Verified describes an interval whose replay has had each hash that the cluster recorded.
type Verified struct {
	Chain     string    `json:"chain"`
	From      time.Time `json:"from"`
	FromIndex uint64    `json:"from_index"`
	Reached
	Bases    int `json:"bases"`
	Segments int `json:"segments"`
	// FollowsGap is set if the entries before the interval are missing, and the cluster has reported that.
	FollowsGap bool `json:"follows_gap,omitempty"`
}

// Fault is something that a backup should have, and has not.
type Fault struct {
	Cell    string `json:"cell"`
	Problem string `json:"problem"`
	// Until is the last moment that the fault concerns. It is zero if the fault concerns the newest state.
	Until time.Time `json:"until,omitzero"`
}

// Verify replays all that can be restored of a cluster, and calls report with each interval. It compares the hash at
// the end of each segment, and at each further base. After a file that is missing or damaged, it goes on with the next
// base. It returns all such faults, and an error only if it could not finish, as when the target does not respond.
func (r *Reader) Verify(ctx context.Context, c *Cluster, report func(Verified)) (faults []Fault, err error) {
	for _, chain := range c.Chains {
		v := &verifier{chain: chain, report: report}
		if err := v.run(ctx, r); err != nil {
			return nil, err
		}
		faults = append(faults, v.faults...)
	}
	plan, err := c.PlanAll(Moment{})
	if err = cmp.Or(err, plan.CheckWhole()); err != nil {
		faults = append(faults, Fault{Problem: "the newest state cannot be restored: " + wire.AsError(err).Message})
	}
	return faults, nil
}

// verifier verifies one chain.
type verifier struct {
	chain  *Chain
	report func(Verified)

	verified []Span
	faults   []Fault
	// replayed is the newest progress that a replayed state has had.
	replayed *wire.ArchiveProgress
}

func (v *verifier) addFault(until time.Time, format string, args ...any) {
	v.faults = append(v.faults, Fault{Cell: v.chain.ID.Cell, Problem: fmt.Sprintf(format, args...), Until: until})
}

// addDamage records a SNAPSHOT_BAD about a file, and returns any other error.
func (v *verifier) addDamage(f File, err error) error {
	if wire.CodeOf(err) != wire.Code_SNAPSHOT_BAD || errors.Is(err, backup.ErrNoKey) {
		return err
	}
	until, problem := f.Time, wire.AsError(err).Message
	if f.IsBase() {
		problem += ", so the moments up to the next base cannot be restored"
		until = time.Time{}
		if next := slices.Index(v.chain.Bases, f) + 1; next < len(v.chain.Bases) {
			until = v.chain.Bases[next].Time
		}
	}
	v.addFault(until, "%s", problem)
	return nil
}

func (v *verifier) run(ctx context.Context, r *Reader) error {
	fork, err := r.findFork(ctx, v.chain)
	if err != nil {
		return err
	}
	if fork != nil {
		v.addFault(time.Time{}, "%s", wire.AsError(fork.err()).Message)
	}
	for rest := *v.chain; len(rest.Bases) > 0; {
		next := rest.Intervals()[0]
		done := 1 // of the bases
		if err := r.WithScratch(func(r *Reader, state *fsm.FSM) (err error) {
			if err := r.LoadBase(ctx, next.Start(), state.Store()); err != nil {
				return v.addDamage(next.Start(), err)
			}
			done, err = v.replay(ctx, r, next, state)
			return err
		}); err != nil {
			return err
		}
		rest.Bases = rest.Bases[done:]
	}
	v.compareWithManifest()
	return nil
}

// replay replays an interval, whose first base state has loaded, up to its end or its first damaged segment. It returns
// how many of the interval's bases it has passed.
func (v *verifier) replay(ctx context.Context, r *Reader, in Interval, state *fsm.FSM) (bases int, err error) {
	p := replayer{state: state, base: in.Start(), time: in.Start().Time}
	result := Verified{Chain: v.chain.ID.String(), From: in.Start().Time, FromIndex: in.Start().Last, Reached: p.reached(), Bases: 1}
	v.replayed = state.Store().Archive()
	if n := len(v.verified); n > 0 { // the base records from where on the cell has shipped its log
		result.FollowsGap = v.replayed.GetStart() > v.verified[n-1].ToIndex
	}

	err = r.eachSegment(ctx, in.Segments, func(f File, s *fsm.Segment) (bool, error) {
		passed := result.Bases
		for ; passed < len(in.Bases) && in.Bases[passed].Last <= f.Last; passed++ {
			base := in.Bases[passed]
			if _, err := p.apply(f, s, Moment{Index: base.Last}); err != nil {
				return false, err
			}
			if err := v.addDamage(base, r.compareBase(ctx, base, state.Store())); err != nil {
				return false, err
			}
		}
		if _, err := p.apply(f, s, Moment{}); err != nil {
			return false, err
		}
		result.Reached = p.reached()
		result.Bases = passed
		result.Segments++
		v.replayed = state.Store().Archive()
		return true, nil
	})
	if err != nil {
		if err := v.addDamage(in.Segments[min(result.Segments, len(in.Segments)-1)], err); err != nil {
			return 0, err
		}
	}
	v.verified = append(v.verified, Span{From: result.From, FromIndex: result.FromIndex, To: result.Time, ToIndex: result.Index})
	v.report(result)
	return result.Bases, nil
}

// compareWithManifest adds the faults that only a comparison with the cell's own record shows.
func (v *verifier) compareWithManifest() {
	chain := *v.chain
	if m := v.replayed.GetManifest(); m.GetVersion() > chain.Manifest.GetVersion() {
		if chain.Manifest == nil {
			v.addFault(time.Time{}, "the copy of the manifest is missing or damaged")
		}
		chain.setEarlierManifest(manifestOf(v.replayed))
	}
	losses := subtract(chain.Recorded(), v.verified)
	for _, base := range chain.MissingBases() {
		v.addFault(base.Time, "the base of %s, at index %d, is missing or cut short", FormatTime(base.Time), base.Last)
	}
	for _, f := range chain.Cut {
		if slices.ContainsFunc(losses, func(s Span) bool { return s.FromIndex <= f.Last && f.Last <= s.ToIndex }) {
			v.addFault(f.Time, "%s is cut short: it has %d bytes", f.Name(), f.Bytes)
		}
	}
	for _, loss := range losses {
		until := loss.To
		if len(v.verified) == 0 || loss.ToIndex > v.verified[len(v.verified)-1].ToIndex {
			until = time.Time{}
		}
		v.addFault(until, "files are missing or damaged, so the moments between %s and %s (index %d and %d) cannot be restored",
			FormatTime(loss.From), FormatTime(loss.To), loss.FromIndex, loss.ToIndex)
	}
}

func (r *Reader) compareBase(ctx context.Context, f File, replayed *store.Store) error {
	base := store.NewOutline()
	if err := r.LoadBase(ctx, f, base); err != nil {
		return err
	}
	if base.Hash() != replayed.Hash() {
		return wire.Errorf(
			wire.Code_SNAPSHOT_BAD,
			"%s has the hash %016x, but the replay up to it has %016x",
			f.Name(),
			base.Hash(),
			replayed.Hash(),
		)
	}
	return nil
}
