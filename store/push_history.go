package store

import (
	"cmp"
	"time"

	"github.com/tidwall/btree"

	"github.com/baton-cluster/baton/internal/wire"
)

// The push history holds recent pushes for listeners that resume. It drops its oldest pushes to make
// room, and never causes a refusal: its limit derives from the byte budget, but it is not charged.
// Like an idempotency record, a push names its session by the first epoch, and stays until it expires.
// So a listener can still read the last pushes of a session that has just ended.

const (
	pastPushLifeUS = uint64(wire.PastPushLife / time.Microsecond)
	// pastPushSweepMax bounds how many pushes one entry's sweep removes (S6).
	pastPushSweepMax = 4096
)

// pastPush is a wire.PastPush. Immutable.
type pastPush struct {
	firstEpoch, seq   uint64
	position, untilUS uint64
	payload           []byte
}

func lessPushAge(a, b *pastPush) bool {
	return cmp.Or(cmp.Compare(a.position, b.position), cmp.Compare(a.firstEpoch, b.firstEpoch), cmp.Compare(a.seq, b.seq)) < 0
}

func (p *pastPush) size() uint64 { return uint64(len(p.payload) + wire.PastPushOverheadBytes) }

func (p *pastPush) proto() *wire.PastPush {
	return &wire.PastPush{Position: p.position, FirstEpoch: p.firstEpoch, UntilUs: p.untilUS, Push: &wire.Push{Seq: p.seq, Payload: p.payload}}
}

func (h *hasher) hashPastPush(p *pastPush) uint64 {
	h.start(tagPastPush, p.firstEpoch)
	h.addUint64(p.seq)
	h.addUint64(p.position)
	h.addUint64(p.untilUS)
	h.addBytes(p.payload)
	return h.sum()
}

// sessionPushes is the history of one session. Invariant: list is not empty, has consecutive seqs,
// and ends with the session's last push (I3).
type sessionPushes struct {
	list         []*pastPush
	payloadBytes int
}

// pushHistory is the table of past pushes.
type pushHistory struct {
	byAge        *btree.BTreeG[*pastPush]
	byFirstEpoch map[uint64]*sessionPushes
	bytes        uint64
	// pushed holds the ids of the sessions that pushed in the last entry. It is not replicated state.
	pushed []string
}

func newPushHistory() pushHistory {
	return pushHistory{byAge: btree.NewBTreeGOptions(lessPushAge, btree.Options{NoLocks: true}), byFirstEpoch: map[uint64]*sessionPushes{}}
}

// add appends p to its session's history, and returns that history.
func (t *pushHistory) add(p *pastPush) *sessionPushes {
	own := t.byFirstEpoch[p.firstEpoch]
	if own == nil {
		own = &sessionPushes{}
		t.byFirstEpoch[p.firstEpoch] = own
	}
	own.list = append(own.list, p)
	own.payloadBytes += len(p.payload)
	t.byAge.Load(p)
	t.bytes += p.size()
	return own
}

// removeOldest removes and returns the oldest push of a session that has a history.
func (t *pushHistory) removeOldest(firstEpoch uint64) *pastPush {
	own := t.byFirstEpoch[firstEpoch]
	p := own.list[0]
	own.list[0] = nil
	own.payloadBytes -= len(p.payload)
	if own.list = own.list[1:]; len(own.list) == 0 {
		delete(t.byFirstEpoch, firstEpoch)
	}
	t.byAge.Delete(p)
	t.bytes -= p.size()
	return p
}

// replacePushHistory gives an imported session its history. The cell may have an older one from an earlier stay.
func (s *Store) replacePushHistory(r *row, pushes []*wire.Push) {
	for s.pushes.byFirstEpoch[r.firstEpoch] != nil {
		s.sum ^= s.h.hashPastPush(s.pushes.removeOldest(r.firstEpoch))
	}
	for i, p := range pushes {
		s.rememberPush(r, r.pushNext-uint64(len(pushes)-i), p.GetPayload())
	}
}

