package lease

import (
	"slices"
	"time"
)

const (
	// pollSlack is added to the expected expiry of promises, so that the next round
	// does not start just too early and need repeating.
	pollSlack = time.Millisecond
	// pollRetry is the initial timeout of a round. It doubles after each round with too
	// few responses, up to T/2 or pollRound, whichever is longer, because the round
	// trip to the servers may take that long.
	pollRetry = 50 * time.Millisecond
	pollRound = 400 * time.Millisecond
)

// Request is a request from a Poll to one server.
type Request struct {
	Server      string
	Incarnation uint64
	// Withdraw requests a permanent withdrawal. Otherwise the request only queries the
	// remaining time of the promise.
	Withdraw bool
	round    int
}

// Conditions holds the leader's inputs to Poll.Step.
type Conditions struct {
	// Dead is true if there is evidence besides missed renewals: gossip reports the worker
	// dead, its management port refuses connections, its machine is silent, or an operator ordered
	// the fence. Without it the poll waits for Patience(T) after the promises expire.
	Dead bool
	T    time.Duration
	// Paused is the sum of the pauses of the leader's process so far. They do not count towards that wait.
	Paused time.Duration
	// MayFence is true if the poll's configuration is current, no change of voters is
	// pending, and Earlier is complete (L4).
	MayFence bool
	// Earlier are former sets of voters that may still support a lease.
	Earlier [][]string
}

// PollState is the progress of a Poll.
type PollState uint8

const (
	// PollRuns: promises are still valid, or not yet known.
	PollRuns PollState = iota
	// PollAlive: a majority has renewed its promises since the poll began, so the
	// worker is healthy. The poll can be abandoned without harm to the worker.
	PollAlive
	// PollExpired: a majority has no promise left, and the poll waits for
	// Conditions.Dead, for Patience(T), or for Conditions.MayFence.
	PollExpired
	// PollWithdrawing: withdrawals have been requested, so the poll must be finished: a
	// single withdrawal makes the worker register again. If a majority renewed its
	// promises before the requests arrived, the poll goes back to waiting.
	PollWithdrawing
	// PollAgreed: a majority has withdrawn. The incarnation may be fenced.
	PollAgreed
)

// response is the latest response of one server.
type response struct {
	Promise
	// The server's promise expires between earliest and runsOut on the leader's clock. The
	// exact time is unknown, because the server computed the remaining time somewhere between
	// the request and the response.
	earliest, runsOut time.Duration
	round             int
	requested         bool // a withdrawal was requested in that round
}

func (a response) hasNoPromise() bool { return a.Left == 0 || a.Withdrawn }

// isValidInRound reports whether the response is valid in the given round. A withdrawal is
// valid in every round.
func (a response) isValidInRound(round int) bool { return a.Withdrawn || a.round == round }

// Poll is a leader's attempt to fence one incarnation (L2). In each round it queries
// every voter for the remaining time of its promise, and schedules the next round for
// when a majority's promises will have expired. It requests withdrawals only after a
// majority has reported no promise in a single round, so an abandoned poll or a lost
// leader does not harm a healthy worker. Not safe for concurrent use.
type Poll struct {
	incarnation uint64
	config      uint64
	voters      []string
	earlier     [][]string
	began       time.Duration

	round     int
	started   time.Duration // when the round began
	wait      time.Duration // the timeout of a round
	next      time.Duration // when the next round is due
	responses map[string]response
	// out is when the poll first saw that the promises of a majority had expired, less Conditions.Paused.
	// It is valid if isOut is set.
	out         time.Duration
	isOut       bool
	withdrawing bool
	t           time.Duration
}

// NewPoll begins a poll among the voters of configuration config.
func NewPoll(now time.Duration, incarnation, config uint64, voters []string) *Poll {
	return &Poll{
		incarnation: incarnation, config: config, voters: slices.Clone(voters), began: now, next: now, wait: pollRetry,
		responses: make(map[string]response, len(voters)),
	}
}

// VoterConfig returns the voter configuration in which withdrawals are counted.
func (p *Poll) VoterConfig() uint64 { return p.config }

// State returns the state of the poll.
func (p *Poll) State() PollState {
	switch {
	case p.blocksLease(func(a response) bool { return a.Withdrawn }):
		return PollAgreed
	case p.withdrawing:
		return PollWithdrawing
	case p.isOut:
		return PollExpired
	case p.hasMajority(func(a response) bool { return !a.hasNoPromise() && !a.Quiet && p.wasRenewed(a) }):
		return PollAlive
	}
	return PollRuns
}

// wasRenewed reports whether a promise was made after the poll began. An idle worker's promises last for Patience.
func (p *Poll) wasRenewed(a response) bool {
	return a.earliest > p.began+Patience(p.t)+pollSlack
}

// hasMajority reports whether the responses of a majority of the voters match.
func (p *Poll) hasMajority(match func(response) bool) bool {
	return p.countMatchingVoters(p.voters, match) >= Majority(len(p.voters))
}

