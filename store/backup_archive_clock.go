package store

import (
	"google.golang.org/protobuf/proto"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
)

// The continuous backup has its own clock, because a restore to a time needs times that only grow (A8). That clock
// advances with the time of entries, and follows the voters' clocks as long as they stay within two seconds of it.
//
// A larger difference is a step, and opens a doubt: a range of times that name no certain state, and that a restore
// refuses. The doubt ends in one of two ways:
//
//   - The voters' clocks return, as after a fault of a time server. The backup's clock was right all along, and the
//     doubt is dropped.
//   - The step is confirmed. The backup's clock then follows, and the doubt stays on record. After a step back, it
//     follows by standing still until the voters' clocks have caught up.
//
// A step is confirmed by an operator, by lasting for wire.ClockStepConfirmedAfter, or by being an outage. A step back of more
// than wire.TimeJumpMax is never confirmed by lasting.
//
// Simply following the clocks, without ever going back, would make a fault of ten seconds cost an hour of moments.

// clockReport describes the occasion on which the backup's clock is compared with the voters' clocks.
type clockReport struct {
	// sinceUS is the time of entries at which the voters' clocks were last known not to have stepped.
	sinceUS uint64
	// atElection is set if the cell had no leader since then. A step ahead is then taken for an outage.
	atElection bool
	// isConfirmed is set if an operator has confirmed the voters' time.
	isConfirmed bool
}

// reconcileArchiveClock compares the backup's clock with the voters' clocks, and follows them if it may.
func reconcileArchiveClock(tx *state.Tx, report clockReport) {
	if tx.Archive().GetManifest() == nil || tx.WallClock() == nil {
		return
	}
	update(tx, state.Archives, tx.Archive(), func(a *wire.ArchiveProgress) {
		clock, offsetUS := a.Manifest.Clock, tx.ClocksOffsetUS()
		wasOpen := proto.CloneOf(clock.Open)
		isOutage := report.atElection && clock.Open == nil && offsetUS > clock.OffsetUs
		if state.AreClose(offsetUS, clock.OffsetUs) {
			clock.OffsetUs = offsetUS
			clock.Open = nil
		} else {
			openDoubt(tx, clock, report.sinceUS, isOutage)
		}
		isSettledOutage := isOutage && tx.WallClock().PendingUs == 0
		isConfirmed := report.isConfirmed || isSettledOutage || HasClockStepLasted(&tx.Reader, tx.EntryTimeUS())
		if clock.Open != nil && isConfirmed {
			followClocks(tx, clock)
		} else if proto.Equal(wasOpen, clock.Open) {
			return
		}
		a.Manifest.Version = tx.Index()
	})
}

// HasClockStepLasted reports whether the backup's clock may follow a step of the voters' clocks because the step has
// lasted, at the given time of entries.
func HasClockStepLasted(st *state.Reader, entryTimeUS uint64) bool {
	clock := st.Archive().GetManifest().GetClock()
	return clock.GetOpen() != nil &&
		entryTimeUS >= clock.OpenSinceUs+uint64(wire.ClockStepConfirmedAfter.Microseconds()) &&
		st.WallClock().GetPendingUs() == 0 &&
		clock.OffsetUs-st.ClocksOffsetUS() <= wire.TimeJumpMax.Microseconds()
}

// openDoubt makes the open doubt cover a step of the voters' clocks that has happened after sinceUS.
func openDoubt(tx *state.Tx, clock *wire.ArchiveClock, sinceUS uint64, isOutage bool) {
	if clock.Open == nil {
		clock.Open = &wire.TimeDoubt{FromUnixUs: int64(sinceUS) + clock.OffsetUs, FormerOffsetUs: clock.OffsetUs}
		clock.OpenSinceUs = tx.EntryTimeUS()
	}
	// After a step back, the clocks show times again that they have shown before.
	offsetUS := tx.ClocksOffsetUS()
	repeatedUS := min(clock.OffsetUs-offsetUS, wire.TimeJumpMax.Microseconds())
	clock.Open.FromUnixUs = min(clock.Open.FromUnixUs, int64(sinceUS)+clock.OffsetUs-max(repeatedUS, 0))
	// If the step undoes one that was followed, then all times since that one were wrong.
	for _, earlier := range clock.Doubts {
		if !isOutage && state.AreClose(earlier.FormerOffsetUs, offsetUS) {
			clock.Open.FromUnixUs = min(clock.Open.FromUnixUs, earlier.FromUnixUs)
		}
	}
}

// followClocks sets the backup's clock to the voters' clocks, and ends the open doubt.
func followClocks(tx *state.Tx, clock *wire.ArchiveClock) {
	nowUS := int64(tx.EntryTimeUS())
	clock.FloorUnixUs = max(clock.FloorUnixUs, nowUS+clock.OffsetUs)
	clock.OffsetUs = tx.ClocksOffsetUS()
	clock.Open.ToUnixUs = max(clock.FloorUnixUs, nowUS+clock.OffsetUs)
	clock.Doubts = append(clock.Doubts[max(0, len(clock.Doubts)+1-wire.ManifestDoubtsMax):], clock.Open)
	clock.Open = nil
}
