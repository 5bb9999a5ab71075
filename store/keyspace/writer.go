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
	// writersMax bounds the number of writers, which are the Redis gateways whose writes the table deduplicates. Beyond
	// it, evictWriter forgets one.
	writersMax = 1024
	// userBytesMax bounds the total size of the answers that are kept to deduplicate the writes of Redis users with a
	// key prefix. Beyond it, writers are evicted.
	userBytesMax = 256 << 20
	// answersMax bounds the answers that are kept for one writer, and answerBytesMax
	// their bytes.
	answersMax     = 1 << 14
	answerBytesMax = 16 << 20
)

// writer deduplicates the writes of one Redis gateway, so that each takes effect once however often it is proposed. The
// gateway numbers its writes, and the writer keeps the answer to each write until the gateway acknowledges it. ack is
// the lowest number that is not acknowledged.
type writer struct {
	id      uint64
	user    string // key prefix of its Redis user; empty for a node or a user without a prefix
	ack     uint64
	used    uint64 // log position of the writer's last command
	answers map[uint64]answered
	bytes   int
	sum     uint64 // xor of the hashes of the kept answers
}

type answered struct {
	packed []byte // the marshalled wire.KeyAnswer; unmarshalled, it can be 50 times as large
	sum    uint64
	// ops and work are lower bounds for the number of operations and for the work limit of the write that got this
	// answer. isLargerThanRepeat compares them with those of a retry.
	ops  int
	work uint64
}

func (a *answered) unmarshalAnswer() *wire.KeyAnswer {
	answer := &wire.KeyAnswer{}
	_ = proto.Unmarshal(a.packed, answer) // cannot fail: keepAnswer marshalled these bytes
	return answer
}

// isLargerThanRepeat reports whether the write that got this answer had more operations or a higher work limit than c,
// which has the same sequence number. Then c is no true retry, and is refused. Otherwise a cheap write could make all
// replicas unmarshal a large answer.
func (a answered) isLargerThanRepeat(c *wire.KeyWrite) bool {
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

// chargedBytes returns the bytes that the writer's answers count towards userBytesMax. Each answer counts 1 KiB more
// than its size. That limits their number, because a snapshot copies the map of answers while it holds the state
// machine's lock.
func (w *writer) chargedBytes() int { return w.bytes + len(w.answers)<<10 }

func (w *writer) isAnswerCacheFull() bool {
	return len(w.answers) >= answersMax || w.bytes >= answerBytesMax
}

func (w *writer) keepAnswer(seq uint64, a *wire.KeyAnswer) {
	packed, _ := proto.Marshal(a) // numbers and bytes always marshal
	kept := answered{packed: packed, sum: hashAnswer(w.id, seq, a), ops: len(a.GetReplies())}
	if !RefusedForCost(a.GetReplies()) {
		kept.work = a.GetWork()
	}
	w.answers[seq] = kept
	w.sum ^= kept.sum
	w.bytes += len(packed)
}

func (w *writer) dropAckedAnswers(ack uint64) {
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
		for seq := range w.answers { // deletions are independent, so map order does not matter
			if seq < ack {
				drop(seq)
			}
		}
	}
	w.ack = ack
}

