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
	pilotWake   chan struct{} // starts a round at once
	votersSeen  atomic.Int64  // the highest odd number of voters that the autopilot has seen
}

// Promote makes a non-voter a voter, once its log has caught up. It does
// nothing if the server already votes. Errors: NOT_LEADER, CHANGE_UNDER_WAY,
// UNKNOWN_SERVER, BAD_REQUEST (it was started as a non-voter), RETRY (it has
// not caught up), UNAVAILABLE (it does not respond), QUORUM_AT_RISK.
func (v *Voters) Promote(ctx context.Context, id string) error {
	return v.WithChangeLock(func() error { return v.promote(ctx, id) })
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

// Replace demotes voter id and promotes another server: with, or any spare that
// is willing and has caught up. If id is alive, the promotion comes first, so
// that fault tolerance never drops. If it is dead, the demotion comes first,
// because no other voter may fail while it counts. Replace returns the new
// voter's id. If an earlier call was interrupted after the promotion, Replace
// demotes id and returns with. It returns the errors of Promote, or NO_TARGET
// if there is no spare.
func (v *Voters) Replace(ctx context.Context, id, with string) (heir string, err error) {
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
			heir = with
			return v.Demote(ctx, id)
		}
		if heir, err = v.chooseReplacement(ctx, id, with); err != nil {
			return err
		}
		if !v.g.SeemsAlive(id) {
			if err := v.Demote(ctx, id); err != nil {
				return err
			}
			return v.promote(ctx, heir)
		}
		if err := v.promote(ctx, heir); err != nil {
			return err
		}
		return v.Demote(ctx, id)
	})
	return heir, err
}

// chooseReplacement returns the server with, or the best spare for the vote of id if with is empty.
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

// spares are the servers without a vote that are alive and willing to vote.
type spares struct {
	ready string // of the spares that have caught up, one whose zone has the fewest votes
	late  string // the first spare that lags
	fresh bool   // a spare has joined recently, without data
}

// findSpares returns the candidates for the vote of the server replaced, or for a missing vote if that is empty.
func (v *Voters) findSpares(ctx context.Context, replaced string) (found spares) {
	servers := v.g.requestStatuses(ctx)
	votes, fewest := countZoneVotes(servers, replaced), 0
	for _, a := range servers {
		switch {
		case !a.isSpare():
			continue
		case !a.caughtUp():
			found.late = cmp.Or(found.late, a.ID)
		case found.ready == "" || votes[a.zone] < fewest:
			found.ready, fewest = a.ID, votes[a.zone]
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

// promoteSpare promotes a spare to replace a voter that is leaving. It returns
// RETRY if no spare has caught up yet. It does nothing if there are no spares,
// or if the cluster has surplus voters.
func (v *Voters) promoteSpare(ctx context.Context, leaving string) error {
	if v.Count() > v.wantedVoters() {
		return nil
	}
	switch heirs := v.findSpares(ctx, leaving); {
	case heirs.ready != "":
		return v.promote(ctx, heirs.ready)
	case heirs.late != "":
		return wire.Errorf(wire.Code_RETRY, "server %s is to take over the vote, and has not caught up yet: retry in a moment", heirs.late)
	}
	return nil
}

// WithChangeLock runs fn on a leader while no other change of the servers runs.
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
func (v *Voters) Count() (n int) {
	for _, s := range v.g.Servers() {
		if s.Voter {
			n++
		}
	}
	return n
}

// checkDemotion checks that a voter other than this leader may lose its vote.
func (v *Voters) checkDemotion(ctx context.Context, id string) error {
	if id == v.g.cfg.ID {
		return v.serverIsLeaderError(id)
	}
	return v.checkQuorum(ctx, func(ids map[string]bool) { delete(ids, id) })
}

func (v *Voters) serverIsLeaderError(id string) error {
	return wire.Errorf(wire.Code_BAD_REQUEST, "server %s leads: transfer leadership first (baton raft transfer-leader)", id)
}

// checkQuorum checks that a majority of the voters is alive after change. Otherwise neither the
// change nor any later entry could commit: Raft uses the new voters as soon as they are in
// the log.
func (v *Voters) checkQuorum(ctx context.Context, change func(voters map[string]bool)) error {
	voters := map[string]bool{}
	for _, s := range v.g.Servers() {
		if s.Voter {
			voters[s.ID] = true
		}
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

// countResponsive returns how many of the voters respond, and stops waiting at enough. It sends
// requests, because gossip notices a death only after a second or more.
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

// CommitChange makes one change of the servers and waits until it is committed. Call it within
// WithChangeLock.
func (v *Voters) CommitChange(ctx context.Context, fn func() raft.Future) error {
	if err := v.g.AwaitRaftCall(ctx, func() error { return fn().Error() }); err != nil {
		return wire.Errorf(wire.Code_UNAVAILABLE, "the servers could not be changed: %v", err)
	}
	v.g.prop.publishCommit() // at once, because servers grant no leases until they have applied the change
	return nil
}

// AddOrRelocateServer adds a server without a vote, or changes its address. Raft refuses two
// servers at one address, so another server at addr loses its address until it joins again. Call
// it within WithChangeLock.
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

// nowhere marks the placeholder address of a server that has lost its address
// (see AddOrRelocateServer). It cannot be dialled.
const nowhere = "moved/"

// setAddr changes a server's address. A voter keeps its vote.
func (v *Voters) setAddr(ctx context.Context, id, addr string) error {
	return v.CommitChange(ctx, func() raft.Future {
		return v.g.raft.AddNonvoter(raft.ServerID(id), raft.ServerAddress(addr), 0, v.g.cfg.Timings.Call)
	})
}

// CountVotes requests the status of the other servers, and returns how far the group is from
// its target number of voters: the votes that an available server could get now (Pending), the
// lost votes that no server can take (Missing), the votes below the target (Open), and the
// voters that do not respond (Silent). During a change of voters it returns only Pending = 1.
// missingVotes returns how many votes the group has lost if it has the given number of voters.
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
	if v.g.cfg.ReplaceAfter < 0 {
		silent = 0
	}
	open := max(v.wantedVoters()-voters, 0)
	pending := max(min(open, able), min(silent, fresh))
	if _, due := planVoteMove(answers, v.g.cfg.ID, v.wantedVoters()); due {
		pending = max(pending, 1)
	}
	return &wire.VotesResp{
		Pending: uint32(pending), Missing: uint32(max(missingVotes(voters)-pending, 0)),
		Open: uint32(open), Silent: uint32(silent),
	}
}
