package group

import (
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/baton-cluster/baton/internal/wire"
)

// queue holds pending proposals and cuts them into batches. It does no IO and no locking;
// the proposer does both.
//
// Invariant: at most one unit of a proposal is queued or in a batch at a time. A failed call
// could swap two units, and the commands would apply out of order.
//
// Light and bulk units wait in two lanes, whose batches take turns. So a small write waits for one entry of large
// writes, however many are queued (P9).
type queue struct {
	light, bulk []*unit
	bulkTurn    bool // the last batch was light
	commands    int  // remaining in all proposals, queued or in flight
	bytes       int
	// waiting and waitingBytes are the number and size of the commands in the lanes.
	waiting, waitingBytes int
	fewer                 int // a reduced limit on commands per batch, or 0; see requeueInHalves
}

// proposal is one Propose call.
type proposal struct {
	classifier Commands
	cmds       []*wire.Command
	sizes      []int
	results    []*wire.Result
	done       func([]*wire.Result, error)
	// forwarded is set if the proposal came from another node. After an unknown
	// outcome that node retries it, so this node only returns the error.
	forwarded bool
	since     time.Duration // when it was queued

	// Most proposals have one command. These fields let them do with one
	// allocation.
	first     unit
	oneSize   [1]int
	oneResult [1]*wire.Result
}

// unit is a run of a proposal's commands that goes into one entry.
type unit struct {
	g        *proposal
	from, to int
	bytes    int
	// alone is set if the unit must be sent in its own batch, because a batch
	// that contained it was refused as a whole.
	alone bool
	// bulk is set if a command, with those that follow it, has more than lightBytesMax.
	bulk bool
}

func (u *unit) commandCount() int { return u.to - u.from }

// batch becomes one entry, or one call to the leader.
type batch struct {
	units       []*unit
	bulk        bool // of all its units
	commands    int
	bytes       int
	term, round uint64 // of the route and of the proposer when the batch was taken
}

// commandList returns the batch's commands in order.
func (b *batch) commandList() []*wire.Command {
	cmds := make([]*wire.Command, 0, b.commands)
	for _, u := range b.units {
		cmds = append(cmds, u.g.cmds[u.from:u.to]...)
	}
	return cmds
}

// followersAwait reports whether followers wait to apply a command of the batch.
func (b *batch) followersAwait(classifier Commands) bool {
	for _, u := range b.units {
		for _, c := range u.g.cmds[u.from:u.to] {
			if classifier.FollowersAwait(c, u.g.forwarded) {
				return true
			}
		}
	}
	return false
}

// newProposal checks and measures cmds: BAD_REQUEST for a command that no node
// could apply, FRAME_TOO_LARGE for one over CommandBytesMax.
func newProposal(classifier Commands, cmds []*wire.Command, done func([]*wire.Result, error)) (*proposal, error) {
	g := &proposal{classifier: classifier, cmds: cmds, done: done}
	if len(cmds) == 1 {
		g.sizes, g.results = g.oneSize[:], g.oneResult[:0]
	} else {
		g.sizes, g.results = make([]int, len(cmds)), make([]*wire.Result, 0, len(cmds))
	}
	for i, c := range cmds {
		if !classifier.IsValidCommand(c) {
			return nil, wire.Errorf(wire.Code_BAD_REQUEST, "command %d of %d is invalid", i+1, len(cmds))
		}
		n := proto.Size(c)
		if n > CommandBytesMax {
			return nil, wire.Errorf(wire.Code_FRAME_TOO_LARGE, "a command of %d bytes is over the limit of %d", n, CommandBytesMax)
		}
		g.sizes[i] = n + commandOverheadBytes
	}
	return g, nil
}

// add queues a proposal, or refuses it with OVERLOADED: then nothing of it is
// proposed.
func (q *queue) add(g *proposal) error {
	bytes := 0
	for _, n := range g.sizes {
		bytes += n
	}
	// An empty queue accepts a proposal of any size.
	if q.commands > 0 && (q.commands+len(g.cmds) > PendingCommandsMax || q.bytes+bytes > PendingBytesMax) {
		return wire.Errorf(wire.Code_OVERLOADED, "%d commands are waiting for the log: slow down and try again", q.commands)
	}
	q.commands += len(g.cmds)
	q.bytes += bytes
	q.pushNextUnit(g, 0)
	return nil
}

// pushNextUnit queues the proposal's next unit: as many commands, starting at index
// from, as fit into one entry. The entry grows beyond wire.EntryBytesMax for commands that follow their predecessor.
func (q *queue) pushNextUnit(g *proposal, from int) {
	u := &g.first
	if from > 0 {
		u = new(unit)
	}
	*u = unit{g: g, from: from, to: from}
	chain := 0 // the bytes of the latest command, and of those that it follows
	for u.to < len(g.cmds) && u.commandCount() < q.commandsMax() {
		size := u.bytes + g.sizes[u.to]
		if u.commandCount() > 0 && size > wire.EntryBytesMax && (size > CommandBytesMax || !g.classifier.FollowsPrevious(g.cmds[u.to])) {
			break
		}
		if chain > 0 && !g.classifier.FollowsPrevious(g.cmds[u.to]) {
			chain = 0
		}
		chain += g.sizes[u.to]
		u.bulk = u.bulk || chain > lightBytesMax
		u.bytes += g.sizes[u.to]
		u.to++
	}
	lane := q.lane(u.bulk)
	*lane = append(*lane, u)
	q.adjustWaitingTotals(u, 1)
}

func (q *queue) lane(bulk bool) *[]*unit {
	if bulk {
		return &q.bulk
	}
	return &q.light
}

