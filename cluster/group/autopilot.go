package group

import (
	"context"
	"time"

	"github.com/baton-cluster/baton/internal/wire"
)

// autopilot maintains the number of voters while this node leads. If a voter is
// missing, it promotes a willing non-voter as soon as that server is
// ready, because the next crash could cost the quorum. It replaces a dead voter
// after ReplaceAfter, or at once if a new server has joined, which was probably
// started as the replacement. If there are too many voters, as after an
// interrupted change, it demotes a dead voter without a replacement. While all
// voters are alive, it spreads their votes over the zones. Demotions
// are at least VoterPace apart, because no worker can be fenced while the
// voters change.
type autopilot struct {
	// dead maps the id of each voter that seems dead to the time at which this leader first noticed that. A voter seems
	// dead if gossip does not report it as alive, or if its disk is full.
	dead map[string]time.Duration
	// next is the earliest time at which another voter may be demoted.
	next time.Duration
	// last is the text of the error of the autopilot's previous round, or empty. The same error is not logged twice in
	// a row.
	last string
}

func (v *Voters) runAutopilot(ctx context.Context) {
	// A new leader does not know how long voters have been dead, so it counts
	// from now.
	a := &autopilot{dead: map[string]time.Duration{}, next: v.g.cfg.Clock.Now()}
	v.votersSeen.Store(0)
	pause := v.g.cfg.Timings.Pilot
	for v.sleepUntilAutopilotWakes(ctx, pause) == nil {
		v.pilotRounds.Add(1)
		a.observeVoters(ctx, v)
		v.g.transferLeadershipIfDiskLow(ctx)
		pending, err := a.changeVotersIfDue(ctx, v)
		pause = v.g.cfg.Timings.Pilot
		if pending {
			pause = min(pause, v.g.cfg.Timings.Find)
		}
		a.logError(v, err)
	}
}

// sleepUntilAutopilotWakes waits for d, or until WakeAutopilot is called because a server has
// joined.
func (v *Voters) sleepUntilAutopilotWakes(ctx context.Context, d time.Duration) error {
	over := make(chan struct{})
	defer v.g.cfg.Clock.AfterFunc(d, func() { close(over) }).Stop()
	select {
	case <-over:
	case <-v.pilotWake:
	case <-ctx.Done():
	}
	return ctx.Err()
}

// WakeAutopilot makes the autopilot, the leader's loop that maintains the number of voters, check the voters now
// instead of at its next interval. It does not block.
func (v *Voters) WakeAutopilot() {
	select {
	case v.pilotWake <- struct{}{}:
	default:
	}
}

// wantedVoters returns how many servers should vote. That is the cluster's setting if it has one, or else
// Config.TargetVoters. Unless Config.TargetFixed is set, a higher number that this leader has seen replaces
// Config.TargetVoters: with five voters and a target of three, the result is five.
func (v *Voters) wantedVoters() int {
	own := v.g.cfg.TargetVoters
	if !v.g.cfg.TargetFixed {
		own = max(own, int(v.votersSeen.Load()))
	}
	return v.g.cfg.Tuning.TargetVoters(own)
}

// votesAlone reports whether this leader stays the only voter, given the number of servers that could vote. A group of
// two stops when either fails, so one voter becomes three or stays alone, unless the operator has asked for two.
func (v *Voters) votesAlone(candidates int) bool {
	return v.Count() == 1 && candidates < 2 && v.wantedVoters() != 2
}

// replaceAfter returns how long a voter must be dead before it is replaced. A negative result means never.
func (v *Voters) replaceAfter() time.Duration {
	return v.g.cfg.Tuning.ReplaceDeadAfter(v.g.cfg.ReplaceAfter)
}

