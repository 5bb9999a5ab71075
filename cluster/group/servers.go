package group

import (
	"cmp"
	"context"
	"sync"
	"sync/atomic"

	"github.com/hashicorp/raft"

	"github.com/baton-cluster/baton/internal/wire"
)

// Voters changes the servers of a group. Only the leader makes them, one at a time, and each is
// committed before the next begins. None is made that leaves fewer voters alive
// than a majority of the new configuration.
type Voters struct {
	g *Group

	joining  sync.Mutex  // serializes changes of the servers
	shifting atomic.Bool // a change is in progress

	pilotLooks atomic.Uint64 // counts the autopilot's rounds
	pilotWake  chan struct{} // starts a round at once
	votersSeen atomic.Int64  // the highest odd number of voters that the autopilot has seen
}

// Promote gives a server that follows a vote, once its log has caught up. It is
// done already if the server votes. Errors: NOT_LEADER, CHANGE_UNDER_WAY,
// UNKNOWN_SERVER, BAD_REQUEST (it was started not to vote), RETRY (it has not
// caught up), UNAVAILABLE (it does not answer), QUORUM_AT_RISK.
func (v *Voters) Promote(ctx context.Context, id string) error {
	return v.Changing(func() error { return v.promote(ctx, id) })
}

func (v *Voters) promote(ctx context.Context, id string) error {
	s, err := v.g.Server(id)
	if err != nil || s.Voter {
		return err
	}
	w, err := v.g.askServer(ctx, s)
	switch {
	case err != nil:
		return wire.Errorf(wire.Code_UNAVAILABLE, "server %s does not answer at %s, so it gets no vote: %v", id, s.Addr, err)
	case !w.willing:
		return wire.Errorf(wire.Code_BAD_REQUEST, "server %s was started not to vote: start it again with --role server,worker", id)
	case !w.caughtUp():
		return wire.Errorf(wire.Code_RETRY, "server %s is %d log entries behind: ask again when it has caught up", id, w.behind)
	}
	if err := v.safe(ctx, func(ids map[string]bool) { ids[id] = true }); err != nil {
		return err
	}
	if err := v.Change(ctx, func() raft.Future {
		return v.g.raft.AddVoter(raft.ServerID(id), raft.ServerAddress(s.Addr), 0, v.g.cfg.Timings.Call)
	}); err != nil {
		return err
	}
	v.g.cfg.Log.Info("a server votes from now on", "id", id, "addr", s.Addr)
	return nil
}

// Demote takes a server's vote: it follows from then on, ready to vote again. It
// is done already if the server does not vote. Errors: UNKNOWN_SERVER, QUORUM_AT_RISK,
// BAD_REQUEST (it leads).
func (v *Voters) Demote(ctx context.Context, id string) error {
	s, err := v.g.Server(id)
	if err != nil || !s.Voter {
		return err
	}
	if err := v.mayGo(ctx, id); err != nil {
		return err
	}
	if err := v.Change(ctx, func() raft.Future {
		return v.g.raft.DemoteVoter(raft.ServerID(id), 0, v.g.cfg.Timings.Call)
	}); err != nil {
		return err
	}
	v.g.cfg.Log.Info("a server votes no more", "id", id, "addr", s.Addr)
	return nil
}

