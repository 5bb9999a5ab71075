package contact

import (
	"cmp"
	"slices"
	"strings"
	"time"
)

// This file decides who is late. One late link does not tell which of its ends is at fault, so each verdict also needs
// a majority whose links with each other are prompt. Trouble that hits all links alike leads to no verdict.

const (
	// historyRounds is for how many rounds a late ping counts.
	historyRounds = 16

	// These are numbers of late pings. A voter distrusts its leader from distrustFrom in half of historyRounds, and
	// asks to replace it from replaceFrom, which a stall of four rounds does not reach. A follower that is late itself
	// reports that from reportFrom, and is cut off from cutOffFrom.
	distrustFrom = 2
	reportFrom   = 3
	replaceFrom  = 5
	cutOffFrom   = 8

	// probationRounds is for how long the leader must respond promptly to a follower that was cut off for being late.
	probationRounds = 12
	// busyRoundsMax bounds the delay that the load of two servers excuses.
	busyRoundsMax = 4
	// padEveryRounds is the interval between padded pings. A path that drops one blocks the connection, so the pings
	// after it are late too.
	padEveryRounds = 4
)

// padding makes a message larger than a jumbo frame.
var padding = strings.Repeat("-", 9000)

// rateResponse records whether a response was prompt: whether it took at most half a round, plus what the load of
// the two servers explains. A request would also have waited for the responder's disk. That counts as far as the disk
// is much slower than this server's, and twice, because a pending write is half done on average.
func (t *Tracker) rateResponse(from string, age int, p Pong, took time.Duration) {
	diskWait := 2 * max(p.DiskWait-2*t.facts.SyncTime, 0)
	limit := t.roundTime/2 + min(t.facts.Busy+p.Busy, busyRoundsMax*t.roundTime)
	t.links[from] = t.links[from].withResponse(age, limit-took, diskWait)
}

// leaderLink returns the link with the latest leader, from its election on.
func (t *Tracker) leaderLink() link { return t.links[t.leader].since(t.round - t.electedRound) }

// hasDoubts reports whether this follower has a reason of its own to compare its leader with the other voters.
func (t *Tracker) hasDoubts() bool {
	return t.awaitsEntries || t.lostRounds > 0 && t.round > t.electedRound || t.leaderLink().lateIn(historyRounds) > 0
}

// comparesLinks reports whether this server has doubts, or has been pinged by a server that has.
func (t *Tracker) comparesLinks() bool { return t.hasDoubts() || len(t.doubts) > 0 }

// padIfDue pads ping now and then, unless the cell is idle and nobody has doubts. A server that is cut off pads each
// ping, so that a new connection does not look like a repair. Without a prompt majority there is no verdict to reach,
// and further packets would only make lossy connections stall more often.
func (t *Tracker) padIfDue(ping *Ping) {
	compares := t.comparesLinks()
	canJudge := t.formsMajority(func(id string) bool { return !t.links[id].isStillLate(1, historyRounds) })
	isDue := t.round-t.paddedRound >= padEveryRounds && (compares || t.logGrows) && canJudge
	if isDue || compares && (!t.compared || t.unprovenRounds > 0) {
		ping.Padding = padding
		t.paddedRound = t.round
	}
	t.compared = compares
}

// distrustsLeader reports whether the leader has been late, while this server forms a majority with prompter voters.
func (t *Tracker) distrustsLeader() bool {
	wasLate := t.leaderLink().lateIn(historyRounds/2) >= distrustFrom
	return (wasLate || t.confirmsDistrust()) && t.formsMajority(t.isPrompterThanLeader)
}

// confirmsDistrust reports whether another voter distrusts the leader, and this server has had a late ping or missed
// heartbeats. One such sign is enough, because a leader that loses packets may still reach one voter well by chance.
// With that voter it would keep its quorum, and then fence a healthy server that it reaches badly.
func (t *Tracker) confirmsDistrust() bool {
	missedHeartbeats := t.unheardRound > max(t.electedRound, t.round-historyRounds/2)
	distrusts := func(id string) bool { return t.pings[id].message.Distrusts }
	return (missedHeartbeats || t.leaderLink().lateIn(historyRounds/2) > 0) && slices.ContainsFunc(t.facts.Voters, distrusts)
}

