package group

import (
	"cmp"
	"context"
	"sync"
	"sync/atomic"

	"github.com/hashicorp/raft"

	"github.com/baton-cluster/baton/internal/wire"
)

// Voters changes the servers of a group. Only the leader makes changes, one at
// a time, and each is committed before the next begins. A change is refused if
// fewer than a majority of the new configuration's voters are alive.
type Voters struct {
	g *Group

	changeMu sync.Mutex  // serializes changes of the servers
	changing atomic.Bool // a change is in progress

	pilotRounds atomic.Uint64 // counts the autopilot's rounds
	// pilotWake wakes the autopilot, so that it checks the voters without waiting for its next interval.
	pilotWake chan struct{}
	// votersSeen is the highest number of voters, rounded down to an odd number, that the autopilot has seen since this
	// node last became leader. Unless Config.TargetFixed is set, the autopilot maintains at least that many voters.
	votersSeen atomic.Int64
}

// Promote makes a non-voter a voter, once it serves and has caught up. It does
// nothing if the server already votes. Errors: NOT_LEADER, CHANGE_UNDER_WAY,
// UNKNOWN_SERVER, BAD_REQUEST (it was started as a non-voter), RETRY (it is
// starting or behind), UNAVAILABLE (it does not respond), QUORUM_AT_RISK.
func (v *Voters) Promote(ctx context.Context, id string) error {
	return v.WithChangeLock(func() error {
		if s, err := v.g.Server(id); err == nil && !s.Voter && v.votesAlone(v.findSpares(ctx, "").readyCount) {
			return wire.Errorf(wire.Code_QUORUM_AT_RISK, "two voters stop when either fails: start a third node, or set target-voters=2")
		}
		return v.promote(ctx, id)
	})
}

// PromoteSuccessor gives a spare a vote if this leader is the only voter, so that the leader can hand over and leave.
// Errors: NOT_LEADER, CHANGE_UNDER_WAY, UNAVAILABLE, QUORUM_AT_RISK, RETRY (no spare is ready yet).
func (v *Voters) PromoteSuccessor(ctx context.Context) error {
	if v.Count() > 1 {
		return nil
	}
	return v.WithChangeLock(func() error { return v.promoteSpare(ctx, v.g.cfg.ID) })
}

func (v *Voters) promote(ctx context.Context, id string) error {
	s, err := v.g.Server(id)
	if err != nil || s.Voter {
		return err
	}
	w, err := v.g.requestStatus(ctx, s)
	switch {
	case err != nil:
		return wire.Errorf(wire.Code_UNAVAILABLE, "server %s does not answer at %s, so it gets no vote: %v", id, s.Addr, err)
	case !w.willing:
		return wire.Errorf(wire.Code_BAD_REQUEST, "server %s was started not to vote: start it again with --role server,worker", id)
	case w.starting:
		return wire.Errorf(wire.Code_RETRY, "server %s is starting: retry when it serves", id)
	case !w.caughtUp():
		return wire.Errorf(wire.Code_RETRY, "server %s is %d log entries behind: retry when it has caught up", id, w.behind)
	}
	if err := v.checkQuorum(ctx, func(ids map[string]bool) { ids[id] = true }); err != nil {
		return err
	}
	if err := v.CommitChange(ctx, func() raft.Future {
		return v.g.raft.AddVoter(raft.ServerID(id), raft.ServerAddress(s.Addr), 0, v.g.cfg.Timings.Call)
	}); err != nil {
		return err
	}
	v.g.cfg.Log.Info("promoted a server to voter", "id", id, "addr", s.Addr)
	return nil
}

// Demote takes a server's vote; the server remains a follower. It does nothing if the server
// has no vote. Call it within WithChangeLock. Errors: UNKNOWN_SERVER, QUORUM_AT_RISK, BAD_REQUEST
// (the server leads).
func (v *Voters) Demote(ctx context.Context, id string) error {
	s, err := v.g.Server(id)
	if err != nil || !s.Voter {
		return err
	}
	if err := v.checkDemotion(ctx, id); err != nil {
		return err
	}
	if err := v.CommitChange(ctx, func() raft.Future {
		return v.g.raft.DemoteVoter(raft.ServerID(id), 0, v.g.cfg.Timings.Call)
	}); err != nil {
		return err
	}
	v.g.cfg.Log.Info("demoted a voter", "id", id, "addr", s.Addr)
	return nil
}