// rememberPush adds the session's next push to the history, and drops older pushes to make room.
func (s *Store) rememberPush(r *row, seq uint64, payload []byte) {
	t := &s.pushes
	if n := len(t.pushed); n == 0 || t.pushed[n-1] != r.id {
		t.pushed = append(t.pushed, r.id)
	}
	limit := max(t.bytes, s.byteBudget/wire.PushHistoryDivisor) // the sweep removes the excess over a lowered budget
	p := &pastPush{firstEpoch: r.firstEpoch, seq: seq, position: s.position, untilUS: s.EntryTimeUS() + pastPushLifeUS, payload: payload}
	s.sum ^= s.h.hashPastPush(p)
	for own := t.add(p); len(own.list) > wire.PastPushesMax || own.payloadBytes > wire.PastPushBytesMax; {
		s.sum ^= s.h.hashPastPush(t.removeOldest(r.firstEpoch))
	}
	for t.bytes > limit {
		oldest, _ := t.byAge.Min()
		s.sum ^= s.h.hashPastPush(t.removeOldest(oldest.firstEpoch))
	}
}

// sweepPushHistory begins an entry. It removes expired pushes, and pushes beyond the overall limit.
func (s *Store) sweepPushHistory() {
	t := &s.pushes
	clear(t.pushed)
	t.pushed = t.pushed[:0]
	for range pastPushSweepMax {
		p, ok := t.byAge.Min()
		if !ok || p.untilUS >= s.EntryTimeUS() && t.bytes <= s.byteBudget/wire.PushHistoryDivisor {
			return
		}
		s.sum ^= s.h.hashPastPush(t.removeOldest(p.firstEpoch))
	}
}

func (l *loader) loadPastPush(q *wire.PastPush) error {
	if err := l.checkOrder(sectionPastPushes, "", l.records); err != nil {
		return err
	}
	t := &l.s.pushes
	p := &pastPush{firstEpoch: q.GetFirstEpoch(), seq: q.GetPush().GetSeq(), position: q.GetPosition(), untilUS: q.GetUntilUs(), payload: q.GetPush().GetPayload()}
	newest, ok := t.byAge.Max()
	own := t.byFirstEpoch[p.firstEpoch]
	if ok && !lessPushAge(newest, p) || own != nil && own.list[len(own.list)-1].seq+1 != p.seq || p.position > l.s.position || p.firstEpoch > l.s.epochs {
		return errContentf("push %d of the history is out of order", p.seq)
	}
	t.add(p)
	hash := l.s.h.hashPastPush(p)
	l.s.sum ^= hash
	l.sum ^= hash
	return nil
}

// PushesAfter is PastPushes for the session that has an id at present. next is the seq that the
// session's next push will have, or 0 if the session does not exist. If there are no pushes although
// after+1 is below next, all pushes between them are lost.
func (s *Store) PushesAfter(session string, after uint64, maxBytes int) (pushes []*wire.Push, next uint64) {
	r := s.row(session)
	if r == nil {
		return nil, 0
	}
	return s.PastPushes(r.firstEpoch, after, maxBytes), r.pushNext
}

// PastPushes returns the first pushes with a seq above after that the history holds for the session
// with the given first epoch, which may have ended. Their seqs are consecutive, but earlier pushes may
// be lost. It stops once payloads and overhead reach maxBytes, and returns at least one push if there
// is any. The payloads must not be changed.
func (s *Store) PastPushes(firstEpoch, after uint64, maxBytes int) (pushes []*wire.Push) {
	own := s.pushes.byFirstEpoch[firstEpoch]
	if own == nil {
		return nil
	}
	before := own.list[0].seq - 1
	for _, p := range own.list[min(max(after, before)-before, uint64(len(own.list))):] {
		pushes = append(pushes, &wire.Push{Seq: p.seq, Payload: p.payload})
		if maxBytes -= int(p.size()); maxBytes <= 0 {
			break
		}
	}
	return pushes
}

// PushedSessions returns the ids of the sessions that pushed in the last entry, possibly with
// repeats. The slice is valid until the next Apply.
func (s *Store) PushedSessions() []string { return s.pushes.pushed }

// PushHistoryBytes returns the size of all sessions' push histories.
func (s *Store) PushHistoryBytes() uint64 { return s.pushes.bytes }
