// Package contact finds out whether a server takes part in the log promptly, and in both directions (P11). The package
// is not a stable API.
//
// Raft only needs the leader's connections to its followers. A worker also needs its own connection to the leader, for
// its proposals. A firewall can block either without the other, and neither Raft nor a lease notices: heartbeats show
// that the leader can dial out, and renewals that the worker can.
//
// So time is divided into rounds. In each round a follower pings its leader, and says whether it hears the leader. After
// a late response it has doubts, and pings all voters, which then ping each other too. Four rules follow from the pings:
//
//  1. A leader has a quorum while it forms a majority with the voters that hear it, ping it, and know no prompter
//     majority. Without a quorum it fences nobody for missed renewals, which may be its own fault.
//  2. A follower is cut off if it has lost one of the two directions while a leader has a quorum. It then gives up its
//     sessions, because the others can serve them. A follower that knows no leader with a quorum pings all voters, and learns from
//     them whether there is one. In an election or an outage no leader has a quorum, so nobody is cut off. A follower that
//     hears a leader but can dial no majority cannot ask, and is cut off too.
//  3. A voter that finds the leader late has it replaced, if it forms a majority with prompter voters that consent. The
//     leader has no part in that. If there is no such majority, no other leader would do better, and the leader stays.
//  4. A follower that finds most voters late, while the leader has a prompt majority, is late itself. It is cut off
//     until the leader has responded promptly for some time. The voters see the same from their side, and deny its
//     renewals, of which it may have seconds' worth on their way.
//
// All waits count rounds and not time, so a process that was paused does not blame the network. The findings are hints:
// a wrong one costs a fence or an election, which are safe at any time.
package contact

import (
	"maps"
	"slices"
	"time"
)

const (
	// recentRounds is for how many rounds a message counts as recent. Messages come at least once in a round, so one of
	// them may be late.
	recentRounds = 2
	// strikesMax is for how many further rounds a fault must last before a server acts on it.
	strikesMax = 4
	// strikesMaxForOneLink replaces strikesMax for a follower that has lost only the leader. A leader that loses packets
	// looks like that at first, so the other voters get the time to find it late.
	strikesMaxForOneLink = 10
	// PatienceRounds is how many rounds a direction may be silent.
	PatienceRounds = recentRounds + strikesMax
	// starvedRoundsMax is for how many rounds a follower may lack committed entries without receiving any. It is as long
	// as Raft's timeout for one request.
	starvedRoundsMax = 2 * PatienceRounds
)

// Ping is the request that servers send to each other.
type Ping struct {
	From string `json:"from"`
	// Applied is the index of the last entry in the sender's replica.
	Applied uint64 `json:"applied,omitempty"`
	// IsNew is true in the first rounds of the sender's process, which inherits no verdict on its replica.
	IsNew bool `json:"is_new,omitempty"`
	// Hears is the id of the leader whose messages reach the sender, or empty.
	Hears string `json:"hears,omitempty"`
	// Doubts is true if the sender's leader has been late. The recipient then compares its links too.
	Doubts bool `json:"doubts,omitempty"`
	// Distrusts is true if the sender also knows a majority that is prompter than its leader.
	Distrusts bool `json:"distrusts,omitempty"`
	// ConsentTerm is the term whose leader the sender would help to replace, or 0.
	ConsentTerm uint64 `json:"consent_term,omitempty"`
	// Replace is the id of that leader, once a majority consents. The recipient then takes part in the election.
	Replace string `json:"replace,omitempty"`
	// Padding tests whether large packets arrive. The response repeats it.
	Padding string `json:"padding,omitempty"`

	round int // in which the ping was sent; known only to the sender
}

// Pong is the response to a Ping.
type Pong struct {
	// QuorumTerm is the term of a leader with a quorum, or 0. That leader is the responder, or has just told it so.
	QuorumTerm uint64 `json:"quorum_term,omitempty"`
	// Leads is true if the responder is the leader.
	Leads bool `json:"leads,omitempty"`
	// Lag is the leader's verdict on the replica of the ping's sender.
	Lag Lag `json:"lag,omitempty"`
	// Commit is the responder's commit index.
	Commit uint64 `json:"commit,omitempty"`
	// Uncommitted counts the entries after Commit in the responder's log.
	Uncommitted uint64 `json:"uncommitted,omitempty"`
	// LeadsPromptly tells a server with doubts that the responder leads a majority which has none.
	LeadsPromptly bool `json:"leads_promptly,omitempty"`
	// Busy is the delay that the responder's load explains.
	Busy time.Duration `json:"busy,omitempty"`
	// DiskWait is for how long the responder's oldest pending write has lasted.
	DiskWait time.Duration `json:"disk_wait,omitempty"`
	Padding  string        `json:"padding,omitempty"`
}

