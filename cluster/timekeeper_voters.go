package cluster

import (
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/baton-cluster/baton/internal/wire"
)

// A clock's offset is its wall-clock time minus the time stamped on log entries. The log has a record of each voter's offset.
// An offset grows during an outage, and its growth beyond the record is the clock's gap. Log time jumps by the gap that a
// majority of the voters show. Each clock is compared only with its own record, so clocks that disagree still measure an
// outage, and a new voter causes no jump.
//
// A step back of a clock is either a fault or the correction of one, and nothing tells which. A later move ahead by the same
// length undoes the step, and shows no time. For a day, a step ahead of any length first makes up for the step back. That does
// not hold if the clock was known to be wrong before: a clock that was set right would then hide a real outage.

const (
	// sameStepWithin is the largest change of an offset that counts as drift, or as an error of the reading.
	sameStepWithin = 2 * clocksAgreeWithin
	// correctedWithin is how far a correction may miss the length of a step back. Some clocks are set by hand.
	correctedWithin = time.Minute
	// stepBackRecentFor is how long a step back counts as recent, in the time of entries.
	stepBackRecentFor = 24 * time.Hour
)

// voterClock is a copy of the record of a voter's clock, with the latest reading of that clock.
type voterClock struct {
	*wire.VoterClock
	reading wallOffset
	isRead  bool // the voter has responded
	isNew   bool // the log has no record of it yet
}

// voterClocks lists the voters' clocks. It omits a voter that has no record and has not responded.
type voterClocks []voterClock

// newVoterClocks pairs the latest reading of each voter's clock with the offset that the log has recorded for it. A voter
// that has no record yet starts with its current offset, so it measures only the outages that begin from now on.
func newVoterClocks(recorded *wire.WallClock, readings clockReadings) (clocks voterClocks) {
	for _, id := range readings.voters {
		var c voterClock
		c.reading, c.isRead = readings.offsets[id]
		switch record := recorded.ClockOf(id); {
		case record != nil:
			c.VoterClock = proto.CloneOf(record)
		case c.isRead:
			c.VoterClock = &wire.VoterClock{Node: id, OffsetUs: c.reading.high + wallSlack.Microseconds()}
			c.isNew = true
		default:
			continue
		}
		clocks = append(clocks, c)
	}
	return clocks
}

// aheadUS returns how far the clock has moved ahead of its record, including the margin wallSlack. It is negative after a
// step back.
func (c voterClock) aheadUS() int64 { return c.reading.high + wallSlack.Microseconds() - c.OffsetUs }

// correctionUS returns the part of the clock's move ahead that only undoes its step back.
func (c voterClock) correctionUS(report clockReport) int64 {
	aheadUS := c.aheadUS()
	if !c.isRead || aheadUS < wire.TimeJumpMin.Microseconds() {
		return 0
	}
	isRecent := report.entryTimeUS < c.RecentUntilUs
	mayDiffer := isRecent && (report.wasServed || aheadUS > c.BehindUs) // a shorter outage is no correction
	if mayDiffer || isWithin(aheadUS, c.BehindUs, correctedWithin) {
		return min(aheadUS, c.BehindUs)
	}
	return 0
}

// majorityUS computes valueUS for each voter that has responded, and returns the quorum-th highest result.
func (v voterClocks) majorityUS(quorum int, valueUS func(voterClock) int64) int64 {
	var values []int64
	for _, c := range v {
		if c.isRead {
			values = append(values, valueUS(c))
		}
	}
	slices.Sort(values)
	return values[len(values)-quorum]
}

// undoStepsBack raises the record of each clock that has corrected a step back, so that the correction is no gap. It returns
// how far these corrections have moved the median of the clocks ahead.
func (v voterClocks) undoStepsBack(report clockReport) int64 {
	withUS := v.majorityUS(report.quorum(), func(c voterClock) int64 { return c.reading.low })
	withoutUS := v.majorityUS(report.quorum(), func(c voterClock) int64 { return c.reading.low - c.correctionUS(report) })
	for _, c := range v {
		correctionUS := c.correctionUS(report)
		c.OffsetUs += correctionUS
		c.BehindUs -= correctionUS
		if c.BehindUs <= sameStepWithin.Microseconds() {
			c.BehindUs, c.RecentUntilUs = 0, 0
		}
	}
	return withUS - withoutUS
}