// observeVoters updates a.dead, the record of which voters seem dead and since when, and Voters.votersSeen. A voter
// seems dead if gossip does not report it as alive, or if its disk is full.
func (a *autopilot) observeVoters(ctx context.Context, v *Voters) {
	full := v.findFullServers(ctx)
	now, voters := v.g.cfg.Clock.Now(), 0
	gone := map[string]time.Duration{}
	for _, s := range v.g.Servers() {
		if !s.Voter {
			continue
		}
		voters++
		if s.ID == v.g.cfg.ID || v.g.SeemsAlive(s.ID) && !full[s.ID] {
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

// findFullServers asks the servers for their status, and maps the id of each server whose disk is full to true. If all
// servers are voters, it sends no request and returns an empty map, because no server could take over a vote.
func (v *Voters) findFullServers(ctx context.Context) map[string]bool {
	full := map[string]bool{}
	if len(v.g.Servers()) > v.Count() {
		for _, s := range v.g.requestStatuses(ctx) {
			full[s.ID] = s.disk == wire.DiskFull
		}
	}
	return full
}

// OddVoters rounds a number of voters down to an odd number, which tolerates as many crashes: 3 and 4 both give 3.
// During a replacement both the old and the new server vote, and the autopilot must not adopt that even number as its
// target.
func OddVoters(n int) int { return (n - 1) | 1 }

// changeVotersIfDue makes at most one change: it promotes a non-voter if voters are missing, demotes a dead voter that
// can be replaced, or transfers a vote to another zone. pending is true if a further change is expected soon, so that
// the autopilot should check again after a shorter pause.
func (a *autopilot) changeVotersIfDue(ctx context.Context, v *Voters) (pending bool, err error) {
	missing, surplus := v.Count() < v.wantedVoters(), v.Count() > v.wantedVoters()
	if !missing && (len(a.dead) == 0 || v.replaceAfter() < 0) {
		return false, a.spreadVotes(ctx, v)
	}
	spares := v.findSpares(ctx, "")
	switch {
	case spares.ready == "" && !surplus, v.votesAlone(spares.readyCount):
		return spares.late != "" && (missing || spares.fresh), nil
	case missing:
		return true, v.WithChangeLock(func() error {
			if v.Count() >= v.wantedVoters() { // another change has promoted a server meanwhile
				return nil
			}
			return v.promote(ctx, spares.ready)
		})
	}
	lost := a.replaceableVoter(v, spares.fresh)
	if lost == "" {
		return spares.fresh, nil
	}
	// Do not rely on gossip alone: a voter that responds is alive.
	if s, err := v.g.Server(lost); err != nil {
		return false, err
	} else if status, err := v.g.requestStatus(ctx, s); err == nil && status.disk != wire.DiskFull {
		delete(a.dead, lost)
		return false, nil
	}
	// Demote the dead voter first. The next step promotes the spare because a
	// voter is missing, even if another server leads by then.
	v.g.cfg.Log.Warn("a voter is dead, and loses its vote", "dead", lost, "replacement", spares.ready, "surplus", surplus)
	if err := v.WithChangeLock(func() error { return v.Demote(ctx, lost) }); err != nil {
		return false, err
	}
	a.next = v.g.cfg.Clock.Now() + v.g.cfg.Timings.VoterPace
	return true, nil
}

// replaceableVoter returns the id of the voter that has been dead for longest, or "" if no voter may be replaced yet.
// Normally a voter must have been dead for Config.ReplaceAfter, and the last demotion must be Timings.VoterPace ago.
// Neither wait applies if fresh is true, which means that a new server has joined, probably as the replacement.
func (a *autopilot) replaceableVoter(v *Voters, fresh bool) (id string) {
	now, after := v.g.cfg.Clock.Now(), v.replaceAfter()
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

// logError logs err unless it is the same as the last error logged.
func (a *autopilot) logError(v *Voters, err error) {
	why := ""
	if err != nil {
		why = err.Error()
	}
	if why != a.last && err != nil && wire.CodeOf(err) != wire.Code_CHANGE_UNDER_WAY {
		v.g.cfg.Log.Warn("cannot reach the target number of voters yet", "why", err)
	}
	a.last = why
}

// AutopilotRounds returns how many times the autopilot, the leader's loop that maintains the number of voters, has
// begun a check on this node.
func (v *Voters) AutopilotRounds() uint64 { return v.pilotRounds.Load() }