func (p *Poll) countMatchingVoters(voters []string, match func(response) bool) (n int) {
	for _, v := range voters {
		if a, ok := p.responses[v]; ok && match(a) {
			n++
		}
	}
	return n
}

// blocksLease reports whether the servers with matching responses suffice to prevent any
// lease: a majority of the current voters, and so many of each former set of voters that the
// rest of that set is not a majority.
func (p *Poll) blocksLease(match func(response) bool) bool {
	for _, voters := range p.earlier {
		if p.countMatchingVoters(voters, match) < blockingMinority(len(voters)) {
			return false
		}
	}
	return p.hasMajority(match)
}

// blockingMinority returns the smallest number of n voters without which the rest is not a
// majority.
func blockingMinority(n int) int { return n - Majority(n) + 1 }

// servers returns the current voters, followed by the other members of earlier sets.
func (p *Poll) servers() []string {
	all := slices.Clone(p.voters)
	for _, voters := range p.earlier {
		for _, v := range voters {
			if !slices.Contains(all, v) {
				all = append(all, v)
			}
		}
	}
	return all
}

// Step returns the requests to send now, in the order of the voters, and the latest
// time for the next Step. Call Step after each ReceivePromise as well.
func (p *Poll) Step(now time.Duration, k Conditions) (reqs []Request, wake time.Duration) {
	p.t, p.earlier = k.T, k.Earlier
	late := false
	switch {
	case p.State() == PollAgreed:
		return nil, now + pollRetry
	case p.blocksLease(func(a response) bool { return a.hasNoPromise() && a.isValidInRound(p.round) }):
		if !p.isOut {
			p.out, p.isOut = now-k.Paused, true
		}
		if at := p.out + k.Paused + StretchForDrift(Patience(k.T)); !k.Dead && now < at {
			p.next = at // no other evidence of death: wait longer, then poll again
		} else if k.MayFence && now < p.next {
			p.withdrawing = true
			return p.requestWithdrawals(), p.next
		}
		late = now >= p.next
	default:
		p.scheduleRound(now)
	}
	if now < p.next {
		return nil, p.next
	}
	return p.startRound(now, late), p.next
}

// scheduleRound schedules the next round for when enough promises will have expired,
// according to this round's responses.
func (p *Poll) scheduleRound(now time.Duration) {
	next, ok := p.expiryTime(p.voters, Majority(len(p.voters)))
	for _, voters := range p.earlier {
		at, known := p.expiryTime(voters, blockingMinority(len(voters)))
		next, ok = max(next, at), ok && known
	}
	if !ok {
		return // wait for more responses until p.next
	}
	p.next = next + pollSlack
	p.isOut = p.isOut && p.next <= now
	p.withdrawing = p.withdrawing && p.isOut
}

// expiryTime returns when the promises of need voters will have expired. ok is false if
// fewer have responded.
func (p *Poll) expiryTime(voters []string, need int) (at time.Duration, ok bool) {
	var ends []time.Duration
	for _, v := range voters {
		if a, ok := p.responses[v]; ok && a.isValidInRound(p.round) {
			ends = append(ends, a.runsOut)
		}
	}
	if len(ends) < need {
		return 0, false
	}
	slices.Sort(ends)
	return ends[need-1], true
}

// startRound starts the next round. It doubles the timeout if the last round's
// responses were too few or too late.
func (p *Poll) startRound(now time.Duration, late bool) []Request {
	if p.round > 0 && (late || !p.blocksLease(func(a response) bool { return a.isValidInRound(p.round) })) {
		p.wait = min(2*p.wait, max(pollRound, p.t/2))
	}
	p.round++
	p.started, p.next = now, now+p.wait
	servers := p.servers()
	reqs := make([]Request, 0, len(servers))
	for _, v := range servers {
		reqs = append(reqs, Request{Server: v, Incarnation: p.incarnation, round: p.round})
	}
	return reqs
}

// requestWithdrawals returns a withdrawal request for each server that reported no
// promise in this round and has not been sent such a request yet.
func (p *Poll) requestWithdrawals() []Request {
	var reqs []Request
	for _, v := range p.servers() {
		a, ok := p.responses[v]
		if !ok || a.round != p.round || !a.hasNoPromise() || a.Withdrawn || a.requested {
			continue
		}
		a.requested = true
		p.responses[v] = a
		reqs = append(reqs, Request{Server: v, Incarnation: p.incarnation, Withdraw: true, round: p.round})
	}
	return reqs
}

// ReceivePromise records a server's response to a request from Step. Call Step afterwards. A
// response that arrives after its round is ignored, unless it is a withdrawal.
func (p *Poll) ReceivePromise(now time.Duration, req Request, got Promise) {
	if old := p.responses[req.Server]; old.Withdrawn || req.round != p.round && !got.Withdrawn {
		return
	}
	p.responses[req.Server] = response{
		Promise: got, earliest: p.started + got.Left, runsOut: now + got.Left, round: req.round, requested: req.Withdraw,
	}
}
