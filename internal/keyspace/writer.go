package keyspace

import (
	"cmp"
	"encoding/binary"
	"iter"
	"maps"
	"slices"

	"github.com/cespare/xxhash/v2"
	"google.golang.org/protobuf/proto"

	"github.com/baton-cluster/baton/internal/wire"
)

const (
	// writersMax bounds the remembered writers: nodes, and agents beside
	// applications; see evict.
	writersMax = 1024
	// userBytesMax bounds the answers that are kept for the writers of all users.
	userBytesMax = 256 << 20
	// answersMax bounds the answers that are kept for one writer, and answerBytesMax
	// their bytes.
	answersMax     = 1 << 14
	answerBytesMax = 16 << 20
)

// writer makes the writes of one gateway take effect once, however often they are
// proposed. Answers from ack on are kept.
type writer struct {
	id      uint64
	user    string // the prefix of the user that it belongs to; empty: a node, or a user without one
	ack     uint64
	used    uint64 // position of its last command
	answers map[uint64]answered
	bytes   int
	sum     uint64 // xor of the answers' sums
}

type answered struct {
	packed []byte // the wire.KeyAnswer: with many small values it takes 50 times as much
	sum    uint64
	// ops and work are the least that its write had of operations and of allowance.
	ops  int
	work uint64
}

func (a *answered) answer() *wire.KeyAnswer {
	answer := &wire.KeyAnswer{}
	_ = proto.Unmarshal(a.packed, answer) // keep has packed it
	return answer
}

// exceeds reports whether c is smaller than the write that it claims to repeat. A cheap write must not
// have a large answer unpacked.
func (a answered) exceeds(c *wire.KeyWrite) bool {
	return a.ops > len(c.GetOps()) || a.work > newMeter(c.GetWorkMax()).limit
}

func (w *writer) clone() *writer {
	c := *w
	c.answers = maps.Clone(w.answers)
	return &c
}

func (w *writer) hash() uint64 {
	b := binary.BigEndian.AppendUint64(nil, w.id)
	b = binary.BigEndian.AppendUint64(b, w.ack)
	b = binary.BigEndian.AppendUint64(b, w.used)
	return xxhash.Sum64(append(b, w.user...)) ^ w.sum
}

// held returns what the writer's answers count towards userBytesMax. Each has a fixed part, as a
// snapshot copies their index under the lock of the state machine.
func (w *writer) held() int { return w.bytes + len(w.answers)<<10 }

func (w *writer) full() bool { return len(w.answers) >= answersMax || w.bytes >= answerBytesMax }

func (w *writer) keep(seq uint64, a *wire.KeyAnswer) {
	packed, _ := proto.Marshal(a) // it holds only numbers and bytes, and they always can be
	kept := answered{packed: packed, sum: sumAnswer(w.id, seq, a), ops: len(a.GetReplies())}
	if !Overworked(a.GetReplies()) {
		kept.work = a.GetWork()
	}
	w.answers[seq] = kept
	w.sum ^= kept.sum
	w.bytes += len(packed)
}

func (w *writer) forget(ack uint64) {
	if ack <= w.ack {
		return
	}
	drop := func(seq uint64) {
		if old, ok := w.answers[seq]; ok {
			w.sum ^= old.sum
			w.bytes -= len(old.packed)
			delete(w.answers, seq)
		}
	}
	if ack-w.ack <= uint64(len(w.answers)) {
		for seq := w.ack; seq < ack; seq++ {
			drop(seq)
		}
	} else {
		for seq := range w.answers { // each by itself: order does not matter
			if seq < ack {
				drop(seq)
			}
		}
	}
	w.ack = ack
}

func sumAnswer(id, seq uint64, a *wire.KeyAnswer) uint64 {
	var space [256]byte
	b := binary.BigEndian.AppendUint64(space[:0], id)
	b = binary.BigEndian.AppendUint64(b, seq)
	b = binary.BigEndian.AppendUint64(b, a.GetWork())
	return xxhash.Sum64(appendReplies(b, a.GetReplies()))
}

func appendReplies(b []byte, list []*wire.KeyReply) []byte {
	b = binary.AppendUvarint(b, uint64(len(list)))
	for _, r := range list {
		none := byte(0)
		if r.GetNone() {
			none = 1
		}
		b = append(b, none)
		b = binary.AppendUvarint(b, uint64(r.GetCode()))
		b = binary.AppendVarint(b, r.GetNumber())
		b = binary.AppendUvarint(b, uint64(len(r.GetValue())))
		b = append(b, r.GetValue()...)
		b = appendReplies(b, r.GetItems())
	}
	return b
}

