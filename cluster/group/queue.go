package group

import (
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/baton-cluster/baton/internal/wire"
)

// queue holds pending proposals and cuts them into batches. It does no IO and no locking; the proposer does both.
//
// A proposal is split into units: runs of consecutive commands that fit into one entry. Invariant: at most one unit of
// a proposal is queued or in flight at a time. Otherwise a retry could swap two units, and the commands would be
// applied out of order.
//
// Units wait in two FIFO lanes: bulk for units with large commands (see unit.bulk), and light for all others. Batches
// are taken from the two lanes in turn. So a small write waits for one entry of large writes, however many are queued
// (P9).
type queue struct {
	light, bulk []*unit
	// bulkTurn is true if the next batch should come from the lane of large commands, because the last batch did not.
	bulkTurn bool
	// commands and bytes are the number and size of all accepted commands that have no result yet, whether they are
	// queued or in flight.
	commands int
	bytes    int
	// waiting and waitingBytes are the number and size of the commands in the lanes light and bulk, which are ready to
	// be taken into a batch.
	waiting, waitingBytes int
	// fewer, if not 0, is a temporarily lower limit on the commands per batch. It is set after the results of a batch
	// were too large for one response; see requeueInHalves.
	fewer int
}

// proposal holds the commands of one call of Propose, and collects their results.
type proposal struct {
	classifier Commands
	cmds       []*wire.Command
	sizes      []int
	results    []*wire.Result
	done       func([]*wire.Result, error)
	// forwarded is true if a follower has sent the proposal to this node as leader. If the outcome is unknown, this
	// node returns an error instead of retrying, because the follower retries.
	forwarded bool
	// since is the time, on the proposer's clock, at which the proposal was queued.
	since time.Duration

	// first, oneSize and oneResult are inline storage for the proposal's first unit, and for the slices sizes and
	// results if there is only one command. Most proposals have one command, and so need only one allocation.
	first     unit
	oneSize   [1]int
	oneResult [1]*wire.Result
}

// unit is the part of a proposal that goes into one log entry: the consecutive commands g.cmds[from:to].
type unit struct {
	g        *proposal
	from, to int
	bytes    int
	// alone is set if the unit must be sent in its own batch, because a batch
	// that contained it was refused as a whole.
	alone bool
	// bulk is true if the unit has a command larger than lightBytesMax. Commands that must share an entry
	// (Commands.FollowsPrevious) count as one command here.
	bulk bool
}

func (u *unit) commandCount() int { return u.to - u.from }

// batch is a group of commands, from one or more proposals, that is sent as a whole: the leader appends it as one log
// entry, and a follower forwards it in one call.
type batch struct {
	units []*unit
	// bulk is true if the batch was taken from the lane of large commands. A batch never mixes units of the two lanes.
	bulk     bool
	commands int
	bytes    int
	// term and round are the values of route.term and proposer.round when the batch was taken from the queue. They keep
	// a delayed batch from taking effect in a later term, or after its own retry; see forward.go.
	term, round uint64
}

// commandList returns the batch's commands in order.
func (b *batch) commandList() []*wire.Command {
	cmds := make([]*wire.Command, 0, b.commands)
	for _, u := range b.units {
		cmds = append(cmds, u.g.cmds[u.from:u.to]...)
	}
	return cmds
}

// arrivalGap returns the time between the arrivals of the batch's first and last proposal.
func (b *batch) arrivalGap() time.Duration {
	return b.units[len(b.units)-1].g.since - b.units[0].g.since
}

// followersAwait reports whether the batch has a command that some follower is waiting to apply, so that the leader
// should announce the commit at once; see Commands.FollowersAwait.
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

// newProposal validates cmds, computes their encoded sizes, and returns them as a proposal. It fails with BAD_REQUEST
// if a command is invalid, and with FRAME_TOO_LARGE if a command is larger than CommandBytesMax.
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

// add queues a proposal. If the queue would exceed PendingCommandsMax or PendingBytesMax, add fails with OVERLOADED and
// queues none of the proposal's commands.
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

