package cluster

import (
	"slices"

	"github.com/baton-cluster/baton/internal/wire"
)

// planSyncTime returns the SyncTime commands that bring log time, the cluster's date and the records of the voters' clocks
// up to date, or nil if no update is needed. The commands must be committed in one entry. recorded is nil if no offset was
// ever committed.
func planSyncTime(recorded *wire.WallClock, report clockReport) []*wire.SyncTime {
	clocks := newVoterClocks(recorded, report.clockReadings)
	p := syncPlan{offsetUS: recorded.GetOffsetUs(), several: report.several}
	if recorded == nil {
		p.add(report.dateUS(report.low)).Clocks = clocks.follow(report, nil, 0)
		return p.cmds
	}
	undoneUS := clocks.undoStepsBack(report)
	gapUS := clocks.gapUS(report.quorum())
	// The date also moves if voters with other clocks join. That is no gap, but it ends what has a deadline.
	aheadUS := max(gapUS, report.low-undoneUS-p.offsetUS, 0)
	if wait := findWait(recorded, report, aheadUS); wait != wire.JumpWait_JUMP_WAIT_UNSPECIFIED {
		if startUS := report.low - aheadUS; startUS-p.offsetUS > sameStepWithin.Microseconds() {
			p.adjust(startUS) // so that the operator is shown the clocks' date
		}
		isRecorded := wait == recorded.GetWait() && isWithin(aheadUS, int64(recorded.GetPendingUs()), wire.TimeJumpMin)
		if !isRecorded || len(p.cmds) > 0 {
			p.add(p.offsetUS + aheadUS).Wait = wait
		}
		return p.cmds
	}
	if gapUS >= wire.TimeJumpMin.Microseconds() {
		jump := p.add(p.offsetUS + gapUS)
		if report.isTrusted {
			jump.Decision = wire.JumpDecision_JUMP_DECISION_CONFIRM
		}
		clocks.addJump(gapUS)
	}
	clocks.noteJoinsBehind(p.offsetUS)
	dateUS := report.dateUS(p.offsetUS)
	records := clocks.follow(report, recorded, dateUS)
	isCurrent := !hasDrifted(p.offsetUS, dateUS) && slices.EqualFunc(recorded.GetClocks(), records, isSameClock)
	isSettled := recorded.GetPendingUs() == 0 && recorded.GetConfirmedUs() == 0 && recorded.GetSeveral() == report.several
	if len(p.cmds) > 0 || !isCurrent || !isSettled {
		p.adjust(dateUS).Clocks = records
	}
	return p.cmds
}

// hasDrifted reports whether a recorded offset is so far from the offset that is due that it must be recorded again.
func hasDrifted(recordedUS, dueUS int64) bool {
	excess := recordedUS - dueUS
	return excess < -wallSlack.Microseconds()/2 || excess >= wallDriftMax.Microseconds()
}

func isSameClock(recorded, due *wire.VoterClock) bool {
	return recorded.Node == due.Node && recorded.BehindUs == due.BehindUs && !hasDrifted(recorded.OffsetUs, due.OffsetUs)
}

// findWait returns the reason why log time must not follow a gap without an operator, if there is one.
func findWait(recorded *wire.WallClock, clocks clockReport, gapUS int64) wire.JumpWait {
	// A step stays a step while it waits, or a restart would turn it into an outage, which has a higher limit.
	isStep := clocks.wasServed || recorded.GetWait() == wire.JumpWait_JUMP_WAIT_STEP
	switch {
	case clocks.isTrusted:
	case isStep && gapUS > recorded.JumpLimitUS(false):
		return wire.JumpWait_JUMP_WAIT_STEP
	case clocks.areFarApart:
		return wire.JumpWait_JUMP_WAIT_DISAGREEMENT
	case gapUS > recorded.JumpLimitUS(clocks.several && !clocks.disagree):
		return wire.JumpWait_JUMP_WAIT_OUTAGE
	}
	return wire.JumpWait_JUMP_WAIT_UNSPECIFIED
}

// syncPlan collects SyncTime commands, each of which replaces the offset of the one before.
type syncPlan struct {
	cmds     []*wire.SyncTime
	offsetUS int64
	several  bool
}

// add appends and returns a command that reports an offset, and so may make log time jump.
func (p *syncPlan) add(offsetUS int64) *wire.SyncTime {
	c := &wire.SyncTime{ReplacesUs: p.offsetUS, OffsetUs: offsetUS, Several: p.several}
	p.cmds = append(p.cmds, c)
	p.offsetUS = offsetUS
	return c
}

// adjust appends and returns a command that changes the offset without a jump.
func (p *syncPlan) adjust(offsetUS int64) *wire.SyncTime {
	c := p.add(offsetUS)
	c.Decision = wire.JumpDecision_JUMP_DECISION_ADJUST
	return c
}