// Replace moves a vote from the voter named by id to the server named by the argument with, and returns the id of the
// new voter. If that argument is empty, Replace chooses a non-voter that is willing to vote and has caught up.
//
// If the old voter is alive, the promotion comes first, so that fault tolerance never drops. If the old voter is dead,
// the demotion comes first, because an additional voter would raise the quorum while the dead voter still counts. If
// the group already has more voters than its target, as after a call that was interrupted after the promotion, Replace
// only demotes, unless a non-voter is named as the replacement.
//
// Replace returns the errors of Promote, or NO_TARGET if no server can take the vote.
func (v *Voters) Replace(ctx context.Context, id, with string) (replacement string, err error) {
	err = v.WithChangeLock(func() error {
		s, err := v.g.Server(id)
		if err != nil {
			return err
		}
		if !s.Voter {
			return wire.Errorf(wire.Code_BAD_REQUEST, "server %s has no vote to give", id)
		}
		if id == v.g.cfg.ID {
			return v.serverIsLeaderError(id)
		}
		if given, err := v.g.Server(with); v.Count() > v.wantedVoters() && (with == "" || err == nil && given.Voter) {
			replacement = with
			return v.Demote(ctx, id)
		}
		if replacement, err = v.chooseReplacement(ctx, id, with); err != nil {
			return err
		}
		if !v.g.SeemsAlive(id) {
			if err := v.Demote(ctx, id); err != nil {
				return err
			}
			return v.promote(ctx, replacement)
		}
		if err := v.promote(ctx, replacement); err != nil {
			return err
		}
		return v.Demote(ctx, id)
	})
	return replacement, err
}

// chooseReplacement returns the id of the server that is to get the vote of the voter named by id. If the argument with
// names a server, chooseReplacement checks that this server exists and has no vote. Otherwise it chooses a non-voter
// that has caught up, and fails with NO_TARGET if there is none.
func (v *Voters) chooseReplacement(ctx context.Context, id, with string) (string, error) {
	if with != "" {
		s, err := v.g.Server(with)
		if err == nil && s.Voter {
			err = wire.Errorf(wire.Code_BAD_REQUEST, "server %s has a vote already", with)
		}
		return s.ID, err
	}
	if spare := v.findSpares(ctx, id).ready; spare != "" {
		return spare, nil
	}
	return "", wire.Errorf(wire.Code_NO_TARGET, "no spare server can take the vote: start one more node, and retry when it has caught up")
}

// spares summarizes the servers that could be given a vote: non-voters that respond, are willing to vote, and whose
// disk is not full.
type spares struct {
	// ready is the id of the best server to promote: it serves and has caught up, and among the readyCount such servers
	// its zone has the fewest voters. It is empty if there is none.
	ready      string
	readyCount int
	// late is the id of a server that could be promoted once it is ready, or empty if there is none.
	late string
	// fresh is true if one of the candidates has recently joined with an empty disk. Such a server was probably started
	// to replace a lost voter.
	fresh bool
}

// findSpares requests the status of all servers, and returns the non-voters that could be promoted. The argument is the
// id of the voter that is to lose its vote, or empty if a vote is to be added. That voter is left out when the voters
// of each zone are counted.
func (v *Voters) findSpares(ctx context.Context, replaced string) (found spares) {
	servers := v.g.requestStatuses(ctx)
	votes, fewest := countZoneVotes(servers, replaced), 0
	for _, a := range servers {
		switch {
		case !a.isSpare():
			continue
		case !a.isReady():
			found.late = cmp.Or(found.late, a.ID)
		default:
			found.readyCount++
			if found.ready == "" || votes[a.zone] < fewest {
				found.ready, fewest = a.ID, votes[a.zone]
			}
		}
		found.fresh = found.fresh || a.fresh
	}
	return found
}

