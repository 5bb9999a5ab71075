package cluster

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/baton-cluster/baton/cluster/group"
	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/rpcnet/peer"
	"github.com/baton-cluster/baton/store/state"
)

const (
	// clocksAgreeWithin is how far the voters' wall clocks may differ and still count as showing the same time.
	clocksAgreeWithin = 2 * time.Second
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
	// wallCheckPoll is the first pause before the leader retries a failed reading of the voters' clocks, after an
	// election or a change of the voters. The pause doubles up to wallCheckEvery.
	wallCheckPoll = time.Second
	// wallReadTimeout limits how long the leader waits for the voters to report their wall clocks.
	wallReadTimeout = 2 * time.Second
	// wallReadTimeoutElected limits a new leader's first attempt to read the voters' wall clocks. It is short because
	// the leader accepts no commands meanwhile.
	wallReadTimeoutElected = 250 * time.Millisecond
)

// methodWallClock reads a voter's wall clock.
var methodWallClock = peer.Method[*wire.WallClockReq, *wire.WallClockResp]{Name: "wall-clock", ServedBy: peer.NodeOfOwnCell}

// Errors of a check of the voters' clocks.
var (
	errClocksSilent   = errors.New("no majority of the voters has reported its clock")
	errClocksDisagree = errors.New("no majority of the voters' clocks agrees")
)

// timeKeeper makes log time catch up after an outage, so that TTLs and alarms count the time for which the cluster was
// down. It runs on the leader, reads the voters' wall clocks, and commits their offset: wall-clock time minus the time
// stamped on entries. The time on entries stands still during an outage, so the offset grows. If the offset has grown
// by a second or more, the store lets log time jump ahead by that amount (S12).
//
// A jump must not make up for time that was lost before a deadline was set, or that deadline would end early. So the
// recorded offset is kept above the fastest clock of a majority, and a jump reaches only the slowest clock of a
// majority. One clock is in both majorities, so the jump is at most what that clock has measured as the outage.
type timeKeeper struct {
	self  string
	group *group.Group
	view  func(func(*state.Reader))
	clock env.Clock
	log   *slog.Logger
	// votersChanged wakes timeKeeper.run for an early check of the clocks. It has capacity 1.
	votersChanged chan struct{}
	// sinceUS is the log time, in microseconds, of the last successful check of the voters' clocks, or of this node's
	// election if there was no check since. Any outage that the next check finds began after that time. The goroutines
	// of two terms never overlap, so the field needs no lock.
	sinceUS uint64
}

// commitFunc commits commands as one entry.
type commitFunc = func([]*wire.Command) ([]*wire.Result, error)

// wallOffset holds a lower and an upper bound on a wall clock's time minus the time stamped on entries, in
// microseconds. The exact value is unknown, because a remote clock is read at some time between request and response.
type wallOffset struct{ low, high int64 }

func (k *timeKeeper) serveWallClock(context.Context, *wire.WallClockReq) (*wire.WallClockResp, error) {
	return &wire.WallClockResp{UnixUs: k.clock.Wall().UnixMicro()}, nil
}