func (t *Tracker) isPrompterThanLeader(id string) bool {
	return id != t.leader && t.links[id].isPrompterThan(t.leaderLink())
}

// consents reports whether this server would help to replace the leader. Its own link with the leader may be good, if
// those of too many other voters are not.
func (t *Tracker) consents() bool {
	admitsNoQuorum := t.leaderLink().lateIn(recentRounds) == 0 && t.round-t.quorumRound > recentRounds
	return t.leader != t.self && (t.distrustsLeader() || admitsNoQuorum)
}

// findsLeaderLate reports whether this voter asks to replace its leader, by rule 3.
func (t *Tracker) findsLeaderLate() bool {
	if t.facts.Leader == "" || !slices.Contains(t.facts.Voters, t.self) {
		return false
	}
	return t.distrustsLeader() && t.leaderLink().isOftenLate(replaceFrom) && t.formsMajority(func(id string) bool {
		return t.isPrompterThanLeader(id) && t.pings[id].message.ConsentTerm == t.facts.Term
	})
}

// recordReplacement records that a majority replaces the leader with the given id, unless its disk was late. This
// server's own pings may have been prompt, because each connection of a lossy node stalls by itself.
func (t *Tracker) recordReplacement(id string) {
	if t.links[id].since(historyRounds).slowDisk == 0 {
		t.replaced = received[string]{id, t.round}
	}
}

// leadsPromptly reports whether this server leads, and forms a majority with voters that have no doubts. A single voter
// has nobody to vouch for it.
func (t *Tracker) leadsPromptly() bool {
	return t.facts.Leader == t.self && len(t.facts.Voters) > 1 && t.formsMajority(func(id string) bool {
		ping := t.pings[id].message
		return ping.Hears == t.self && !ping.Doubts
	})
}

// judgeOwnLinks adds to status whether this follower is late itself, by rule 4.
func (t *Tracker) judgeOwnLinks(status *Status) {
	sincePrompt := t.round - t.promptRound
	// The report counts only from the next round on. If it ends a partition, the latest pings are prompt by then.
	if t.pongs[t.leader].message.LeadsPromptly {
		t.promptRound = t.round
	}
	switch {
	case sincePrompt <= strikesMax && t.isLateForMajority(cutOffFrom, 1):
		t.onProbation = true
	case sincePrompt > 2*historyRounds || !t.links[t.leader].isStillLate(1, probationRounds):
		t.onProbation = false
	}
	switch {
	case status.CutOff:
		t.unprovenRounds = historyRounds
	case t.unprovenRounds > 0 && t.links[t.leader].isStillLate(1, strikesMax):
		t.unprovenRounds-- // one response is no repair, because a lossy link has some too
	default:
		t.unprovenRounds = 0
	}
	if t.onProbation || t.unprovenRounds > 0 {
		status.CutOff = true
		status.Loss = cmp.Or(status.Loss, LostPromptness)
	}
	status.HasMajority = status.HasMajority && !t.onProbation
	status.Slow = !status.CutOff && sincePrompt <= strikesMax && t.isLateForMajority(reportFrom, historyRounds/2)
}

// isLateForMajority reports whether the link with the leader is late, and so are so many others that the rest is no
// majority. A link is late if it has had the given number of late pings, one of them within the given rounds.
func (t *Tracker) isLateForMajority(pings, within int) bool {
	isGood := func(id string) bool { return !t.links[id].isStillLate(pings, within) }
	knowsVoters := len(t.facts.Voters) > 0 // a new server learns them from its snapshot
	return knowsVoters && !isGood(t.leader) && !t.formsMajority(isGood)
}

// FindsLate reports whether the follower with the given id is late by rule 4, as this server sees it: its link is as bad
// as one that cuts a server off, while those with a majority are prompt. A leader that has just been replaced for its
// link needs no second verdict, because its clients have already waited for the first.
func (t *Tracker) FindsLate(id string) bool {
	switch {
	case id == t.leader || len(t.facts.Voters) == 1:
		return false
	case id == t.replaced.message && t.round-t.replaced.round <= PatienceRounds:
		return true
	case !t.links[id].isStillLate(cutOffFrom, recentRounds):
		return false
	}
	return t.formsMajority(func(voter string) bool {
		return t.links[voter].promptIn(historyRounds) >= strikesMax && t.links[voter].lateIn(historyRounds) < distrustFrom
	})
}