// Remove removes a server from the configuration. The server must be dead, unless leaving is
// set because it requested its own removal. Removing an unknown server succeeds. Errors:
// NOT_LEADER, CHANGE_UNDER_WAY, QUORUM_AT_RISK, BAD_REQUEST (it leads, or is alive and not
// leaving).
func (v *Voters) Remove(ctx context.Context, id string, leaving bool) error {
	return v.WithChangeLock(func() error {
		s, err := v.g.Server(id)
		if wire.CodeOf(err) == wire.Code_UNKNOWN_SERVER {
			return nil
		}
		if !leaving {
			// A running server would join again.
			if _, err := v.g.requestStatus(ctx, s); err == nil {
				return wire.Errorf(wire.Code_BAD_REQUEST, "server %s runs at %s: have it leave (baton leave), or stop it first", id, s.Addr)
			}
		}
		if s.Voter && leaving && id != v.g.cfg.ID {
			if err := v.promoteSpare(ctx, id); err != nil {
				return err
			}
		}
		if s.Voter {
			if err := v.checkDemotion(ctx, id); err != nil {
				return err
			}
		}
		if err := v.CommitChange(ctx, func() raft.Future {
			return v.g.raft.RemoveServer(raft.ServerID(id), 0, v.g.cfg.Timings.Call)
		}); err != nil {
			return err
		}
		v.g.cfg.Log.Info("a server was removed", "id", id, "addr", s.Addr, "leaving", leaving)
		return nil
	})
}

// promoteSpare promotes a non-voter to replace a voter that is about to leave, whose id is the argument. It fails with
// RETRY if there are candidates but none is ready yet. It does nothing if there is no candidate, or if the group
// has more voters than its target.
func (v *Voters) promoteSpare(ctx context.Context, leaving string) error {
	if v.Count() > v.wantedVoters() {
		return nil
	}
	switch found := v.findSpares(ctx, leaving); {
	case found.ready != "":
		return v.promote(ctx, found.ready)
	case found.late != "":
		return wire.Errorf(wire.Code_RETRY, "server %s is to take over the vote, and is not ready yet: retry in a moment", found.late)
	}
	return nil
}

// WithChangeLock runs fn while it holds the lock that serializes changes of the Raft configuration. It does not wait
// for the lock: it fails with CHANGE_UNDER_WAY if another change is in progress, and with NOT_LEADER if this node does
// not lead.
func (v *Voters) WithChangeLock(fn func() error) error {
	if !v.changeMu.TryLock() {
		return wire.Errorf(wire.Code_CHANGE_UNDER_WAY, "another change of the servers is in progress: try again in a moment")
	}
	defer v.changeMu.Unlock()
	v.changing.Store(true)
	defer v.changing.Store(false)
	if v.g.LeaderTerm() == nil {
		_, leader := v.g.Leader()
		return ErrNotLeader(leader)
	}
	return fn()
}

// Count returns how many servers vote.
func (v *Voters) Count() int { return len(v.g.latestVoters()) }

// checkDemotion returns an error if the voter with the given id must not lose its vote: BAD_REQUEST if the voter is
// this leader, and QUORUM_AT_RISK if no majority of the remaining voters responds.
func (v *Voters) checkDemotion(ctx context.Context, id string) error {
	if id == v.g.cfg.ID {
		return v.serverIsLeaderError(id)
	}
	return v.checkQuorum(ctx, func(ids map[string]bool) { delete(ids, id) })
}

func (v *Voters) serverIsLeaderError(id string) error {
	return wire.Errorf(wire.Code_BAD_REQUEST, "server %s leads: transfer leadership first (baton raft transfer-leader)", id)
}

// checkQuorum fails with QUORUM_AT_RISK unless a majority of the voters would be alive after a planned change. The
// callback applies the planned change to the set of the voters' ids. Without such a majority neither the change nor any
// later entry could commit, because Raft uses the new voters as soon as they are in the log.
func (v *Voters) checkQuorum(ctx context.Context, change func(voters map[string]bool)) error {
	voters := map[string]bool{}
	for _, id := range v.g.latestVoters() {
		voters[id] = true
	}
	change(voters)
	quorum := len(voters)/2 + 1
	if alive := v.countResponsive(ctx, voters, quorum); alive < quorum {
		return wire.Errorf(
			wire.Code_QUORUM_AT_RISK,
			"of the %d voters that would be left, %d are alive and %d are needed: start what is down, or add a server, first",
			len(voters),
			alive,
			quorum,
		)
	}
	return nil
}