// Facts is the state of this server's Raft at the start of a round.
type Facts struct {
	Leader string // the id of the leader that Raft knows, or empty
	Term   uint64
	Voters []string
	// LastContact is when a leader was last heard. Only its changes matter.
	LastContact time.Time
	// LastIndex is the end of this server's log, and Commit its commit index.
	LastIndex, Commit uint64
	// DiskBusy is true if this server's disk keeps it from storing more entries at present.
	DiskBusy bool
	// SyncTime is how long a write to this server's disk takes at present.
	SyncTime time.Duration
	// Traffic counts the bytes that this server's Raft has sent and received.
	Traffic uint64
	// Busy is the delay that this server's load explains. The Watch sets it.
	Busy time.Duration
}

// Loss says what a follower has lost. The zero value is no loss.
type Loss uint8

const (
	// LostInbound means that no message of a leader arrives.
	LostInbound Loss = iota + 1
	// LostOutbound means that the leader's messages arrive, but the leader responds to no ping.
	LostOutbound
	// LostEntries means that the leader's heartbeats arrive, but not its entries.
	LostEntries
	// LostPromptness means that messages arrive, but too many of them late.
	LostPromptness
)

// String describes the loss for an operator.
func (l Loss) String() string {
	switch l {
	case LostInbound:
		return "no message of a leader reaches this node's management port"
	case LostOutbound:
		return "this node cannot connect to the leader's management port"
	case LostEntries:
		return "the leader's heartbeats reach this node, but its entries do not"
	case LostPromptness:
		return "this node's link with the other nodes is slow, or loses packets"
	}
	return "this node takes part in the log"
}

// Status is the result of a round.
type Status struct {
	// Lag is the last verdict of a leader on this server's replica.
	Lag Lag
	// Loss is set once it has lasted for PatienceRounds, also in an outage of the whole cell. The server's replica may
	// then be out of date.
	Loss Loss
	// CutOff is true if the Loss is this server's own fault, by rule 2 or 4.
	CutOff bool
	// Slow is true if this server is late by its own fault, but too seldom to be cut off.
	Slow bool
	// HasMajority is true if this server exchanges pings with a majority of the voters, itself included, and is not cut
	// off for being late. Voters ping each other only when something is wrong.
	HasMajority bool
	// MayBeReplaced is true on a leader without a quorum, except in the first rounds of its term.
	MayBeReplaced bool
}

// received is a message, and the round in which it arrived.
type received[T any] struct {
	message T
	round   int
}

// Tracker applies the rules of this package to one server. It does no IO and reads no clock. It is not safe for
// concurrent use.
type Tracker struct {
	self      string
	roundTime time.Duration
	round     int
	facts     Facts // of the current round
	pings     map[string]received[Ping]
	pongs     map[string]received[Pong]
	links     map[string]link
	doubts    map[string]received[Ping] // each server's latest ping with Doubts

	leader       string // the latest leader that Raft has known
	leaderTerm   uint64
	electedRound int // the round in which this server learned of its election
	// quorumRound and promptRound are the last rounds in which the leader was known to have a quorum, and a prompt one.
	quorumRound, promptRound int
	awaitsEntries            bool // the leader has further entries, and none arrived in the last round
	onProbation              bool // this server is cut off by rule 4
	// unprovenRounds is for how long a late ping can still prolong a cut-off by rule 2.
	unprovenRounds int

	// replaced is the latest leader that a majority has replaced for its link, with the last round of that verdict.
	replaced received[string]

	logGrows    bool // several entries arrived in the last round
	compared    bool // the result of comparesLinks at the last ping
	paddedRound int  // the round of the last padded ping

	heardRound   int  // the last round before which a leader was heard
	unheardRound int  // the last round in which this follower knew a leader, and did not hear it
	hasPinged    bool // the last ping had recipients
	// lostRounds counts the consecutive rounds in which a direction was silent, and starvedRounds those in which
	// committed entries were missing and none arrived.
	lostRounds, starvedRounds int
	// strikes counts the rounds of the term strikesTerm in which this server was at fault.
	strikes     int
	strikesTerm uint64
	// lastQuorumTerm is the last term in which this server was a leader with a quorum.
	lastQuorumTerm uint64
}

// NewTracker returns the Tracker of the server with the id self, for rounds of the given length.
func NewTracker(self string, round time.Duration) *Tracker {
	return &Tracker{
		self: self, roundTime: round, promptRound: -historyRounds,
		pings: map[string]received[Ping]{}, pongs: map[string]received[Pong]{}, links: map[string]link{},
		doubts: map[string]received[Ping]{},
	}
}