// Apply runs a write at position and log time now. room is how many bytes the
// budget has left.
func (t *Table) Apply(c *wire.KeyWrite, position, now uint64, room int64) (*wire.KeyAnswer, wire.Code) {
	if c.GetWriter() == 0 || len(c.GetOps()) > wire.EntryCommandsMax {
		return nil, wire.Code_BAD_REQUEST
	}
	w := t.writers[c.GetWriter()]
	if c.GetSeq() == 0 {
		if len(c.GetOps()) > 0 {
			return nil, wire.Code_BAD_REQUEST
		}
		if w == nil {
			t.register(&writer{id: c.GetWriter(), user: string(c.GetUser()), used: position, answers: map[uint64]answered{}})
		}
		return nil, wire.Code_OK
	}
	switch {
	case w == nil:
		return nil, wire.Code_CLIENT_GONE
	case c.GetSeq() < w.ack:
		return nil, wire.Code_REPLY_GONE
	}
	if w.answers[c.GetSeq()].exceeds(c) {
		return nil, wire.Code_BAD_REQUEST
	}
	if a, ok := w.answers[c.GetSeq()]; ok {
		return a.answer(), wire.Code_OK
	}
	t.sum ^= w.hash()
	t.hold(w, -1)
	defer t.hold(w, 1)
	w.forget(min(c.GetAck(), c.GetSeq()))
	w.used = position
	t.sum ^= w.hash()
	// The oldest write under way always has room: until it is answered, no answer behind it is
	// acknowledged.
	if w.full() && c.GetSeq() > w.ack {
		return nil, wire.Code_TOO_MANY
	}
	// The operations may flush the table, which works out its sum from the writers.
	a := t.run(c, now, room)
	t.sum ^= w.hash()
	w.keep(c.GetSeq(), a)
	t.sum ^= w.hash()
	return a, wire.Code_OK
}

func (t *Table) register(w *writer) {
	if len(t.writers) >= writersMax {
		t.evict(func(*writer) int { return 1 })
	}
	t.writers[w.id] = w
	t.sum ^= w.hash()
	t.hold(w, 1)
}

// hold adds the answers that are kept for a user's writer to those of all users, or takes them
// away (sign -1).
func (t *Table) hold(w *writer, sign int) {
	if w.user == "" {
		return
	}
	t.userBytes += sign * w.held()
	for t.userBytes > userBytesMax {
		t.evict(func(w *writer) int { return min(len(w.user), 1) * w.held() })
	}
}

// evict forgets a writer: of the user whose writers take the most, the one that wrote longest ago.
// So no application can make the cluster forget what others have written.
func (t *Table) evict(takes func(*writer) int) {
	byUser := map[string]int{}
	for _, w := range t.writers {
		byUser[w.user] += takes(w)
	}
	w := slices.MinFunc(slices.Collect(maps.Values(t.writers)), func(a, b *writer) int {
		return cmp.Or(cmp.Compare(byUser[b.user], byUser[a.user]), cmp.Compare(a.user, b.user), cmp.Compare(a.used, b.used), cmp.Compare(a.id, b.id))
	})
	delete(t.writers, w.id)
	t.sum ^= w.hash()
	t.hold(w, -1)
}

// HasWriters reports whether any writer is known.
func (t *Table) HasWriters() bool { return len(t.writers) > 0 }

// Writers returns the writers by rising id, for a snapshot.
func (t *Table) Writers() iter.Seq[*wire.KeyWriter] {
	return func(yield func(*wire.KeyWriter) bool) {
		for _, id := range slices.Sorted(maps.Keys(t.writers)) {
			w := t.writers[id]
			p := &wire.KeyWriter{Id: w.id, Ack: w.ack, Used: w.used, User: []byte(w.user)}
			for _, seq := range slices.Sorted(maps.Keys(w.answers)) {
				a := w.answers[seq]
				p.Answers = append(p.Answers, &wire.KeyAnswered{Seq: seq, Answer: a.answer()})
			}
			if !yield(p) {
				return
			}
		}
	}
}

// LoadWriter adds a writer of a snapshot. It reports false for one that cannot be.
func (t *Table) LoadWriter(p *wire.KeyWriter) bool {
	if p.GetId() == 0 || t.writers[p.GetId()] != nil || len(t.writers) >= writersMax || len(p.GetAnswers()) > answersMax+1 {
		return false
	}
	w := &writer{id: p.GetId(), user: string(p.GetUser()), ack: p.GetAck(), used: p.GetUsed(), answers: map[uint64]answered{}}
	last := uint64(0)
	for _, a := range p.GetAnswers() {
		if a.GetSeq() <= last || a.GetSeq() < w.ack {
			return false
		}
		last = a.GetSeq()
		answer := a.GetAnswer()
		if answer == nil {
			answer = &wire.KeyAnswer{}
		}
		w.keep(a.GetSeq(), answer)
	}
	t.register(w)
	return true
}