// countResponsive sends a status request to each of the given voters, and returns how many respond; this node counts
// without a request. It returns early once the count reaches the argument enough. Gossip would not do instead, because
// it notices a death only after a second or more.
func (v *Voters) countResponsive(ctx context.Context, voters map[string]bool, enough int) int {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var alive atomic.Int64
	var wg sync.WaitGroup
	for _, s := range v.g.Servers() {
		if !voters[s.ID] || s.ID != v.g.cfg.ID && v.g.SeemsDead(s.ID) {
			continue
		}
		wg.Go(func() {
			if s.ID != v.g.cfg.ID {
				if _, err := v.g.requestStatus(ctx, s); err != nil {
					return
				}
			}
			if alive.Add(1) >= int64(enough) {
				cancel()
			}
		})
	}
	wg.Wait()
	return int(alive.Load())
}

// CommitChange calls fn, which starts one change of the Raft configuration, and waits until the change is committed. It
// fails with UNAVAILABLE. Call it within WithChangeLock.
func (v *Voters) CommitChange(ctx context.Context, fn func() raft.Future) error {
	if err := v.g.AwaitRaftCall(ctx, func() error { return fn().Error() }); err != nil {
		return wire.Errorf(wire.Code_UNAVAILABLE, "the servers could not be changed: %v", err)
	}
	v.g.prop.publishCommit() // at once, because servers grant no leases until they have applied the change
	return nil
}

// AddOrRelocateServer adds a server as a non-voter at addr or, if the configuration has the server already, changes its
// address. Raft refuses two servers at one address. So if another server is recorded at addr, that server gets a
// placeholder address until it joins again. Call AddOrRelocateServer within WithChangeLock.
func (v *Voters) AddOrRelocateServer(ctx context.Context, id, addr string) error {
	for _, s := range v.g.Servers() {
		if s.ID != id && s.Addr == addr {
			if err := v.setAddr(ctx, s.ID, nowhere+s.ID); err != nil {
				return err
			}
		}
	}
	return v.setAddr(ctx, id, addr)
}

// nowhere is the prefix of the placeholder address, "moved/<id>", that a server gets in the Raft configuration when
// another server has taken its address (see AddOrRelocateServer). The placeholder cannot be dialled.
const nowhere = "moved/"

// setAddr records a server's address in the Raft configuration. An unknown server is added as a non-voter, and a voter
// keeps its vote.
func (v *Voters) setAddr(ctx context.Context, id, addr string) error {
	return v.CommitChange(ctx, func() raft.Future {
		return v.g.raft.AddNonvoter(raft.ServerID(id), raft.ServerAddress(addr), 0, v.g.cfg.Timings.Call)
	})
}

// CountVotes requests the status of the other servers, and reports how far the group is from its target number of
// voters. Call it on the leader. The fields of the result are:
//
//   - Open: how many voters the group has fewer than its target; 0 while the leader stays the only voter.
//   - Silent: the voters that do not respond; 0 if dead voters are never replaced.
//   - Pending: the promotions that are due, and for which a server is available.
//   - Missing: the voters that the group has lost, and for which no server is available.
//
// The callback missingVotes gets the current number of voters, and returns how many voters the group has lost. While
// the voters are being changed, the result has only Pending = 1.
func (v *Voters) CountVotes(ctx context.Context, missingVotes func(voters int) int) *wire.VotesResp {
	if v.changing.Load() {
		return &wire.VotesResp{Pending: 1}
	}
	answers := v.g.requestStatuses(ctx)
	voters, silent, able, fresh := 0, 0, 0, 0
	for _, a := range answers {
		switch {
		case a.Voter:
			voters++
			if a.err != nil {
				silent++
			}
		case a.err != nil && v.g.SeemsAlive(a.ID): // a server that timed out is slow, not gone
			able++
		case a.err == nil && a.willing:
			able++
			if a.fresh {
				fresh++
			}
		}
	}
	if v.replaceAfter() < 0 {
		silent = 0
	}
	open := max(v.wantedVoters()-voters, 0)
	pending := max(min(open, able), min(silent, fresh))
	if _, due := planVoteMove(answers, v.g.cfg.ID, v.wantedVoters()); due {
		pending = max(pending, 1)
	}
	missing := uint32(max(missingVotes(voters)-pending, 0))
	if v.votesAlone(able) {
		return &wire.VotesResp{Missing: missing}
	}
	return &wire.VotesResp{Pending: uint32(pending), Missing: missing, Open: uint32(open), Silent: uint32(silent)}
}
