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
	"github.com/baton-cluster/baton/internal/net/peer"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store"
)

const (
	// clocksAgreeWithin is the largest difference between wall clocks that agree.
	clocksAgreeWithin = 2 * time.Second
	// wallSlack is how far above the voters' clocks an offset is recorded. It covers what an ordinary election costs log
	// time, so that a new leader need not record that before it accepts commands. A jump is shorter than its outage by it.
	wallSlack = 50 * time.Millisecond
	// wallDriftMax is how much further the recorded offset may lie above the voters' clocks before it is lowered.
	wallDriftMax = 250 * time.Millisecond
	// wallCheckEvery is the interval between the leader's checks of the voters' clocks. A check that is
	// due for another reason waits for at most wallCheckPoll.
	wallCheckEvery = 5 * time.Second
	wallCheckPoll  = time.Second
	// wallReadTimeout bounds a check, and wallReadTimeoutElected the check that delays a new leader.
	wallReadTimeout        = 2 * time.Second
	wallReadTimeoutElected = 250 * time.Millisecond
)

// methodWallClock reads a voter's wall clock.
var methodWallClock = peer.Method[*wire.WallClockReq, *wire.WallClockResp]{Name: "wall-clock", ServedBy: peer.NodeOfOwnCell}

// Errors of a check of the voters' clocks.
var (
	errClocksSilent   = errors.New("no majority of the voters has reported its clock")
	errClocksDisagree = errors.New("no majority of the voters' clocks agrees")
)

// timeKeeper runs on the leader, and commits the time on which a majority of the voters' wall clocks
// agree. The store derives the jumps of log time from it (S12).
//
// A jump must not make up for time that was lost before a deadline was set, or that deadline would end early. So the
// recorded offset is kept above the fastest clock of a majority, and a jump reaches only the slowest clock of a
// majority. One clock is in both majorities, so the jump is at most what that clock has measured as the outage.
type timeKeeper struct {
	self  string
	group *group.Group
	view  func(func(*store.Reader))
	clock env.Clock
	log   *slog.Logger
	// votersChanged has capacity 1.
	votersChanged chan struct{}
	// sinceUS is the log time at the term's start or at its last successful check. An outage that no
	// check has found began after it. The goroutines of two terms never overlap, so it needs no lock.
	sinceUS uint64
}

// commitFunc commits commands as one entry.
type commitFunc = func([]*wire.Command) ([]*wire.Result, error)

// wallOffset is the range of a wall clock minus the time of entries, in microseconds. It is a range
// because a remote clock is read at some time between request and response.
type wallOffset struct{ low, high int64 }

func (k *timeKeeper) serveWallClock(context.Context, *wire.WallClockReq) (*wire.WallClockResp, error) {
	return &wire.WallClockResp{UnixUs: k.clock.Wall().UnixMicro()}, nil
}

// checkAtElection runs before a new leader accepts commands, so that the time which was lost without a leader is recorded
// before them. It delays the leader only if the record does not cover its own clock. After an error the leader must not
// accept commands.
func (k *timeKeeper) checkAtElection(r *group.Term, commit commitFunc) error {
	var recorded *wire.WallClock
	k.view(func(s *store.Reader) { recorded, k.sinceUS = s.WallClock(), s.TimeUS() })
	own := k.clock.Wall().UnixMicro() - int64(r.LogTimeUS(k.clock))
	slack := recorded.GetOffsetUs() - own
	if slack >= 0 && slack < wire.TimeJumpMin.Microseconds() { // a clock that is far behind could hide an outage
		return nil
	}
	err := k.check(k.group.Context(), r, wallReadTimeoutElected, commit)
	if recorded == nil { // there can be no jump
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

// run checks the clocks until the term ends.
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

// notifyVotersChanged makes the next check run at once. After a restore the second voter allows the jump.
func (k *timeKeeper) notifyVotersChanged() {
	select {
	case k.votersChanged <- struct{}{}:
	default:
	}
}

// check reads the voters' clocks, and commits their time if the record differs from it. It returns
// nil if a majority agreed and the record is up to date.
func (k *timeKeeper) check(ctx context.Context, r *group.Term, timeout time.Duration, commit commitFunc) error {
	var recorded *wire.WallClock
	var voters []string
	var nowUS uint64
	k.view(func(s *store.Reader) {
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

// logOutcome logs a jump or a pending jump that was committed since the record before.
func (k *timeKeeper) logOutcome(before *wire.WallClock) {
	var now *wire.WallClock
	k.view(func(s *store.Reader) { now = s.WallClock() })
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

// planSyncTime returns the commands that bring the record up to date, for one entry.
func planSyncTime(recorded *wire.WallClock, agreed wallOffset, several bool) []*wire.SyncTime {
	target := agreed.high + wallSlack.Microseconds()
	if recorded == nil {
		return []*wire.SyncTime{{OffsetUs: target, Several: several}}
	}
	// The report has the agreed point that is nearest to the recorded offset, so that no single clock causes a jump.
	report := &wire.SyncTime{
		ReplacesUs: recorded.GetOffsetUs(),
		OffsetUs:   min(max(recorded.GetOffsetUs(), agreed.low), agreed.high),
		Several:    several,
	}
	// The adjustment never jumps.
	adjustment := func(replacesUS int64) *wire.SyncTime {
		return &wire.SyncTime{ReplacesUs: replacesUS, OffsetUs: target, Several: several, Decision: wire.JumpDecision_JUMP_DECISION_DISMISS}
	}
	gap := report.OffsetUs - report.ReplacesUs
	pending := int64(recorded.GetPendingUs())
	hasNewGap := max(gap-pending, pending-gap) >= wire.TimeJumpMin.Microseconds()
	doubtful := recorded.GetSeveral() && !several
	excess := recorded.GetOffsetUs() - target
	switch {
	case doubtful || gap > wire.TimeJumpMax.Microseconds(): // an operator decides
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

// readClocks returns the range of the first majority of voters whose clocks agree.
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

// readClock returns the offset of a voter's clock, or nil if the voter does not respond.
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

// findAgreement returns the range that covers quorum offsets, if one is at most clocksAgreeWithin wide.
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