// checkAtElection runs on a new leader before it accepts commands. It accounts for the time that has passed without a
// leader, so that a later jump of log time cannot shorten the deadlines that new commands set. It reads the voters'
// clocks only if this node's own offset is above the recorded offset, or at least a second below it; an ordinary
// election is not delayed. After an error the leader must not accept commands yet.
func (k *timeKeeper) checkAtElection(r *group.Term, commit commitFunc) error {
	var recorded *wire.WallClock
	k.view(func(s *state.Reader) { recorded, k.sinceUS = s.WallClock(), s.TimeUS() })
	own := k.clock.Wall().UnixMicro() - int64(r.LogTimeUS(k.clock))
	slack := recorded.GetOffsetUs() - own
	if slack >= 0 && slack < wire.TimeJumpMin.Microseconds() { // a clock that is far behind could hide an outage
		return nil
	}
	commit = markAtElection(commit)
	err := k.check(k.group.Context(), r, wallReadTimeoutElected, commit)
	if recorded == nil { // without an earlier offset, log time cannot jump
		return nil
	}
	if errors.Is(err, errClocksSilent) {
		err = k.check(k.group.Context(), r, wallReadTimeout, commit)
	}
	if err == nil || errors.Is(err, errClocksDisagree) { // wrong clocks must not stop the cluster
		return nil
	}
	k.log.Warn("the new leader cannot compare log time with the voters' clocks yet", "err", err)
	return err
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

// run compares the voters' wall clocks with log time periodically, and after each change of the voters. It runs on the
// leader until ctx ends with the leadership.
func (k *timeKeeper) run(ctx context.Context) {
	r := k.group.LeaderTerm()
	commit := func(cmds []*wire.Command) ([]*wire.Result, error) { return k.group.ProposeWait(ctx, cmds...) }
	for pause := wallCheckPoll; r != nil && ctx.Err() == nil; pause = min(2*pause, wallCheckEvery) {
		if k.check(ctx, r, wallReadTimeout, commit) == nil {
			pause = wallCheckEvery
		}
		due := make(chan struct{})
		timer := k.clock.AfterFunc(pause, func() { close(due) })
		select {
		case <-due:
		case <-k.votersChanged:
			pause = wallCheckPoll / 2
		case <-ctx.Done():
		}
		timer.Stop()
	}
}

// notifyVotersChanged makes the leader check the voters' clocks at once, and does not block. That matters after a
// restore from a backup: the single node's clock is not trusted to make log time jump, so the jump waits for the second
// voter.
func (k *timeKeeper) notifyVotersChanged() {
	select {
	case k.votersChanged <- struct{}{}:
	default:
	}
}

// check reads the voters' wall clocks, and commits their offset from log time if the recorded offset needs an update.
// It fails with errClocksSilent if no majority responds within the timeout, with errClocksDisagree if no majority shows
// the same time, or with the error of the commit.
func (k *timeKeeper) check(ctx context.Context, r *group.Term, timeout time.Duration, commit commitFunc) error {
	var recorded *wire.WallClock
	var voters []string
	var nowUS uint64
	k.view(func(s *state.Reader) {
		_, voters = s.Voters()
		recorded, nowUS = s.WallClock(), s.TimeUS()
	})
	agreed, err := k.readClocks(ctx, r, voters, timeout)
	if err != nil {
		return err
	}
	var cmds []*wire.Command
	for _, c := range planSyncTime(recorded, agreed, len(voters) > 1) {
		c.SinceUs = k.sinceUS
		cmds = append(cmds, &wire.Command{Kind: &wire.Command_SyncTime{SyncTime: c}})
	}
	if len(cmds) > 0 {
		res, err := commit(cmds)
		if err != nil {
			return err
		}
		if code := res[0].GetCode(); code != wire.Code_OK {
			return wire.Errorf(code, "the voters' time was not recorded")
		}
		nowUS = max(nowUS, res[0].GetTimeUs())
		k.logOutcome(recorded)
	}
	k.sinceUS = nowUS
	return nil
}

// logOutcome tells the operator if log time has just jumped, or if a jump is waiting for confirmation. The argument is
// the replica's record of the wall clock from before the last commit.
func (k *timeKeeper) logOutcome(before *wire.WallClock) {
	var now *wire.WallClock
	k.view(func(s *state.Reader) { now = s.WallClock() })
	if jump := now.GetJumpedUs() - before.GetJumpedUs(); jump > 0 {
		k.log.Info("log time has jumped ahead to make up for an outage", "jump", time.Duration(jump)*time.Microsecond)
	} else if now.GetPendingUs() > 0 {
		k.log.Warn(
			"log time is behind the voters' clocks, so alarms are late: unless more voters join, check the clocks and run `baton time-jump confirm`",
			"behind",
			time.Duration(now.GetPendingUs())*time.Microsecond,
		)
	}
}

// planSyncTime returns the SyncTime commands that bring the recorded offset between wall clocks and log time up to
// date, or nil if no update is needed. The commands must be committed in one entry. recorded is nil if no offset was
// ever committed, agreed is the range of offsets that a majority of the voters has just reported, and several says
// whether there is more than one voter.
func planSyncTime(recorded *wire.WallClock, agreed wallOffset, several bool) []*wire.SyncTime {
	target := agreed.high + wallSlack.Microseconds()
	if recorded == nil {
		return []*wire.SyncTime{{OffsetUs: target, Several: several}}
	}
	// The report may make log time jump. Of the agreed range it takes the offset nearest to the recorded offset, so
	// that no single clock can cause a jump.
	report := &wire.SyncTime{
		ReplacesUs: recorded.GetOffsetUs(),
		OffsetUs:   min(max(recorded.GetOffsetUs(), agreed.low), agreed.high),
		Several:    several,
	}
	// An adjustment moves the recorded offset to the target, and never makes log time jump.
	adjustment := func(replacesUS int64) *wire.SyncTime {
		return &wire.SyncTime{ReplacesUs: replacesUS, OffsetUs: target, Several: several, Decision: wire.JumpDecision_JUMP_DECISION_DISMISS}
	}
	gap := report.OffsetUs - report.ReplacesUs
	pending := int64(recorded.GetPendingUs())
	hasNewGap := max(gap-pending, pending-gap) >= wire.TimeJumpMin.Microseconds()
	doubtful := recorded.GetSeveral() && !several
	excess := recorded.GetOffsetUs() - target
	switch {
	case doubtful || gap > wire.TimeJumpMax.Microseconds(): // only an operator may confirm this jump
		if hasNewGap && (pending > 0 || gap > 0) {
			return []*wire.SyncTime{report}
		}
	case pending > 0 || gap >= wire.TimeJumpMin.Microseconds():
		return []*wire.SyncTime{report, adjustment(report.OffsetUs)}
	case excess < -wallSlack.Microseconds()/2 || excess >= wallDriftMax.Microseconds() || several != recorded.GetSeveral():
		return []*wire.SyncTime{adjustment(recorded.GetOffsetUs())}
	}
	return nil
}

// readClocks reads the wall clocks of the voters in parallel. As soon as a majority agrees within clocksAgreeWithin, it
// returns the range of that majority's offsets from log time. Otherwise it fails with errClocksSilent or
// errClocksDisagree.
func (k *timeKeeper) readClocks(ctx context.Context, r *group.Term, voters []string, timeout time.Duration) (wallOffset, error) {
	ctx, cancel := context.WithCancel(ctx)
	var wg sync.WaitGroup
	defer wg.Wait()
	defer cancel()
	defer k.clock.AfterFunc(timeout, cancel).Stop()
	results := make(chan *wallOffset, len(voters))
	for _, id := range voters {
		wg.Go(func() { results <- k.readClock(ctx, r, id) })
	}
	var offsets []wallOffset
	for range voters {
		if o := <-results; o != nil {
			offsets = append(offsets, *o)
		}
		if agreed, ok := findAgreement(offsets, len(voters)/2+1); ok {
			return agreed, nil
		}
	}
	if len(offsets) <= len(voters)/2 {
		return wallOffset{}, errClocksSilent
	}
	return wallOffset{}, errClocksDisagree
}

// readClock returns the offset of a voter's wall clock from the time stamped on entries, or nil if the voter does not
// respond.
func (k *timeKeeper) readClock(ctx context.Context, r *group.Term, voter string) *wallOffset {
	sent := int64(r.LogTimeUS(k.clock))
	resp := &wire.WallClockResp{UnixUs: k.clock.Wall().UnixMicro()}
	if voter != k.self {
		var err error
		if resp, err = group.CallMovedServer(ctx, k.group, voter, methodWallClock, &wire.WallClockReq{}); err != nil {
			return nil
		}
	}
	return &wallOffset{low: resp.GetUnixUs() - int64(r.LogTimeUS(k.clock)), high: resp.GetUnixUs() - sent}
}

// findAgreement looks for clocks that show about the same time: at least quorum elements of offsets that fit into a
// range no wider than clocksAgreeWithin. It returns the range that covers those elements, or false if there are none.
func findAgreement(offsets []wallOffset, quorum int) (wallOffset, bool) {
	for _, first := range offsets {
		within := slices.DeleteFunc(slices.Clone(offsets), func(o wallOffset) bool {
			return o.low < first.low || o.high > first.low+clocksAgreeWithin.Microseconds()
		})
		if len(within) < quorum {
			continue
		}
		for _, o := range within {
			first.high = max(first.high, o.high)
		}
		return first, true
	}
	return wallOffset{}, false
}
