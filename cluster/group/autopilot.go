package group

import (
	"context"
	"time"

	"github.com/baton-cluster/baton/internal/wire"
)

// autopilot keeps the voters at their number while this node leads. A vote that is
// missing goes to a willing server as soon as that has caught up: without it, the next
// crash may end the cluster. The vote of a dead voter moves to such a server after
// ReplaceAfter, or at once if a new server has come, which was probably started in the
// dead one's place. Where there are more voters than wanted, as after a change that was
// interrupted, a dead one loses its vote without such a server. Those moves keep VoterPace:
// while the voters change, no worker can be fenced.
type autopilot struct {
	dead map[string]time.Duration // voters that gossip does not call alive, since when
	// next is when the vote of a dead voter may move again.
	next time.Duration
	last string // the fault that was logged last
	// yields is when leadership may be offered to a server with a faster disk again.
	yields time.Duration
}

const (
	// yieldFrom is the slowness of its disk from which a leader looks for a better one,
	// which has to be faster by yieldTimes.
	yieldFrom  = 1. / 4
	yieldTimes = 4
)

func (v *Voters) runAutopilot(ctx context.Context) {
	// A new leader knows of no deaths, and waits for the full time.
	a := &autopilot{dead: map[string]time.Duration{}, next: v.g.cfg.Clock.Now()}
	v.votersSeen.Store(0)
	pause := v.g.cfg.Timings.Pilot
	for v.pilotPause(ctx, pause) == nil {
		v.pilotRounds.Add(1)
		a.observeVoters(v)
		a.transferIfSlow(ctx, v)
		pending, err := a.step(ctx, v)
		if pause = v.g.cfg.Timings.Pilot; pending {
			pause = min(pause, v.g.cfg.Timings.Find)
		}
		a.report(v, err)
	}
}

// pilotPause returns after d, or as soon as a server has joined.
func (v *Voters) pilotPause(ctx context.Context, d time.Duration) error {
	over := make(chan struct{})
	defer v.g.cfg.Clock.AfterFunc(d, func() { close(over) }).Stop()
	select {
	case <-over:
	case <-v.pilotWake:
	case <-ctx.Done():
	}
	return ctx.Err()
}

// WakeAutopilot starts a round of the autopilot at once.
func (v *Voters) WakeAutopilot() {
	select {
	case v.pilotWake <- struct{}{}:
	default:
	}
}

// wantedVoters returns how many servers should vote. Without a TargetVoters, a cluster
// that has more voters than the default keeps their number.
func (v *Voters) wantedVoters() int {
	if v.g.cfg.TargetFixed {
		return v.g.cfg.TargetVoters
	}
	return max(v.g.cfg.TargetVoters, int(v.votersSeen.Load()))
}

// observeVoters counts the voters, and records since when each dead voter has been dead.
func (a *autopilot) observeVoters(v *Voters) {
	now, voters := v.g.cfg.Clock.Now(), 0
	gone := map[string]time.Duration{}
	for _, s := range v.g.Servers() {
		if !s.Voter {
			continue
		}
		voters++
		if s.ID == v.g.cfg.ID || v.g.Alive(s.ID) {
			continue
		}
		since, known := a.dead[s.ID]
		if !known {
			since = now
		}
		gone[s.ID] = since
	}
	a.dead = gone
	v.votersSeen.Store(max(v.votersSeen.Load(), int64(OddVoters(voters))))
}

// OddVoters returns the odd number of voters that tolerates as many crashes as n voters.
// While a vote moves from one server to another, both have one: such a fourth voter must
// not become the number that the autopilot restores.
func OddVoters(n int) int { return (n - 1) | 1 }

// step makes one change if one is due. pending: the next one is due soon.
func (a *autopilot) step(ctx context.Context, v *Voters) (pending bool, err error) {
	missing, surplus := v.Count() < v.wantedVoters(), v.Count() > v.wantedVoters()
	if !missing && (len(a.dead) == 0 || v.g.cfg.ReplaceAfter < 0) {
		return false, nil
	}
	spares := v.spares(ctx)
	switch {
	case spares.ready == "" && !surplus:
		return spares.late != "" && missing, nil
	case missing:
		return true, v.WithChangeLock(func() error {
			if v.Count() >= v.wantedVoters() { // another change gave the vote meanwhile
				return nil
			}
			return v.promote(ctx, spares.ready)
		})
	}
	lost := a.lost(v, spares.fresh)
	if lost == "" {
		return spares.fresh, nil
	}
	// Gossip alone is not believed: a voter that answers is alive.
	if s, err := v.g.Server(lost); err != nil {
		return false, err
	} else if _, err := v.g.requestStatus(ctx, s); err == nil {
		delete(a.dead, lost)
		return false, nil
	}
	// The dead one's vote goes first. The spare gets it in the next step, which is due as
	// long as voters are missing, whichever server leads then.
	v.g.cfg.Log.Warn("a voter is dead, and loses its vote", "dead", lost, "heir", spares.ready, "surplus", surplus)
	if err := v.WithChangeLock(func() error { return v.Demote(ctx, lost) }); err != nil {
		return false, err
	}
	a.next = v.g.cfg.Clock.Now() + v.g.cfg.Timings.VoterPace
	return true, nil
}

// lost returns the voter that has been dead for longest, if its vote may move: after
// ReplaceAfter, or at once if fresh.
func (a *autopilot) lost(v *Voters, fresh bool) (id string) {
	now, after := v.g.cfg.Clock.Now(), v.g.cfg.ReplaceAfter
	if fresh {
		after = 0
	} else if now < a.next {
		return ""
	}
	var longest time.Duration
	for s, since := range a.dead {
		if d := now - since; d >= after && (id == "" || d > longest || d == longest && s < id) {
			id, longest = s, d
		}
	}
	return id
}

// transferIfSlow transfers leadership if this node's disk is slow and another voter's is not. Every
// write waits for the leader's disk, but never for a single follower's.
func (a *autopilot) transferIfSlow(ctx context.Context, v *Voters) {
	slow, now := v.g.guard.Slowness(), v.g.cfg.Clock.Now()
	if slow < yieldFrom || now < a.yields {
		return
	}
	a.yields = now + v.g.cfg.Timings.VoterPace
	err := v.g.transfer(ctx, slow/yieldTimes)
	if err != nil && (ctx.Err() == nil || v.g.ctx.Err() != nil) { // else it no longer leads
		v.g.cfg.Log.Debug("this node's disk is slow, and it still leads", "why", err)
		return
	}
	v.g.cfg.Log.Warn("this node's disk is slow, and all writes waited for it: another server leads now")
}

// report logs a fault once.
func (a *autopilot) report(v *Voters, err error) {
	why := ""
	if err != nil {
		why = err.Error()
	}
	if why != a.last && err != nil && wire.CodeOf(err) != wire.Code_CHANGE_UNDER_WAY {
		v.g.cfg.Log.Warn("cannot reach the target number of voters yet", "why", err)
	}
	a.last = why
}

// Rounds returns how many rounds the autopilot has begun on this node.
func (v *Voters) Rounds() uint64 { return v.pilotRounds.Load() }
