package group

import "context"

// zoneVotes counts the voters of each zone. Voters whose zone is unknown are left out.
type zoneVotes map[string]int

// countZoneVotes counts all voters but the one with the id except.
func countZoneVotes(servers []statusResponse, except string) zoneVotes {
	votes := zoneVotes{}
	for _, s := range servers {
		if s.Voter && s.zone != "" && s.ID != except {
			votes[s.zone]++
		}
	}
	return votes
}

// voteMove takes the vote of one server, and gives it to another. If to is empty, the vote is surplus.
type voteMove struct{ from, to string }

// planVoteMove returns a move that spreads the votes more evenly over the zones, if there is one. It plans
// none while a voter is unreachable or stopping, because a change then adds to the risk.
//
// A vote moves only to a zone that has at least two fewer, so the moves come to an end. The leader never loses
// its vote, because its zone then has another voter.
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
		case s.isSpare() && s.caughtUp() && s.zone != "" && (move.to == "" || n < fewest):
			move.to, fewest = s.ID, n
		}
	}
	if voters > wanted { // an even number is left by a move that was interrupted after its promotion
		return voteMove{from: move.from}, voters%2 == 0 && most > 1 && len(votes) > 1
	}
	return move, move.to != "" && most >= fewest+2
}

// mayNeedVoteMove reports whether planVoteMove would find a move if all servers were ready. It sends no request.
func (v *Voters) mayNeedVoteMove() bool {
	servers := v.g.serversWithZones()
	for i := range servers {
		servers[i].willing = true
	}
	_, ok := planVoteMove(servers, v.g.cfg.ID, v.wantedVoters())
	return ok
}

// spreadVotes moves one vote to a zone that has too few, if that is due.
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
		"from",
		move.from,
		"zone",
		cfg.Zone(move.from),
		"heir",
		move.to,
		"heir_zone",
		cfg.Zone(move.to),
	)
	return nil
}