// ReceivePing records another server's ping, and returns the response. The caller adds Busy and DiskWait.
func (t *Tracker) ReceivePing(p Ping) Pong {
	t.pings[p.From] = received[Ping]{p, t.round}
	if p.Doubts {
		t.doubts[p.From] = t.pings[p.From]
	}
	if p.Replace != "" && p.Replace != t.self {
		t.recordReplacement(p.Replace)
	}
	pong := Pong{
		Leads: t.facts.Leader == t.self, LeadsPromptly: p.Doubts && t.leadsPromptly(), Padding: p.Padding,
		Commit: t.facts.Commit, Uncommitted: t.facts.LastIndex - min(t.facts.Commit, t.facts.LastIndex),
	}
	if t.leaderLink().lateIn(1) == 0 { // what a late leader has said may no longer be true
		pong.QuorumTerm = t.quorumTerm()
	}
	return pong
}

// ReceivePong records a voter's response to a ping from NextPing, and how long the response took.
func (t *Tracker) ReceivePong(from string, ping Ping, p Pong, took time.Duration) {
	t.pongs[from] = received[Pong]{p, t.round}
	t.rateResponse(from, t.round-ping.round, p, took)
}

// Callers returns the ids of the servers whose pings have arrived lately.
func (t *Tracker) Callers() (ids []string) {
	for id := range t.pings {
		ids = append(ids, id)
	}
	slices.Sort(ids)
	return ids
}

// BeginRound judges the last round, and begins the next one. The caller then sends NextPing.
func (t *Tracker) BeginRound(f Facts) Status {
	if !f.LastContact.Equal(t.facts.LastContact) {
		t.heardRound = t.round
	}
	hasStored := f.LastIndex != t.facts.LastIndex
	t.logGrows = f.LastIndex > t.facts.LastIndex+1
	t.advanceRound()
	if f.Leader != "" && (f.Leader != t.leader || f.Term != t.leaderTerm) {
		t.leaderTerm = f.Term
		t.leader = f.Leader
		t.electedRound = t.round
	}
	t.facts = f
	if t.quorumTerm() != 0 || t.round == t.electedRound {
		t.quorumRound = t.round
	}
	if f.Leader == t.self {
		return t.judgeLeader()
	}
	return t.judgeFollower(hasStored)
}

// advanceRound counts a round, and forgets what has become too old.
func (t *Tracker) advanceRound() {
	t.round++
	dropOld(t.pings, t.round-recentRounds)
	dropOld(t.pongs, t.round-recentRounds)
	dropOld(t.doubts, t.round-historyRounds) // the pings of a late server have long gaps
	for id, l := range t.links {
		t.links[id] = l.aged()
		if l.sent == 0 {
			delete(t.links, id)
		}
	}
}

// dropOld deletes the messages that arrived before the round oldest.
func dropOld[T any](messages map[string]received[T], oldest int) {
	for id, m := range messages {
		if m.round < oldest {
			delete(messages, id)
		}
	}
}

// NextPing returns the ping of this round, and the ids of its recipients.
func (t *Tracker) NextPing() (ping Ping, to []string) {
	ping = Ping{From: t.self, IsNew: t.round <= PatienceRounds, Doubts: t.hasDoubts(), Distrusts: t.distrustsLeader(), round: t.round}
	t.padIfDue(&ping)
	if t.consents() {
		ping.ConsentTerm = t.facts.Term
	}
	if t.findsLeaderLate() {
		ping.Replace = t.leader
		t.recordReplacement(t.leader)
	}
	if t.hearsLeader() {
		ping.Hears = t.facts.Leader
	}
	to = []string{t.facts.Leader}
	if t.quorumTerm() == 0 || t.lostRounds > 0 || t.comparesLinks() {
		to = append(to, t.facts.Voters...)
		to = slices.AppendSeq(to, maps.Keys(t.doubts))
	}
	slices.Sort(to)
	to = slices.DeleteFunc(slices.Compact(to), func(id string) bool { return id == "" || id == t.self })
	t.hasPinged = len(to) > 0
	for _, id := range to {
		l := t.links[id]
		l.sent |= 1
		t.links[id] = l
	}
	return ping, to
}

func (t *Tracker) judgeLeader() Status {
	t.lostRounds = 0
	t.starvedRounds = 0
	t.awaitsEntries = false
	t.onProbation = false
	t.unprovenRounds = 0
	t.strikes = 0
	if t.quorumTerm() != 0 {
		t.lastQuorumTerm = t.facts.Term
		return Status{HasMajority: true}
	}
	// A new leader has no quorum yet either, and must fence its lost predecessor without delay.
	return Status{MayBeReplaced: t.lastQuorumTerm == t.facts.Term || t.round-t.electedRound >= strikesMax}
}