// pushNextUnit queues the next unit of the proposal g: as many commands as fit into one entry, starting at
// g.cmds[from]. A unit normally ends at wire.EntryBytesMax. It may grow up to CommandBytesMax to keep together commands
// that must share an entry (Commands.FollowsPrevious).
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

// adjustWaitingTotals updates q.waiting and q.waitingBytes when the unit u enters a lane (sign is 1) or leaves it (sign
// is -1).
func (q *queue) adjustWaitingTotals(u *unit, sign int) {
	q.waiting += sign * u.commandCount()
	q.waitingBytes += sign * u.bytes
}

// empty reports whether no command is waiting to be taken into a batch. Batches may still be in flight.
func (q *queue) empty() bool { return !q.hasBatch(true) }

// hasBatch reports whether takeBatch would return a batch. If mayBeBulk is false, the lane of large commands is
// ignored.
func (q *queue) hasBatch(mayBeBulk bool) bool {
	return len(q.light) > 0 || mayBeBulk && len(q.bulk) > 0
}

// mayWaitForBatchDelay reports whether the waiting commands are few and small, and are all writes of sessions.
func (q *queue) mayWaitForBatchDelay() bool {
	if q.waiting >= batchDelayCommandsMax || len(q.bulk) > 0 {
		return false
	}
	for _, u := range q.light {
		for _, c := range u.g.cmds[u.from:u.to] {
			if u.g.classifier.WrittenSession(c) == "" {
				return false
			}
		}
	}
	return true
}

// commandsMax is how many commands a batch may hold.
func (q *queue) commandsMax() int {
	if q.fewer > 0 {
		return q.fewer
	}
	return wire.EntryCommandsMax
}

// takeBatch removes the next batch from the queue, or returns nil if no command is waiting. It alternates between the
// lanes of small and of large commands, and ignores the latter if mayBeBulk is false. A batch holds at most commandsMax
// commands and wire.EntryBytesMax bytes; a larger unit gets a batch of its own.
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

// requeue puts a batch whose outcome is unknown back at the front of the queue, to be sent again. Proposals that
// followers have forwarded are dropped instead, because the followers retry them. requeue returns these proposals, and
// the caller must fail them.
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

// handleRefusedBatch handles a batch that has failed with an error that a retry would repeat. If the batch holds
// commands of only one proposal, handleRefusedBatch drops that proposal and returns it, and the caller must fail it.
// Otherwise it requeues each proposal's commands for a batch of their own, so that one bad command does not fail the
// other proposals.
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

// requeueInHalves requeues a batch whose results did not fit into the leader's response, and halves the limit on
// commands per batch. The batch has taken effect, but its commands are idempotent, so sending them again fetches their
// results. Each later success doubles the limit again.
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

// putBack returns units from a failed batch to the front of the queue: to the lane of large commands if bulk is true,
// otherwise to the lane of small commands.
func (q *queue) putBack(bulk bool, units []*unit) {
	for _, u := range units {
		q.adjustWaitingTotals(u, 1)
	}
	lane := q.lane(bulk)
	*lane = append(units, *lane...)
}

// takeForwarded removes and returns the queued proposals that followers have forwarded to this node. Proposals in
// flight are not affected.
func (q *queue) takeForwarded() []*proposal {
	return q.takeProposals(func(g *proposal) bool { return g.forwarded })
}

// takeAll removes and returns all queued proposals. Proposals in flight are not affected.
func (q *queue) takeAll() []*proposal {
	return q.takeProposals(func(*proposal) bool { return true })
}

// takeProposals removes and returns the queued proposals for which the function match returns true.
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

// releaseUnit subtracts the commands of a finished unit from q.commands and q.bytes, the totals that limit the queue.
func (q *queue) releaseUnit(u *unit) {
	q.commands -= u.commandCount()
	q.bytes -= u.bytes
}

// releaseRestOfProposal subtracts the commands of u, and all later commands of the same proposal, from q.commands and
// q.bytes. It is called when the proposal fails.
func (q *queue) releaseRestOfProposal(u *unit) {
	q.releaseUnit(u)
	for _, n := range u.g.sizes[u.to:] {
		q.commands--
		q.bytes -= n
	}
}