// adjustWaitingTotals adds a unit to the waiting totals (sign 1) or subtracts it (-1).
func (q *queue) adjustWaitingTotals(u *unit, sign int) {
	q.waiting += sign * u.commandCount()
	q.waitingBytes += sign * u.bytes
}

// empty reports whether nothing waits for a batch.
func (q *queue) empty() bool { return !q.hasBatch(true) }

// hasBatch reports whether takeBatch would return a batch.
func (q *queue) hasBatch(mayBeBulk bool) bool {
	return len(q.light) > 0 || mayBeBulk && len(q.bulk) > 0
}

// commandsMax is how many commands a batch may hold.
func (q *queue) commandsMax() int {
	if q.fewer > 0 {
		return q.fewer
	}
	return wire.EntryCommandsMax
}

// takeBatch removes a batch from the front of the lane whose turn it is, or returns nil if there
// is none. A batch holds at most commandsMax commands and EntryBytesMax bytes;
// a larger command gets its own batch.
func (q *queue) takeBatch(mayBeBulk bool) *batch {
	if !q.hasBatch(mayBeBulk) {
		return nil
	}
	b := &batch{bulk: mayBeBulk && len(q.bulk) > 0 && (q.bulkTurn || len(q.light) == 0)}
	q.bulkTurn = !b.bulk
	for lane := q.lane(b.bulk); len(*lane) > 0; {
		u := (*lane)[0]
		if len(b.units) > 0 && (u.alone || b.units[0].alone ||
			b.bytes+u.bytes > wire.EntryBytesMax || b.commands+u.commandCount() > q.commandsMax()) {
			break
		}
		b.units = append(b.units, u)
		b.bytes += u.bytes
		b.commands += u.commandCount()
		q.adjustWaitingTotals(u, -1)
		(*lane)[0] = nil
		*lane = (*lane)[1:]
	}
	return b
}

// distributeResults distributes a batch's results, one per command, to its proposals, and
// returns the finished proposals. A proposal with further commands goes to the
// back of the queue.
func (q *queue) distributeResults(b *batch, results []*wire.Result) []*proposal {
	if q.fewer *= 2; q.fewer >= wire.EntryCommandsMax {
		q.fewer = 0
	}
	finished := make([]*proposal, 0, len(b.units))
	for _, u := range b.units {
		u.g.results = append(u.g.results, results[:u.commandCount()]...)
		results = results[u.commandCount():]
		q.releaseUnit(u)
		if u.to < len(u.g.cmds) {
			q.pushNextUnit(u.g, u.to)
			continue
		}
		finished = append(finished, u.g)
	}
	return finished
}

// requeue puts a batch of unknown outcome back in front. It returns the proposals
// that came from other nodes, which get the error instead.
func (q *queue) requeue(b *batch) []*proposal {
	var told []*proposal
	var kept []*unit
	for _, u := range b.units {
		if u.g.forwarded {
			told = append(told, u.g)
			q.releaseRestOfProposal(u)
			continue
		}
		kept = append(kept, u)
	}
	q.putBack(b.bulk, kept)
	return told
}

// handleRefusedBatch handles a batch that was refused as a whole. If it had one unit,
// refuse returns that unit's proposal as failed. Otherwise each unit is retried
// in its own batch, so that one bad command does not fail the others.
func (q *queue) handleRefusedBatch(b *batch) []*proposal {
	if len(b.units) == 1 {
		q.releaseRestOfProposal(b.units[0])
		return []*proposal{b.units[0].g}
	}
	for _, u := range b.units {
		u.alone = true
	}
	q.putBack(b.bulk, b.units)
	return nil
}

// requeueInHalves requeues a batch whose results did not fit into the leader's response. The batch
// took effect, and its commands return the same results again. The next batch has half as
// many commands, and each success doubles the limit.
func (q *queue) requeueInHalves(b *batch) {
	q.fewer = max(1, min(b.commands, q.commandsMax())/2)
	if u := b.units[0]; len(b.units) == 1 && u.commandCount() > 1 {
		u.to = u.from + min(q.fewer, u.commandCount()/2) // the rest of the proposal becomes its next unit
		u.bytes = 0
		for _, n := range u.g.sizes[u.from:u.to] {
			u.bytes += n
		}
	}
	q.putBack(b.bulk, b.units)
}

// putBack puts units of a batch in front of their lane.
func (q *queue) putBack(bulk bool, units []*unit) {
	for _, u := range units {
		q.adjustWaitingTotals(u, 1)
	}
	lane := q.lane(bulk)
	*lane = append(units, *lane...)
}

// takeForwarded removes the waiting proposals that came from other nodes.
func (q *queue) takeForwarded() []*proposal {
	return q.takeProposals(func(g *proposal) bool { return g.forwarded })
}

// takeAll empties the queue.
func (q *queue) takeAll() []*proposal {
	return q.takeProposals(func(*proposal) bool { return true })
}

// takeProposals removes the waiting proposals that match.
func (q *queue) takeProposals(match func(*proposal) bool) (taken []*proposal) {
	take := func(u *unit) bool {
		if !match(u.g) {
			return false
		}
		taken = append(taken, u.g)
		q.adjustWaitingTotals(u, -1)
		q.releaseRestOfProposal(u)
		return true
	}
	q.light = slices.DeleteFunc(q.light, take)
	q.bulk = slices.DeleteFunc(q.bulk, take)
	return taken
}

// releaseUnit subtracts a finished unit from the queue's totals.
func (q *queue) releaseUnit(u *unit) {
	q.commands -= u.commandCount()
	q.bytes -= u.bytes
}

// releaseRestOfProposal subtracts a unit and the rest of its proposal from the queue's totals.
func (q *queue) releaseRestOfProposal(u *unit) {
	q.releaseUnit(u)
	for _, n := range u.g.sizes[u.to:] {
		q.commands--
		q.bytes -= n
	}
}
