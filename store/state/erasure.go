package state

import (
	"cmp"
	"slices"
	"time"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/table"
)

// Replies and pushes are copies of a session's data that outlast a deletion. The sweep of an erasure visits them in
// bounded steps, and removes those that no retry and no listener needs any more (P10).

// Erasures holds the one row with the state of the cell's erasures. There is none before the first erasure.
var Erasures = table.Declare(&table.Table[wire.Erasure]{
	ID: 150, Name: "erasure", Key: singleton[wire.Erasure], Code: table.Message[wire.Erasure], Cached: true,
})

// Erasure returns the state of the cell's erasures, or nil.
func (r *Reader) Erasure() *wire.Erasure { return Erasures.Get(r, nil) }

// EraseWithin returns how long deleted data may stay in the files of a running node.
func (r *Reader) EraseWithin() time.Duration {
	return cmp.Or(time.Duration(r.cluster.GetEraseWithinUs())*time.Microsecond, wire.EraseWithinDefault)
}

// MessageErased is the message of a reply whose content an erasure has removed.
const MessageErased = "the call has taken effect, and its reply was erased"

// One step of a sweep visits at most sweepStepRows rows, or about sweepStepBytes of replies and pushes (S6).
const (
	sweepStepRows  = 512
	sweepStepBytes = 1 << 20
)

// sweepStep counts the work of one step.
type sweepStep struct{ Size }

func (s *sweepStep) visit(bytes int) { s.Size = s.Plus(Size{1, bytes}) }

func (s *sweepStep) isFull() bool { return s.Count >= sweepStepRows || s.Bytes >= sweepStepBytes }

// EraseRecords does one step of a sweep, from the key from on. It removes the replies from the idempotency records of
// ended sessions that were made up to cutoffUS, a time of entries. The records stay, so that no call runs twice. It also
// removes the records with replies that a handoff has left behind. next is nil after the last record.
func (tx *Tx) EraseRecords(from table.Key, cutoffUS uint64) (next table.Key) {
	var step sweepStep
	var candidates []*Record
	for v := range Records.Scan(tx, table.Range{From: from}) {
		if step.isFull() {
			next = Records.Key(nil, v)
			break
		}
		step.visit(v.charge())
		if hasContent(v.Payload, v.Message) && v.UntilUS <= cutoffUS+RecordLifeUS {
			candidates = append(candidates, v)
		}
	}
	for _, v := range candidates {
		switch {
		case tx.Cells().hasGivenAway(wire.SlotOf(v.Session)):
			// The whole record goes: if the slot returns, an empty record would win over the other cell's copy.
			Records.Delete(tx, v)
		case tx.hasEnded(v.Session, v.FirstEpoch):
			v.Code, v.Message, v.Payload = wire.Code_SESSION_CLOSED, MessageErased, nil
			Records.Put(tx, v)
		}
	}
	return next
}

func hasContent(payload []byte, message string) bool {
	return len(payload) > 0 || message != "" && message != MessageErased
}

// hasEnded reports whether this cell knows that the session with an id and a first epoch has ended.
func (r *Reader) hasEnded(id string, firstEpoch uint64) bool {
	if s := r.Header(id); s != nil {
		return s.FirstEpoch != firstEpoch
	}
	_, elsewhere := r.Cells().OtherCellOf(id)
	return !elsewhere
}

// hasGivenAway reports whether a slot is another cell's, and no handoff or recovery of this cell needs its records.
func (c Cells) hasGivenAway(slot uint32) bool {
	if !c.Enabled() || c.Recovering() || c.Own().GetOutgoing().Contains(slot) || c.Own().GetIncoming().Contains(slot) {
		return false
	}
	claim := c.ClaimOn(slot)
	return claim.Known && claim.Cell != c.ID()
}

// EraseLastPushes is EraseRecords for the pushes of ended sessions.
func (tx *Tx) EraseLastPushes(from table.Key, cutoffUS uint64) (next table.Key) {
	var step sweepStep
	for !step.isFull() {
		var p *lastPushes
		for p = range lastPushesTable.Scan(tx, table.Range{From: from}) {
			break
		}
		if p == nil {
			return nil
		}
		from = lastPushesTable.Key(nil, p)
		isDue := func() bool { return p.log.all.Count > 0 && p.log.oldestUS <= cutoffUS+PushLifeUS }
		step.visit(0)
		for isDue() {
			before := p.log.all.Bytes
			p.log.removeOldest(tx)
			step.visit(before - p.log.all.Bytes)
			if step.isFull() {
				break
			}
		}
		if p.log.all.Count == 0 {
			lastPushesTable.Delete(tx, p)
		} else {
			lastPushesTable.Put(tx, p)
		}
		if !isDue() {
			from = from.Next()
		}
	}
	return from
}

// EraseNodeReplies is EraseRecords for the replies to nodes in open sessions. A node acknowledges a reply only with its
// next call to the session, which may never come. The content goes after wire.RecordLife, like that of an idempotency record.
func (tx *Tx) EraseNodeReplies(from table.Key) (next table.Key) {
	var step sweepStep
	var ids []string
	for s := range Sessions.Scan(tx, table.Range{From: from}) {
		if step.isFull() {
			next = Sessions.Key(nil, s)
			break
		}
		bytes := 0
		for _, w := range s.Windows {
			if w.IsOfNode() {
				bytes += w.Replies.Bytes
			}
		}
		step.visit(bytes)
		if bytes > 0 {
			ids = append(ids, s.ID)
		}
	}
	for _, id := range ids {
		s := tx.Edit(id)
		for i := range s.Windows {
			if s.Windows[i].IsOfNode() {
				tx.eraseOldReplies(s, &s.Windows[i])
			}
		}
	}
	return next
}

func (tx *Tx) eraseOldReplies(s *Session, w *Window) {
	for _, p := range slices.Collect(repliesOf(tx, s, w.Client)) {
		before := p.Size()
		switch {
		case !hasContent(p.Payload, p.Message):
			continue
		case p.MadeUS == 0: // it is from feature level 1, and may be recent
			p.MadeUS = tx.EntryTimeUS()
		case p.MadeUS+RecordLifeUS <= tx.EntryTimeUS():
			p.Code, p.Message, p.Payload = wire.Code_REPLY_GONE, "", nil
		default:
			continue
		}
		replies.In(&s.Rows).Put(tx, p)
		w.Replies = w.Replies.Minus(before).Plus(p.Size())
	}
}
