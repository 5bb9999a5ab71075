package cluster

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/baton-cluster/baton/cluster/group"
	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
)

const (
	// wallSlack is added to the measured offset between the voters' wall clocks and log time before the offset is
	// recorded. Log time falls behind a little in each election. The slack covers that loss, so that a new leader need
	// not record a new offset before it accepts commands. The price is that log time makes up for wallSlack less than
	// an outage has lasted.
	wallSlack = 50 * time.Millisecond
	// wallDriftMax is how far the recorded offset between wall clocks and log time may exceed the measured offset, in
	// addition to wallSlack, before the leader records a lower offset.
	wallDriftMax = 250 * time.Millisecond
	// wallCheckEvery is the interval at which the leader reads the voters' wall clocks.
	wallCheckEvery = 5 * time.Second
	// wallCheckPoll is the first pause before the leader retries a failed reading of the voters' clocks.
	// The pause doubles up to wallCheckEvery.
	wallCheckPoll = time.Second
	// ownClockPoll is the interval at which the leader looks whether its own wall clock has stepped ahead, as after a
	// suspend, or the voters have changed. It then reads the voters' clocks at once.
	ownClockPoll = 250 * time.Millisecond
	// wallReadTimeout limits how long the leader waits for the voters to report their wall clocks.
	wallReadTimeout = 2 * time.Second
	// wallReadTimeoutElected limits a new leader's first attempt to read the voters' wall clocks. It is short because
	// the leader accepts no commands meanwhile.
	wallReadTimeoutElected = 250 * time.Millisecond
	// lateVoterWait is how long a new leader waits after an outage for further voters, if the clocks of the first disagree.
	lateVoterWait = 10 * time.Second
	// servedWithin is how recently a leader must have served for an election not to count as the end of an outage.
	servedWithin = time.Minute
	// jumpWarningEvery is the interval of the log line about a jump that waits for the operator.
	jumpWarningEvery = time.Minute
)

// timeKeeper makes log time catch up after an outage, so that TTLs and alarms count the time for which the cluster was
// down. It runs on the leader, reads the voters' wall clocks, and commits their offset: wall-clock time minus the time
// stamped on entries. The time on entries stands still during an outage, so the offset grows. If the offset has grown
// by a second or more, the store lets log time jump ahead by that amount (S12).
//
// A jump must not make up for time that was lost before a deadline was set, or that deadline would end early. So the
// jump comes before the new leader accepts its first command. If it is too long to trust, the leader accepts nothing until an
// operator decides. And each reading records the offsets of a majority, while a jump is only as long as the gap that a
// majority shows. One clock is in both majorities, so the jump is at most what that clock has measured as the outage.
// DESIGN.md names the exception.
//
// A step ahead of the clocks while the cluster runs is an outage too, because the machines may have been suspended. If it
// is too long to trust, the leader stops serving, and waits as after its election.
type timeKeeper struct {
	self  string
	group *group.Group
	view  func(func(*state.Reader))
	clock env.Clock
	log   *slog.Logger
	// trustsClocks is Config.TrustClocks.
	trustsClocks bool
	// decisions takes an operator's decision to the leader that waits for it.
	decisions chan jumpDecision
	// waiting is the term in which this node has last waited for a decision.
	waiting atomic.Pointer[group.Term]
	// sinceUS is the log time, in microseconds, of the last successful check of the voters' clocks, or of this node's
	// election if there was no check since. Any outage that the next check finds began after that time. The goroutines
	// of two terms never overlap, so the field needs no lock.
	sinceUS uint64

	mu sync.Mutex
	// servedUntil is servedWithin after a serving leader has last read this node's clock, and quietUntil is when the next
	// warning may be logged. Both are on the clock env.BootTime.
	servedUntil, quietUntil time.Duration
}

// commitFunc commits commands as one entry.
type commitFunc = func([]*wire.Command) ([]*wire.Result, error)

// jumpDecision is a call of Cluster.DecideTimeJump.
type jumpDecision struct {
	decision wire.JumpDecision
	done     chan<- error // has capacity 1
}

// DecideTimeJump confirms or dismisses the jump of log time for which this node, as the elected leader, waits. It fails with
// NO_SUCH_JUMP if no jump is pending. If ctx ends first, the outcome is unknown.
func (c *Cluster) DecideTimeJump(ctx context.Context, decision wire.JumpDecision) error {
	k, done := c.timeKeeper, make(chan error, 1)
	if k.recorded().GetPendingUs() == 0 {
		return wire.Errorf(
			wire.Code_NO_SUCH_JUMP,
			"no jump of log time is pending in this cell; if another cell waits, name it with --cell",
		)
	}
	select {
	case k.decisions <- jumpDecision{decision, done}:
		return <-done
	case <-ctx.Done():
		return ctx.Err()
	}
}

