package cluster

import (
	"cmp"
	"context"
	"errors"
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
	voters  int
	offsets []wallOffset
	// wasServed is set if some voter knows that a leader has served lately.
	wasServed bool
}

// clockReport is the time of the voters, as the leader takes it from clockReadings.
type clockReport struct {
	wallOffset
	several   bool // more than one clock agrees
	wasServed bool // as in clockReadings
	isTrusted bool // no jump needs an operator
}

func (c clockReadings) quorum() int     { return c.voters/2 + 1 }
func (c clockReadings) hasQuorum() bool { return len(c.offsets) >= c.quorum() }

// needsLateVoter reports whether the clocks disagree after an outage, and some voter has not responded.
func (c clockReadings) needsLateVoter() bool {
	_, agree := findAgreement(c.offsets, c.quorum())
	return c.hasQuorum() && !agree && !c.wasServed && len(c.offsets) < c.voters
}

// report returns the time on which a majority agrees. If there is none after an outage, it returns the shortest outage that a
// majority reports, and otherwise false. The readings must have a quorum.
func (c clockReadings) report(recorded *wire.WallClock) (clockReport, bool) {
	if agreed, ok := findAgreement(c.offsets, c.quorum()); ok {
		return clockReport{wallOffset: agreed, several: c.voters > 1, wasServed: c.wasServed}, true
	}
	if c.wasServed || recorded == nil {
		return clockReport{}, false
	}
	fastestFirst := slices.SortedFunc(slices.Values(c.offsets), func(a, b wallOffset) int { return cmp.Compare(b.low, a.low) })
	offset := max(fastestFirst[c.quorum()-1].low, recorded.GetOffsetUs()-wallSlack.Microseconds())
	return clockReport{wallOffset: wallOffset{offset, offset}}, true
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

// readClocks reads the wall clocks of the voters in parallel, until a majority agrees within clocksAgreeWithin or the timeout
// has passed. serves says that this leader accepts proposals.
func (k *timeKeeper) readClocks(r *group.Term, timeout time.Duration, serves bool) clockReadings {
	var voters []string
	k.view(func(s *state.Reader) { _, voters = s.Voters() })
	ctx, cancel := context.WithCancel(r.Context())
	var wg sync.WaitGroup
	defer wg.Wait()
	defer cancel()
	defer k.clock.AfterFunc(timeout, cancel).Stop()
	type response struct {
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
			responses <- response{offset, resp.GetWasServed(), err}
		})
	}
	readings := clockReadings{voters: len(voters), wasServed: serves}
	for range voters {
		if resp := <-responses; resp.err == nil {
			readings.offsets = append(readings.offsets, resp.offset)
			readings.wasServed = readings.wasServed || resp.wasServed
		}
		if _, agree := findAgreement(readings.offsets, readings.quorum()); agree {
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