// judgeFollower judges a server that does not lead. hasStored is true if its log has changed in the last round.
func (t *Tracker) judgeFollower(hasStored bool) Status {
	fromLeader, responds := t.pongs[t.facts.Leader]
	t.awaitsEntries = !hasStored && !t.facts.DiskBusy && t.facts.LastIndex < fromLeader.message.Commit+fromLeader.message.Uncommitted
	switch {
	case hasStored || responds && t.facts.LastIndex >= fromLeader.message.Commit:
		t.starvedRounds = 0
	case t.facts.DiskBusy || fromLeader.message.DiskWait > t.roundTime:
	case responds || t.starvedRounds > 0 && t.reportedQuorumTerm() != 0: // what stops entries may stop padded responses too
		t.starvedRounds++
	}
	if t.facts.Leader != "" && !t.hearsLeader() {
		t.unheardRound = t.round
	}
	if t.hearsLeader() && responds {
		t.lostRounds = 0
		t.strikes = 0
	} else {
		t.lostRounds++
		t.assignBlame()
	}
	status := Status{HasMajority: t.hasMajority(), CutOff: t.hasStruckOut() || t.starvedRounds >= starvedRoundsMax}
	switch {
	case t.lostRounds >= strikesMax && t.hearsLeader():
		status.Loss = LostOutbound
	case t.lostRounds >= strikesMax:
		status.Loss = LostInbound
	case status.CutOff:
		status.Loss = LostEntries
	}
	t.judgeOwnLinks(&status)
	return status
}

func (t *Tracker) hasStruckOut() bool {
	if t.hasMajority() && t.unprovenRounds == 0 {
		return t.strikes >= strikesMaxForOneLink
	}
	return t.strikes >= strikesMax
}

// assignBlame adds a strike if this follower's lost link is its own fault, by rule 2.
func (t *Tracker) assignBlame() {
	if !t.hasPinged { // a server that has just started or joined lacks responses only because it has not asked
		return
	}
	if term := t.reportedQuorumTerm(); term != 0 {
		t.addStrike(term)
	} else if t.hearsLeader() && !t.formsMajority(t.responds) {
		t.addStrike(t.facts.Term)
	}
}

// addStrike counts a round in which this server was at fault, and returns the count. Each term begins a new count,
// because a new leader needs some rounds to reach all servers.
func (t *Tracker) addStrike(term uint64) int {
	if term != t.strikesTerm {
		t.strikesTerm = term
		t.strikes = 0
	}
	t.strikes++
	return t.strikes
}

func (t *Tracker) hearsLeader() bool {
	return t.facts.Leader != "" && t.facts.Leader != t.self && t.heardRound >= t.round-recentRounds
}

// quorumTerm returns the current term if this server is a leader with a quorum, or if its leader has said that it has one. Otherwise
// it returns 0.
func (t *Tracker) quorumTerm() uint64 {
	if t.facts.Leader != t.self {
		// A former leader repeats what it was told. Passing that on could keep a report alive in a circle.
		if fromLeader := t.pongs[t.facts.Leader].message; fromLeader.Leads {
			return fromLeader.QuorumTerm
		}
		return 0
	}
	if t.formsMajority(func(id string) bool { return t.pings[id].message.Hears == t.self && !t.pings[id].message.Distrusts }) {
		return t.facts.Term
	}
	return 0
}

// reportedQuorumTerm returns the highest QuorumTerm among the responses of the last round. Older responses do not count,
// so that the reports of a leader that has just stopped add up to fewer than strikesMax rounds.
func (t *Tracker) reportedQuorumTerm() (term uint64) {
	for _, pong := range t.pongs {
		if pong.round == t.round-1 {
			term = max(term, pong.message.QuorumTerm)
		}
	}
	return term
}

func (t *Tracker) hasMajority() bool {
	return t.formsMajority(func(id string) bool {
		_, calls := t.pings[id]
		return calls && t.responds(id)
	})
}

func (t *Tracker) responds(id string) bool {
	_, responds := t.pongs[id]
	return responds
}

// formsMajority reports whether this server and the voters that match are a majority of the voters.
func (t *Tracker) formsMajority(match func(id string) bool) bool {
	count := 0
	for _, id := range t.facts.Voters {
		if id == t.self || match(id) {
			count++
		}
	}
	return count > len(t.facts.Voters)/2
}