// WaitingLogTimeUS is LogTimeUS for a leader that waits for DecideTimeJump. Such a leader stamps no entries, so the
// estimate of LogTimeUS soon stands still.
func (c *Cluster) WaitingLogTimeUS() uint64 {
	if r := c.timeKeeper.waiting.Load(); r != nil && r.Context().Err() == nil {
		return r.LogTimeUS(c.cfg.Clock) + c.jumpedUS.Load()
	}
	return c.LogTimeUS()
}

func (k *timeKeeper) recorded() (clock *wire.WallClock) {
	k.view(func(s *state.Reader) { clock = s.WallClock() })
	return clock
}

func (k *timeKeeper) voters() (ids []string) {
	k.view(func(s *state.Reader) { _, ids = s.Voters() })
	return ids
}

// pendingError returns the error that tells the operator of a pending jump, or nil if this node's replica has none.
func (k *timeKeeper) pendingError() error {
	recorded := k.recorded()
	if recorded.GetPendingUs() == 0 {
		return nil
	}
	days := (time.Duration(recorded.GetPendingUs()) * time.Microsecond).Hours() / 24
	reason := fmt.Sprintf("the clocks say that the cluster was down for %.1f days", days)
	switch recorded.GetWait() {
	case wire.JumpWait_JUMP_WAIT_STEP:
		reason = fmt.Sprintf("the clocks have stepped ahead by %.1f days", days)
	case wire.JumpWait_JUMP_WAIT_DISAGREEMENT:
		reason = "the voters' clocks differ by more than a day"
	}
	const format = "%s, and the cluster serves nothing until you decide: " +
		"correct the clocks if they are wrong, or else run `baton time-jump confirm`"
	return wire.Errorf(wire.Code_UNAVAILABLE, format, reason)
}

// checkAtElection runs before a leader accepts commands. It accounts for the time that has passed without a
// leader, and blocks while a jump waits for the operator. An ordinary election is not delayed: if a leader has served lately, it
// reads the voters' clocks only if this node's own offset is above the recorded offset, or at least a second below it. After an
// error the leader must not accept commands yet.
func (k *timeKeeper) checkAtElection(r *group.Term, commit commitFunc) error {
	var recorded *wire.WallClock
	k.view(func(s *state.Reader) { recorded, k.sinceUS = s.WallClock(), s.TimeUS() })
	slack := recorded.GetOffsetUs() - k.ownOffsetUS(r)
	isClose := slack >= 0 && slack < wire.TimeJumpMin.Microseconds() // a clock that is far behind could hide an outage
	if isClose && k.wasServed() && recorded.GetPendingUs() == 0 {
		return nil
	}
	commit = markAtElection(commit)
	if recorded == nil { // without an earlier offset, log time cannot jump
		_ = k.check(k.readClocks(r, wallReadTimeoutElected, false), commit)
		return nil
	}
	for {
		if err := k.check(k.readClocksAtElection(r), commit); err != nil {
			k.log.Warn("the new leader cannot compare log time with the voters' clocks yet", "err", err)
			return err
		}
		if k.pendingError() == nil {
			return nil
		}
		k.warnOfPendingJump()
		k.waiting.Store(r)
		if err := k.awaitDecision(r, commit); err != nil || k.pendingError() == nil {
			return err
		}
	}
}

// ownOffsetUS returns this node's wall clock minus the time of entries.
func (k *timeKeeper) ownOffsetUS(r *group.Term) int64 {
	return k.clock.Wall().UnixMicro() - int64(r.LogTimeUS(k.clock))
}

// readClocksAtElection reads the voters' clocks. After an outage, a voter that is still starting may settle a disagreement.
func (k *timeKeeper) readClocksAtElection(r *group.Term) clockReadings {
	readings := k.readClocks(r, wallReadTimeoutElected, false)
	if !readings.hasQuorum() {
		readings = k.readClocks(r, wallReadTimeout, false)
	}
	for until := k.clock.Now() + lateVoterWait; readings.needsLateVoter() && k.clock.Now() < until; {
		if env.Sleep(r.Context(), k.clock, wallCheckPoll) != nil {
			break
		}
		readings = k.readClocks(r, wallReadTimeout, false)
	}
	return readings
}

// awaitDecision commits an operator's decision on the pending jump. Without one, it returns when the clocks are to be read
// again: they may have been corrected, or a further voter may agree.
func (k *timeKeeper) awaitDecision(r *group.Term, commit commitFunc) error {
	due := make(chan struct{})
	defer k.clock.AfterFunc(wallCheckEvery, func() { close(due) }).Stop()
	select {
	case d := <-k.decisions:
		err := k.decide(r, commit, d.decision)
		d.done <- err
		return err
	case <-due:
		return nil
	case <-r.Context().Done():
		return r.Context().Err()
	}
}