func hashAnswer(id, seq uint64, a *wire.KeyAnswer) uint64 {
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

// Apply runs a write from the log, at the given log position and log time, and returns its answer. A retry gets the
// first answer without running again. A write with sequence number 0 only registers its writer. A write whose deadline
// has passed changes nothing, and its answer says so. The last parameter is the number of bytes by which the keys may
// grow within the Redis budget.
func (t *Table) Apply(c *wire.KeyWrite, position, now uint64, spare int64) (*wire.KeyAnswer, wire.Code) {
	a, code := t.applyOnce(c, position, now, spare)
	if code == wire.Code_OK {
		a.TimeUs = now
	}
	return a, code
}

func (t *Table) applyOnce(c *wire.KeyWrite, position, now uint64, spare int64) (*wire.KeyAnswer, wire.Code) {
	if c.GetWriter() == 0 || len(c.GetOps()) > wire.EntryCommandsMax {
		return nil, wire.Code_BAD_REQUEST
	}
	w := t.writers[c.GetWriter()]
	if c.GetSeq() == 0 {
		if len(c.GetOps()) > 0 {
			return nil, wire.Code_BAD_REQUEST
		}
		if w == nil {
			t.registerWriter(&writer{id: c.GetWriter(), user: string(c.GetUser()), used: position, answers: map[uint64]answered{}})
		}
		return &wire.KeyAnswer{}, wire.Code_OK
	}
	switch {
	case w == nil:
		return nil, wire.Code_CLIENT_GONE
	case c.GetSeq() < w.ack:
		return nil, wire.Code_REPLY_GONE
	}
	if w.answers[c.GetSeq()].isLargerThanRepeat(c) {
		return nil, wire.Code_BAD_REQUEST
	}
	if a, ok := w.answers[c.GetSeq()]; ok {
		return a.unmarshalAnswer(), wire.Code_OK
	}
	if c.GetDeadlineUs() != 0 && now > c.GetDeadlineUs() {
		return &wire.KeyAnswer{Late: true}, wire.Code_OK
	}
	t.changed.noteWriter(w)
	t.sum ^= w.hash()
	t.chargeAnswers(w, -1)
	defer t.chargeAnswers(w, 1)
	w.dropAckedAnswers(min(c.GetAck(), c.GetSeq()))
	w.used = position
	t.sum ^= w.hash()
	// The oldest pending write is always admitted, because no later answer is acknowledged until it
	// is answered.
	if w.isAnswerCacheFull() && c.GetSeq() > w.ack {
		return nil, wire.Code_TOO_MANY
	}
	// The operations may flush the table, which recomputes its sum from the writers.
	a := t.runWrite(c, now, spare)
	t.sum ^= w.hash()
	w.keepAnswer(c.GetSeq(), a)
	t.sum ^= w.hash()
	return a, wire.Code_OK
}

func (t *Table) registerWriter(w *writer) {
	if len(t.writers) >= writersMax {
		t.evictWriter(func(*writer) int { return 1 })
	}
	t.writers[w.id] = w
	t.changed.noteWriter(w)
	t.sum ^= w.hash()
	t.chargeAnswers(w, 1)
}

// chargeAnswers adds the size of the writer's kept answers to t.userBytes if sign is 1, and subtracts it if sign is -1.
// It then evicts writers until t.userBytes is within userBytesMax. It ignores a writer that belongs to no user with a
// key prefix.
func (t *Table) chargeAnswers(w *writer, sign int) {
	if w.user == "" {
		return
	}
	t.userBytes += sign * w.chargedBytes()
	for t.userBytes > userBytesMax {
		t.evictWriter(func(w *writer) int { return min(len(w.user), 1) * w.chargedBytes() })
	}
}

// evictWriter forgets the least recently used writer of the user whose writers have the highest total
// cost, so that one application cannot evict the writers of others.
func (t *Table) evictWriter(cost func(*writer) int) {
	byUser := map[string]int{}
	for _, w := range t.writers {
		byUser[w.user] += cost(w)
	}
	w := slices.MinFunc(slices.Collect(maps.Values(t.writers)), func(a, b *writer) int {
		return cmp.Or(
			cmp.Compare(byUser[b.user], byUser[a.user]),
			cmp.Compare(a.user, b.user),
			cmp.Compare(a.used, b.used),
			cmp.Compare(a.id, b.id),
		)
	})
	delete(t.writers, w.id)
	t.changed.noteWriter(w)
	t.sum ^= w.hash()
	t.chargeAnswers(w, -1)
}

// EraseAnswers helps to erase deleted data (P10). The answers that are kept for deduplication may hold values that have
// since been deleted, and normally only their writer's next write drops them. Each call drops all answers of one writer
// that has sent nothing since the log position idleSince. A retry of these writes then fails with REPLY_GONE. The
// result is true if no such writer had answers left.
func (t *Table) EraseAnswers(idleSince uint64) (done bool) {
	for _, id := range slices.Sorted(maps.Keys(t.writers)) {
		w := t.writers[id]
		if w.used >= idleSince || len(w.answers) == 0 {
			continue
		}
		t.changed.noteWriter(w)
		t.sum ^= w.hash()
		t.chargeAnswers(w, -1)
		w.dropAckedAnswers(slices.Max(slices.Collect(maps.Keys(w.answers))) + 1)
		clear(w.answers) // also after the highest possible seq
		w.sum, w.bytes = 0, 0
		t.chargeAnswers(w, 1)
		t.sum ^= w.hash()
		return false
	}
	return true
}

// HasWriters reports whether any Redis gateway has registered to write keys.
func (t *Table) HasWriters() bool { return len(t.writers) > 0 }

// Writers returns the deduplication records of the Redis gateways, sorted by id, for a snapshot.
func (t *Table) Writers() iter.Seq[*wire.KeyWriter] {
	return func(yield func(*wire.KeyWriter) bool) {
		for _, id := range slices.Sorted(maps.Keys(t.writers)) {
			if !yield(t.writers[id].proto()) {
				return
			}
		}
	}
}

func (w *writer) proto() *wire.KeyWriter {
	p := &wire.KeyWriter{Id: w.id, Ack: w.ack, Used: w.used, User: []byte(w.user)}
	for _, seq := range slices.Sorted(maps.Keys(w.answers)) {
		a := w.answers[seq]
		p.Answers = append(p.Answers, &wire.KeyAnswered{Seq: seq, Answer: a.unmarshalAnswer()})
	}
	return p
}

// LoadWriter adds the deduplication record of a Redis gateway from a snapshot. It reports false if the record is
// invalid.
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
		if answer.GetTimeUs() != 0 || answer.GetLate() { // Apply stores neither
			return false
		}
		w.keepAnswer(a.GetSeq(), answer)
	}
	t.registerWriter(w)
	return true
}
