package cluster

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/baton-cluster/baton/cluster/group"
	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/rpcnet/peer"
	"github.com/baton-cluster/baton/store/state"
)

// clocksAgreeWithin is how far the voters' wall clocks may differ and still count as showing the same time.
const clocksAgreeWithin = 2 * time.Second

// methodWallClock reads a voter's wall clock.
var methodWallClock = peer.Method[*wire.WallClockReq, *wire.WallClockResp]{Name: "wall-clock", ServedBy: peer.NodeOfOwnCell}

var errClocksSilent = errors.New("no majority of the voters has reported its clock")

// wallOffset holds a lower and an upper bound on a wall clock's time minus the time stamped on entries, in
// microseconds. The exact value is unknown, because a remote clock is read at some time between request and response.
type wallOffset struct{ low, high int64 }

// clockReadings holds the responses of the voters to one request for their clocks.
type clockReadings struct {
	voters  []string
	offsets map[string]wallOffset // of the voters that have responded
	// wasServed is set if some voter knows that a leader has served lately.
	wasServed bool
}

// clockReport is the date of the voters, as the leader takes it from clockReadings.
type clockReport struct {
	clockReadings
	wallOffset       // the range in which the majority's date lies
	several     bool // more than one clock has agreed, now or for the recorded offset
	disagree    bool // no majority agrees within clocksAgreeWithin
	areFarApart bool // the cell was down, and no majority agrees even within wire.TimeJumpMax
	isTrusted   bool // no jump needs an operator
	entryTimeUS uint64
}

func (c clockReadings) quorum() int      { return len(c.voters)/2 + 1 }
func (c clockReadings) hasQuorum() bool  { return len(c.offsets) >= c.quorum() }
func (c clockReadings) isComplete() bool { return len(c.offsets) == len(c.voters) }

// slowestFirst returns the voters' offsets, beginning with that of the clock which shows the earliest time.
func (c clockReadings) slowestFirst() []wallOffset {
	return slices.SortedFunc(maps.Values(c.offsets), func(a, b wallOffset) int { return cmp.Compare(a.low, b.low) })
}

// needsLateVoter reports whether the clocks disagree after an outage, and some voter has not responded.
func (c clockReadings) needsLateVoter() bool {
	_, agree := c.findAgreement(clocksAgreeWithin)
	return c.hasQuorum() && !agree && !c.wasServed && !c.isComplete()
}

// report returns the date on which a majority agrees. If there is none, it returns the range in which the median lies,
// whatever the silent voters' clocks show. It returns false if the cluster has no date yet, the clocks differ by over a day,
// and some voter has not responded. The readings must have a quorum.
func (c clockReadings) report(recorded *wire.WallClock) (clockReport, bool) {
	if agreed, ok := c.findAgreement(clocksAgreeWithin); ok {
		return clockReport{clockReadings: c, wallOffset: agreed, several: len(c.voters) > 1}, true
	}
	_, shareDate := c.findAgreement(wire.TimeJumpMax)
	if recorded == nil && !shareDate && !c.isComplete() {
		return clockReport{}, false
	}
	report := clockReport{clockReadings: c, several: recorded.GetSeveral(), disagree: true, areFarApart: !shareDate && !c.wasServed}
	offsets := c.slowestFirst()
	report.wallOffset = wallOffset{offsets[len(offsets)-c.quorum()].low, offsets[c.quorum()-1].high}
	if report.areFarApart { // the operator is offered the median or, of two dates, the later: more clocks stop than run ahead
		report.wallOffset = offsets[len(offsets)/2]
	}
	return report, true
}

// dateUS returns the offset to record in place of formerUS. Clocks that disagree change it as little as they can.
func (r clockReport) dateUS(formerUS int64) int64 {
	if r.disagree {
		return min(max(formerUS, r.low+wallSlack.Microseconds()), r.high+wallSlack.Microseconds())
	}
	return r.high + wallSlack.Microseconds()
}