// decide commits a decision, unless the clocks have changed since the operator could see the jump.
func (k *timeKeeper) decide(r *group.Term, commit commitFunc, decision wire.JumpDecision) error {
	seenUS := int64(k.recorded().GetPendingUs())
	if err := k.check(k.readClocks(r, wallReadTimeout, false), commit); err != nil {
		return wire.Errorf(wire.Code_UNAVAILABLE, "the voters' clocks cannot be read: %v", err)
	}
	recorded := k.recorded()
	pendingUS := int64(recorded.GetPendingUs())
	if pendingUS == 0 || !isWithin(pendingUS, seenUS, sameStepWithin) {
		return wire.Errorf(wire.Code_NO_SUCH_JUMP, "the clocks have just changed, so nothing was decided: see `baton status`")
	}
	clocks := proto.CloneOf(recorded).GetClocks()
	for _, c := range clocks {
		c.OffsetUs += pendingUS
	}
	return k.commitPlan(commit, []*wire.SyncTime{{
		ReplacesUs: recorded.GetOffsetUs(),
		OffsetUs:   recorded.GetOffsetUs() + pendingUS,
		Several:    recorded.GetSeveral(),
		Decision:   decision,
		Clocks:     clocks,
	}})
}

func (k *timeKeeper) warnOfPendingJump() {
	err, now := k.pendingError(), env.BootTime(k.clock)
	k.mu.Lock()
	defer k.mu.Unlock()
	if err != nil && now >= k.quietUntil {
		k.quietUntil = now + jumpWarningEvery
		k.log.Error(wire.AsError(err).Message)
	}
}

// markAtElection returns a commitFunc for SyncTime commands that marks them as the first report of a new leader.
func markAtElection(commit commitFunc) commitFunc {
	return func(cmds []*wire.Command) ([]*wire.Result, error) {
		for _, c := range cmds {
			c.GetSyncTime().AtElection = true
		}
		return commit(cmds)
	}
}

// run compares the voters' wall clocks with log time periodically. It runs on the leader until ctx ends, or a jump must wait.
func (k *timeKeeper) run(ctx context.Context) {
	r := k.group.LeaderTerm()
	commit := func(cmds []*wire.Command) ([]*wire.Result, error) { return k.group.ProposeWait(ctx, cmds...) }
	for pause := wallCheckPoll; r != nil && ctx.Err() == nil; pause = min(2*pause, wallCheckEvery) {
		ownUS := k.ownOffsetUS(r)
		readings := k.readClocks(r, wallReadTimeout, true)
		if k.check(readings, commit) == nil {
			pause = wallCheckEvery
		}
		if k.pendingError() != nil {
			k.group.StopServing(r)
			return
		}
		for until := k.clock.Now() + pause; k.clock.Now() < until; {
			if env.Sleep(ctx, k.clock, ownClockPoll) != nil || k.ownOffsetUS(r)-ownUS >= wire.TimeJumpMin.Microseconds() {
				break
			}
			if !slices.Equal(k.voters(), readings.voters) { // a new voter measures no outage until it has a record
				break
			}
		}
	}
}

// check commits the offset of the voters' clocks from log time, if the recorded offset needs an update. It fails with
// errClocksSilent if the readings are not those of a majority, or with the error of the commit.
func (k *timeKeeper) check(readings clockReadings, commit commitFunc) error {
	if !readings.hasQuorum() {
		return errClocksSilent
	}
	recorded := k.recorded()
	report, ok := readings.report(recorded)
	if !ok {
		return nil // wrong clocks must not stop the cluster
	}
	report.isTrusted = k.trustsClocks
	k.view(func(s *state.Reader) { report.entryTimeUS = s.EntryTimeUS() })
	switch err := k.commitPlan(commit, planSyncTime(recorded, report)); {
	case wire.CodeOf(err) == wire.Code_UPGRADE_NOT_FINAL: // a new leader would repeat it for ever, and never serve
		k.log.Error("the voters' time is not recorded, so deadlines may end late", "err", err)
		return nil
	case err != nil:
		return err
	}
	k.view(func(s *state.Reader) { k.sinceUS = s.TimeUS() })
	return nil
}

// commitPlan commits a result of planSyncTime, and logs a jump.
func (k *timeKeeper) commitPlan(commit commitFunc, plan []*wire.SyncTime) error {
	if len(plan) == 0 {
		return nil
	}
	var cmds []*wire.Command
	for _, c := range plan {
		c.SinceUs = k.sinceUS
		cmds = append(cmds, &wire.Command{Kind: &wire.Command_SyncTime{SyncTime: c}})
	}
	before := k.recorded()
	res, err := commit(cmds)
	if err != nil {
		return err
	}
	if code := res[0].GetCode(); code != wire.Code_OK {
		return wire.Errorf(code, "the voters' time was not recorded")
	}
	if jump := time.Duration(k.recorded().GetJumpedUs()-before.GetJumpedUs()) * time.Microsecond; jump > 0 {
		k.log.Info("log time has jumped ahead to make up for an outage", "jump", jump)
	}
	return nil
}