// gapUS returns the time that a majority of the clocks have measured beyond their records.
func (v voterClocks) gapUS(quorum int) int64 {
	return v.majorityUS(quorum, func(c voterClock) int64 { return c.reading.low - c.OffsetUs })
}

// addJump adds a jump of log time to the records from before it.
func (v voterClocks) addJump(jumpUS int64) {
	for _, c := range v {
		if !c.isNew {
			c.OffsetUs += jumpUS
		}
	}
}

// noteJoinsBehind records how far the clock of each new voter is behind the cluster's date. If that clock is set right
// later, its move ahead then does not count as an outage.
func (v voterClocks) noteJoinsBehind(dateUS int64) {
	for _, c := range v {
		if behindUS := dateUS - c.OffsetUs; c.isNew && behindUS > sameStepWithin.Microseconds() {
			c.BehindUs = behindUS
		}
	}
}

// follow updates the records to the readings, and returns the records to commit. If log time has just jumped, the caller must
// have called addJump. dateUS is the offset of the cluster's date after this update.
func (v voterClocks) follow(report clockReport, recorded *wire.WallClock, dateUS int64) (records []*wire.VoterClock) {
	var drifts []int64
	var kept voterClocks
	haveChanged := len(v) < len(recorded.GetClocks()) || slices.ContainsFunc(v, func(c voterClock) bool { return c.isNew })
	for _, c := range v {
		records = append(records, c.VoterClock)
		aheadUS := c.aheadUS()
		switch {
		case c.isRead && isWithin(aheadUS, 0, sameStepWithin):
			drifts = append(drifts, aheadUS)
		case c.isRead && aheadUS < 0:
			c.noteStepBack(-aheadUS, wasKnownWrong(recorded, c.Node, -aheadUS, report.quorum()), report.entryTimeUS)
		case c.isRead && haveChanged:
			// The voters have changed, so the record moves up to the reading. Otherwise the clocks that are ahead could later
			// form a majority, and make log time jump without an outage.
		case c.isRead:
			// A clock that has moved ahead alone keeps the gap by which it is ahead of the date. The others may follow one by one.
			aheadUS = min(aheadUS, max(dateUS-c.OffsetUs, 0))
			kept = append(kept, c)
		default:
			kept = append(kept, c)
			continue
		}
		c.OffsetUs += aheadUS
	}
	if len(drifts) > 0 { // what log time has lost or gained must not add up to a gap
		for _, c := range kept {
			c.OffsetUs += slices.Max(drifts)
		}
	}
	return records
}

// wasKnownWrong reports whether a step back of a voter's clock is probably a correction: no majority agreed with that clock,
// or the step takes back a jump of log time.
func wasKnownWrong(recorded *wire.WallClock, voter string, lengthUS int64, quorum int) bool {
	own, agreeing := recorded.ClockOf(voter), 0
	for _, other := range recorded.GetClocks() {
		if isWithin(other.GetOffsetUs(), own.GetOffsetUs(), sameStepWithin) {
			agreeing++
		}
	}
	return agreeing < quorum || slices.ContainsFunc(recorded.GetJumps(), func(j *wire.TimeJump) bool {
		return isWithin(int64(j.GetToUs()-j.GetFromUs()), lengthUS, correctedWithin)
	})
}

func (c voterClock) noteStepBack(lengthUS int64, wasWrong bool, entryTimeUS uint64) {
	switch {
	case entryTimeUS < c.RecentUntilUs:
		c.BehindUs += lengthUS
	case wasWrong:
		c.BehindUs = lengthUS
	default:
		c.BehindUs, c.RecentUntilUs = lengthUS, entryTimeUS+uint64(stepBackRecentFor.Microseconds())
	}
}

func isWithin(aUS, bUS int64, tolerance time.Duration) bool {
	return max(aUS-bUS, bUS-aUS) <= tolerance.Microseconds()
}
