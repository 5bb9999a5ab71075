package cluster

import (
	"context"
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
	// wallDriftMax is the difference from the recorded offset at which a new offset is committed. It is
	// well below wire.TimeJumpMin, so that drift and elections do not add up to a jump.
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

// timeKeeper runs on the leader, and commits the time on which a majority of the voters' wall clocks
// agree. The store derives the jumps of log time from it (S12).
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

// checkAtElection runs before a new leader accepts commands, so that the jump after an outage
// precedes them. It delays the leader only if its own clock shows an outage.
func (k *timeKeeper) checkAtElection(r *group.Term, commit commitFunc) {
	var recorded *wire.WallClock
	k.view(func(s *store.Reader) { recorded, k.sinceUS = s.WallClock(), s.TimeUS() })
	own := k.clock.Wall().UnixMicro() - int64(r.LogTimeUS(k.clock))
	if recorded == nil || own-recorded.GetOffsetUs() >= wire.TimeJumpMin.Microseconds() {
		k.check(k.group.Context(), r, wallReadTimeoutElected, commit)
	}
}

// run checks the clocks until the term ends.
func (k *timeKeeper) run(ctx context.Context) {
	r := k.group.LeaderTerm()
	commit := func(cmds []*wire.Command) ([]*wire.Result, error) { return k.group.ProposeWait(ctx, cmds...) }
	for pause := wallCheckPoll; r != nil && ctx.Err() == nil; pause = min(2*pause, wallCheckEvery) {
		if k.check(ctx, r, wallReadTimeout, commit) {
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

// check reads the voters' clocks, and commits their time if the record differs from it. It reports
// whether a majority agreed and the record is up to date.
func (k *timeKeeper) check(ctx context.Context, r *group.Term, timeout time.Duration, commit commitFunc) bool {
	var recorded *wire.WallClock
	var voters []string
	var nowUS uint64
	k.view(func(s *store.Reader) {
		_, voters = s.Voters()
		recorded, nowUS = s.WallClock(), s.TimeUS()
	})
	agreed, ok := k.readClocks(ctx, r, voters, timeout)
	if !ok {
		return false
	}
	if c := planSyncTime(recorded, agreed, len(voters) > 1); c != nil {
		c.SinceUs = k.sinceUS
		res, err := commit([]*wire.Command{{Kind: &wire.Command_SyncTime{SyncTime: c}}})
		if err != nil || res[0].GetCode() != wire.Code_OK {
			return false
		}
		nowUS = max(nowUS, res[0].GetTimeUs())
		k.logOutcome(recorded)
	}
	k.sinceUS = nowUS
	return true
}

// logOutcome logs a jump or a pending jump that was committed since the record before.
func (k *timeKeeper) logOutcome(before *wire.WallClock) {
	var now *wire.WallClock
	k.view(func(s *store.Reader) { now = s.WallClock() })
	if jump := now.GetJumpedUs() - before.GetJumpedUs(); jump > 0 {
		k.log.Info("log time has jumped ahead to make up for an outage", "jump", time.Duration(jump)*time.Microsecond)
	} else if now.GetPendingUs() > 0 {
		k.log.Warn("log time is behind the voters' clocks, so alarms are late: unless more voters join, check the clocks and run `baton time-jump confirm`",
			"behind", time.Duration(now.GetPendingUs())*time.Microsecond)
	}
}

// planSyncTime returns the command that brings the record up to date, or nil. Of the agreed range it
// uses the point that is nearest to the recorded offset, so that no single clock causes a change.
func planSyncTime(recorded *wire.WallClock, agreed wallOffset, several bool) *wire.SyncTime {
	if recorded == nil {
		return &wire.SyncTime{OffsetUs: agreed.high, Several: several}
	}
	c := &wire.SyncTime{ReplacesUs: recorded.GetOffsetUs(), OffsetUs: min(max(recorded.GetOffsetUs(), agreed.low), agreed.high), Several: several}
	gap, pending := c.OffsetUs-c.ReplacesUs, int64(recorded.GetPendingUs())
	doubtful := recorded.GetSeveral() && !several
	var changed bool
	switch {
	case pending > 0:
		allowed := !doubtful && gap <= wire.TimeJumpMax.Microseconds()
		changed = allowed || max(gap-pending, pending-gap) >= wire.TimeJumpMin.Microseconds()
	case doubtful:
		changed = gap >= wire.TimeJumpMin.Microseconds()
	default:
		changed = max(gap, -gap) >= wallDriftMax.Microseconds() || several != recorded.GetSeveral()
	}
	if !changed {
		return nil
	}
	return c
}

// readClocks returns the range of the first majority of voters whose clocks agree.
func (k *timeKeeper) readClocks(ctx context.Context, r *group.Term, voters []string, timeout time.Duration) (agreed wallOffset, ok bool) {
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
		if agreed, ok = findAgreement(offsets, len(voters)/2+1); ok {
			break
		}
	}
	return agreed, ok
}

// readClock returns the offset of a voter's clock, or nil if the voter does not respond.
func (k *timeKeeper) readClock(ctx context.Context, r *group.Term, voter string) *wallOffset {
	sent := int64(r.LogTimeUS(k.clock))
	resp := &wire.WallClockResp{UnixUs: k.clock.Wall().UnixMicro()}
	if voter != k.self {
		var err error
		if resp, err = group.CallServer(ctx, k.group, voter, methodWallClock, &wire.WallClockReq{}); err != nil {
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