// CheckOwnClock fails unless this node's wall clock shows, within the tolerance, the time of a majority of the voters, and
// log time has accounted for that date.
func (c *Cluster) CheckOwnClock(ctx context.Context, tolerance time.Duration) error {
	k := c.timeKeeper
	ownUS := k.clock.Wall().UnixMicro() - int64(c.group.LogTimeUS())
	if recorded := k.recorded(); recorded != nil && ownUS-recorded.GetOffsetUs() > wire.TimeJumpMax.Microseconds() {
		return errors.New("this node's clock is more than a day ahead of the cluster's date")
	}
	voters, agreeing := k.voters(), 0
	for _, id := range voters {
		timed, cancel := context.WithTimeout(ctx, wallReadTimeout)
		resp, err := k.requestClock(timed, id, &wire.WallClockReq{})
		cancel()
		if err == nil && k.clock.Wall().Sub(time.UnixMicro(resp.GetUnixUs())).Abs() <= tolerance {
			agreeing++
		}
		if agreeing > len(voters)/2 {
			return nil
		}
	}
	return errors.New("no majority of the voters confirms this node's clock")
}

func (k *timeKeeper) serveWallClock(_ context.Context, req *wire.WallClockReq) (*wire.WallClockResp, error) {
	if req.GetServes() {
		k.mu.Lock()
		k.servedUntil = env.BootTime(k.clock) + servedWithin
		k.mu.Unlock()
	} else {
		k.warnOfPendingJump()
	}
	return &wire.WallClockResp{UnixUs: k.clock.Wall().UnixMicro(), WasServed: k.wasServed()}, nil
}

// wasServed reports whether this process knows of a leader that has served within servedWithin.
func (k *timeKeeper) wasServed() bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	return env.BootTime(k.clock) < k.servedUntil
}

// readClocks reads the wall clocks of the voters in parallel, until all have responded or the timeout has passed. serves says
// that this leader accepts proposals. A leader that does not serve yet must not be delayed by a silent voter, so it stops
// waiting once a majority agrees and shows no gap.
func (k *timeKeeper) readClocks(r *group.Term, timeout time.Duration, serves bool) clockReadings {
	var voters []string
	var recorded *wire.WallClock
	k.view(func(s *state.Reader) {
		_, voters = s.Voters()
		recorded = s.WallClock()
	})
	ctx, cancel := context.WithCancel(r.Context())
	var wg sync.WaitGroup
	defer wg.Wait()
	defer cancel()
	defer k.clock.AfterFunc(timeout, cancel).Stop()
	type response struct {
		voter     string
		offset    wallOffset
		wasServed bool
		err       error
	}
	responses := make(chan response, len(voters))
	for _, id := range voters {
		wg.Go(func() {
			sent := int64(r.LogTimeUS(k.clock))
			resp, err := k.requestClock(ctx, id, &wire.WallClockReq{Serves: serves})
			offset := wallOffset{low: resp.GetUnixUs() - int64(r.LogTimeUS(k.clock)), high: resp.GetUnixUs() - sent}
			responses <- response{id, offset, resp.GetWasServed(), err}
		})
	}
	readings := clockReadings{voters: voters, offsets: map[string]wallOffset{}, wasServed: serves}
	for range voters {
		if resp := <-responses; resp.err == nil {
			readings.offsets[resp.voter] = resp.offset
			readings.wasServed = readings.wasServed || resp.wasServed
		}
		agreed, agree := readings.findAgreement(clocksAgreeWithin)
		showsNoGap := recorded == nil || isWithin(agreed.low, recorded.GetOffsetUs(), sameStepWithin)
		if !serves && agree && showsNoGap {
			break
		}
	}
	return readings
}

func (k *timeKeeper) requestClock(ctx context.Context, voter string, req *wire.WallClockReq) (*wire.WallClockResp, error) {
	if voter == k.self {
		return k.serveWallClock(ctx, req)
	}
	return group.CallMovedServer(ctx, k.group, voter, methodWallClock, req)
}

// findAgreement looks for a majority of clocks whose offsets fit into a range of the given width. It returns the range that
// covers those offsets, or false if there is none.
func (c clockReadings) findAgreement(width time.Duration) (wallOffset, bool) {
	offsets := c.slowestFirst()
	for i, first := range offsets {
		within := slices.DeleteFunc(slices.Clone(offsets[i:]), func(o wallOffset) bool { return o.high > first.low+width.Microseconds() })
		if len(within) < c.quorum() {
			continue
		}
		for _, o := range within {
			first.high = max(first.high, o.high)
		}
		return first, true
	}
	return wallOffset{}, false
}
