package group

import "context"

// zoneVotes counts the voters of each zone. Voters whose zone is unknown are left out.
type zoneVotes map[string]int

// countZoneVotes counts the voters in each zone. It leaves out the server whose id is the last argument, which may be
// empty.
func countZoneVotes(servers []statusResponse, except string) zoneVotes {
	votes := zoneVotes{}
	for _, s := range servers {
		if s.Voter && s.zone != "" && s.ID != except {
			votes[s.zone]++
		}
	}
	return votes
}

// voteMove is a planned transfer of a vote between two servers, named by their ids: the server in the field from is
// demoted, and the server in the field to is promoted. If the latter is empty, the group has a voter too many, and no
// server is promoted.
type voteMove struct{ from, to string }

// planVoteMove plans one transfer of a vote that spreads the voters more evenly over the zones. leader is the leader's
// id, and wanted is the target number of voters. ok is false if no transfer is needed, and also while a voter is
// unreachable or stopping, because a change then adds to the risk.
//
// A vote goes only to a zone that has at least two voters fewer, so the transfers come to an end. For example, zones
// with 2, 1 and 0 voters become 1, 1 and 1. The leader never loses its vote: a zone that gives up a vote has another
// voter.
func planVoteMove(servers []statusResponse, leader string, wanted int) (move voteMove, ok bool) {
	votes := countZoneVotes(servers, "")
	voters, most, fewest := 0, 0, 0
	for _, s := range servers {
		switch n := votes[s.zone]; {
		case s.Voter && (s.err != nil || s.stopping):
			return voteMove{}, false
		case s.Voter:
			voters++
			if s.ID != leader && n > most {
				move.from, most = s.ID, n
			}
		case s.isSpare() && s.isReady() && s.zone != "" && (move.to == "" || n < fewest):
			move.to, fewest = s.ID, n
		}
	}
	if voters > wanted { // an even number is left by a move that was interrupted after its promotion
		return voteMove{from: move.from}, voters%2 == 0 && most > 1 && len(votes) > 1
	}
	return move, move.to != "" && most >= fewest+2
}

// mayNeedVoteMove reports whether the voters could be spread more evenly over the zones, assuming that all servers are
// healthy and willing to vote. It sends no request, so it is a cheap check before the servers are asked for their
// status.
func (v *Voters) mayNeedVoteMove() bool {
	servers := v.g.serversWithZones()
	for i := range servers {
		servers[i].willing = true
	}
	_, ok := planVoteMove(servers, v.g.cfg.ID, v.wantedVoters())
	return ok
}

// spreadVotes transfers one vote from the zone with the most voters to a server in a zone with at least two voters
// fewer. It does nothing if there is no such server, or if the autopilot has demoted a voter within Timings.VoterPace.
func (a *autopilot) spreadVotes(ctx context.Context, v *Voters) error {
	cfg := &v.g.cfg
	if cfg.Clock.Now() < a.next || !v.mayNeedVoteMove() {
		return nil
	}
	move, ok := planVoteMove(v.g.requestStatuses(ctx), cfg.ID, v.wantedVoters())
	if !ok {
		return nil
	}
	if _, err := v.Replace(ctx, move.from, move.to); err != nil {
		return err
	}
	a.next = cfg.Clock.Now() + cfg.Timings.VoterPace
	cfg.Log.Warn(
		"a zone had too many votes, and has lost one",
		"from", move.from,
		"zone", cfg.Zone(move.from),
		"replacement", move.to,
		"replacement_zone", cfg.Zone(move.to),
	)
	return nil
}