// Replace moves a server's vote to another: to with, or to any spare that is
// willing and has caught up. If the server is alive, the new one votes first,
// so that the cluster tolerates no less than before. If it is dead, its vote is
// removed first, because no other voter may fail while it counts. Replace
// returns the new voter's id. If an earlier call was interrupted after the new one had got
// its vote, Replace removes the server's, and returns with. Errors: as Promote's;
// NO_TARGET (there is no spare).
func (v *Voters) Replace(ctx context.Context, id, with string) (heir string, err error) {
	err = v.Changing(func() error {
		s, err := v.g.Server(id)
		if err != nil {
			return err
		}
		if !s.Voter {
			return wire.Errorf(wire.Code_BAD_REQUEST, "server %s has no vote to give", id)
		}
		if id == v.g.cfg.ID {
			return v.leads(id)
		}
		if given, err := v.g.Server(with); v.Count() > v.wantedVoters() && (with == "" || err == nil && given.Voter) {
			heir = with
			return v.Demote(ctx, id)
		}
		if heir, err = v.heir(ctx, with); err != nil {
			return err
		}
		if !v.g.Alive(id) {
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

// heir is the server that is named, or the first spare.
func (v *Voters) heir(ctx context.Context, with string) (string, error) {
	if with != "" {
		s, err := v.g.Server(with)
		if err == nil && s.Voter {
			err = wire.Errorf(wire.Code_BAD_REQUEST, "server %s has a vote already", with)
		}
		return s.ID, err
	}
	if spare := v.spares(ctx).ready; spare != "" {
		return spare, nil
	}
	return "", wire.Errorf(wire.Code_NO_TARGET, "no server is there that could vote instead: start one more node, and ask again when it has caught up")
}

// spares are the servers without a vote that are alive and willing to vote.
type spares struct {
	ready string // the first that has caught up
	late  string // the first that has not
	fresh bool   // one of them is new
}

func (v *Voters) spares(ctx context.Context) (found spares) {
	for _, a := range v.g.askServers(ctx) {
		switch {
		case a.Voter || a.err != nil || !a.willing:
			continue
		case !a.caughtUp():
			found.late = cmp.Or(found.late, a.ID)
		default:
			found.ready = cmp.Or(found.ready, a.ID)
		}
		found.fresh = found.fresh || a.fresh
	}
	return found
}

// Remove takes a server out of the configuration: one that is dead, or, leaving,
// one that asks for it itself and stops then. It is done already if there is none
// such. Errors: NOT_LEADER, CHANGE_UNDER_WAY, QUORUM_AT_RISK, BAD_REQUEST (it
// leads, or is alive and not leaving).
func (v *Voters) Remove(ctx context.Context, id string, leaving bool) error {
	return v.Changing(func() error {
		s, err := v.g.Server(id)
		if wire.CodeOf(err) == wire.Code_UNKNOWN_SERVER {
			return nil
		}
		if !leaving {
			// It would go on, ask to join when it is started next, and be back.
			if _, err := v.g.askServer(ctx, s); err == nil {
				return wire.Errorf(wire.Code_BAD_REQUEST, "server %s runs at %s: have it leave (baton leave), or stop it first", id, s.Addr)
			}
		}
		if s.Voter && leaving && id != v.g.cfg.ID {
			if err := v.bequeath(ctx); err != nil {
				return err
			}
		}
		if s.Voter {
			if err := v.mayGo(ctx, id); err != nil {
				return err
			}
		}
		if err := v.Change(ctx, func() raft.Future {
			return v.g.raft.RemoveServer(raft.ServerID(id), 0, v.g.cfg.Timings.Call)
		}); err != nil {
			return err
		}
		v.g.cfg.Log.Info("a server was removed", "id", id, "addr", s.Addr, "leaving", leaving)
		return nil
	})
}

// bequeath gives a vote to a spare, so that a voter that leaves is not missed. RETRY: the
// spares have not caught up yet. Nothing happens where there are none, or where the
// cluster has voters to spare.
func (v *Voters) bequeath(ctx context.Context) error {
	if v.Count() > v.wantedVoters() {
		return nil
	}
	switch heirs := v.spares(ctx); {
	case heirs.ready != "":
		return v.promote(ctx, heirs.ready)
	case heirs.late != "":
		return wire.Errorf(wire.Code_RETRY, "server %s is to take over the vote, and has not caught up yet: ask again in a moment", heirs.late)
	}
	return nil
}

// Changing runs fn on a leader while no other change of the servers runs.
func (v *Voters) Changing(fn func() error) error {
	if !v.joining.TryLock() {
		return wire.Errorf(wire.Code_CHANGE_UNDER_WAY, "another change of the servers is in progress: try again in a moment")
	}
	defer v.joining.Unlock()
	v.shifting.Store(true)
	defer v.shifting.Store(false)
	if v.g.Current() == nil {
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

// mayGo checks that a voter other than this leader may lose its vote.
func (v *Voters) mayGo(ctx context.Context, id string) error {
	if id == v.g.cfg.ID {
		return v.leads(id)
	}
	return v.safe(ctx, func(ids map[string]bool) { delete(ids, id) })
}

func (v *Voters) leads(id string) error {
	return wire.Errorf(wire.Code_BAD_REQUEST, "server %s leads: hand leadership on first (baton raft transfer-leader)", id)
}

// safe checks that after a change of the voters, which are there by id, as many are
// alive as a majority takes. Otherwise the change would never commit, nor would anything else:
// raft goes by the new voters from the moment on that they are in the log.
func (v *Voters) safe(ctx context.Context, change func(voters map[string]bool)) error {
	voters := map[string]bool{}
	for _, s := range v.g.Servers() {
		if s.Voter {
			voters[s.ID] = true
		}
	}
	change(voters)
	quorum := len(voters)/2 + 1
	if alive := v.answering(ctx, voters, quorum); alive < quorum {
		return wire.Errorf(wire.Code_QUORUM_AT_RISK, "of the %d voters that would be left, %d are alive and %d are needed: start what is down, or add a server, first",
			len(voters), alive, quorum)
	}
	return nil
}

// answering returns how many of the voters answer. It asks them, because gossip notices a
// death only after a second or more, and does not wait for others than the first enough.
func (v *Voters) answering(ctx context.Context, voters map[string]bool, enough int) int {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var alive atomic.Int64
	var wg sync.WaitGroup
	for _, s := range v.g.Servers() {
		if !voters[s.ID] || s.ID != v.g.cfg.ID && v.g.Dead(s.ID) {
			continue
		}
		wg.Go(func() {
			if s.ID != v.g.cfg.ID {
				if _, err := v.g.askServer(ctx, s); err != nil {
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

// Change makes one change of the servers and waits until it is committed.
func (v *Voters) Change(ctx context.Context, fn func() raft.Future) error {
	if err := v.g.Await(ctx, func() error { return fn().Error() }); err != nil {
		return wire.Errorf(wire.Code_UNAVAILABLE, "the servers could not be changed: %v", err)
	}
	v.g.prop.publish() // until they have heard, servers promise workers nothing
	return nil
}

// Relocate notes the new address of a server. Raft refuses two servers at one address, so
// another server that is on record there loses its address. It has moved, too, and gets a
// new one when it joins.
func (v *Voters) Relocate(ctx context.Context, id, addr string) error {
	for _, s := range v.g.Servers() {
		if s.ID != id && s.Addr == addr {
			if err := v.setAddr(ctx, s.ID, nowhere+s.ID); err != nil {
				return err
			}
		}
	}
	return v.setAddr(ctx, id, addr)
}

// nowhere marks the address of a server that has none. It cannot be dialled.
const nowhere = "moved/"

// setAddr changes a server's address. A voter keeps its vote.
func (v *Voters) setAddr(ctx context.Context, id, addr string) error {
	return v.Change(ctx, func() raft.Future {
		return v.g.raft.AddNonvoter(raft.ServerID(id), raft.ServerAddress(addr), 0, v.g.cfg.Timings.Call)
	})
}

// CountVotes asks the other servers. A change that is under way counts as a pending vote.
// lacking returns how many votes the group has lost if it has the given number of voters.
func (v *Voters) CountVotes(ctx context.Context, lacking func(voters int) int) *wire.VotesResp {
	if v.shifting.Load() {
		return &wire.VotesResp{Pending: 1}
	}
	answers := v.g.askServers(ctx)
	voters, silent, able, fresh := 0, 0, 0, 0
	for _, a := range answers {
		switch {
		case a.Voter:
			voters++
			if a.err != nil {
				silent++
			}
		case a.err != nil && v.g.Alive(a.ID): // it is slow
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
	return &wire.VotesResp{
		Pending: uint32(pending), Missing: uint32(max(lacking(voters)-pending, 0)),
		Open: uint32(open), Silent: uint32(silent),
	}
}
