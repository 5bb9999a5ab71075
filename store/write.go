package store

import (
	"slices"
	"strings"

	"github.com/baton-cluster/baton/internal/wire"
)

const (
	// changesMax is the number of changes that one Write may carry: as many as
	// there can be entries in a state.
	changesMax = wire.StateBytesMax / wire.EntryOverheadBytes
	// cancelsMax bounds a client's cached replies where Cancel passes over
	// wire.RepliesMax: it settles a seq so that its successors are not blocked,
	// hence has room where a Write has none, but not without end.
	cancelsMax = 4 * wire.RepliesMax
)

// member is the gate of what a client instance commands: it must be attached
// (S7). A nil row means refused, and res says why.
func (s *Store) member(id string, epoch uint64, o *wire.Owner, client string, res *wire.Result) *row {
	r := s.gate(id, epoch, o, res)
	if r == nil || r.isAttached(client) {
		return r
	}
	res.Code = wire.Code_NOT_ATTACHED
	if !r.shared && r.attached() {
		res.Code = wire.Code_DISPLACED
	}
	return nil
}

// settled is the exactly-once rule (P3). It reports true if the command has no effect of its
// own: seq is settled already, or 0. It runs before any check of the command's content, so
// that a retry gets its reply whatever it looks like.
func settled(w *window, seq uint64, res *wire.Result) bool {
	if seq == 0 {
		res.Code = wire.Code_BAD_REQUEST
		return true
	}
	if i, ok := w.findReply(seq); ok {
		p := &w.replies[i]
		res.Duplicate = true
		res.Digest = p.digest
		res.Reply = p.proto()
		return true
	}
	if seq < w.ack {
		res.Code = wire.Code_REPLY_GONE
		return true
	}
	return false
}

// outOfOrder reports whether a client's seq is not the one that follows prev.
func outOfOrder(w *window, seq, prev uint64, res *wire.Result) bool {
	switch {
	case seq <= w.last:
		res.Code = wire.Code_REPLY_GONE
		return true
	case prev != w.last:
		res.Code = wire.Code_SEQ_MISMATCH
		return true
	}
	return false
}

// plan is what a Write would do, worked out before anything is touched: a
// refusal consumes nothing.
type plan struct {
	changes []*wire.Change // by rising key, the last change of each
	floor   uint64         // pushes up to here leave the outbox
	grown   int            // by how many bytes the row becomes larger

	// Of a client's Write.
	reply cachedReply
	ack   uint64
	evict []string // windows of detached clients that are dropped
}

func (s *Store) applyWrite(c *wire.Write, res *wire.Result) {
	if c.GetRan() != nil {
		s.applyRan(c, res)
		return
	}
	r, w := s.writer(c, res)
	if r == nil {
		return
	}
	if res.Code = checkWrite(c); res.Code != wire.Code_OK {
		return
	}
	p, code := s.planWrite(r, w, c)
	if code != wire.Code_OK {
		res.Code = code
		return
	}
	client := w.client
	r, keys := s.edit(r)
	for _, client := range p.evict {
		r.dropWindow(client)
	}
	s.change(r, &p, c)
	if r.window(client) == nil { // a node's first call
		s.dropPast(r)
		r.addWindow(&s.h, window{client: client})
	}
	w = r.window(client)
	w.pushAck = max(w.pushAck, min(c.GetPushAck(), r.pushNext-1-uint64(len(c.GetPushes()))))
	s.recordResult(r, w, p.ack, p.reply, res)
	res.TimeUs = s.alarmTime(c)
	s.commit(r, keys)
}

// applyRan applies the outcome of an alarm's handler. The alarm is there only once: a
// repeated or delayed command finds it gone, or set again at another position.
func (s *Store) applyRan(c *wire.Write, res *wire.Result) {
	r := s.gate(c.GetSession(), c.GetEpoch(), c.GetOwner(), res)
	if r == nil {
		return
	}
	i, ok := r.findAlarm(c.GetRan().GetName())
	if !ok || r.alarms[i].set != c.GetRan().GetSet() {
		res.Duplicate = true
		return
	}
	if r.alarms[i].dueUS > s.timeUS { // the owner only estimates log time
		res.Code, res.TimeUs = wire.Code_RETRY, s.timeUS
		return
	}
	if res.Code = checkEffects(c); res.Code != wire.Code_OK {
		return
	}
	p, code := s.planEffects(r, c, r.unattendedFloor())
	if code == wire.Code_OK {
		code = s.checkSpace(r, c, p.grown)
	}
	if code != wire.Code_OK {
		res.Code = code
		return
	}
	r, keys := s.edit(r)
	s.change(r, &p, c)
	s.touch(r, res)
	res.Digest, res.TimeUs = c.GetDigest(), s.alarmTime(c)
	s.commit(r, keys)
}

// alarmTime returns the log time that the owner needs to know when the alarms of a Write
// are due; 0: it has none.
func (s *Store) alarmTime(c *wire.Write) uint64 {
	if len(c.GetAlarms()) == 0 {
		return 0
	}
	return s.timeUS
}

// change makes the planned changes of a Write.
func (s *Store) change(r *row, p *plan, c *wire.Write) {
	r.setEntries(&s.h, p.changes)
	if c.GetRan() != nil || len(c.GetAlarms()) > 0 {
		s.setAlarms(r, c.GetRan(), c.GetAlarms())
	}
	r.trimOutbox(p.floor)
	for _, payload := range c.GetPushes() {
		r.addPush(&s.h, payload)
	}
}

// recordResult records the reply and the window's progress.
func (s *Store) recordResult(r *row, w *window, ack uint64, p cachedReply, res *wire.Result) {
	w.ack = max(w.ack, ack)
	w.last = max(w.last, p.seq)
	r.trimReplies(w, w.ack)
	r.addReply(&s.h, w, p)
	r.sealWindow(&s.h, w)
	s.touch(r, res)
	res.Digest = p.digest
	res.Reply = p.proto()
}

// checkWrite checks the command by itself.
func checkWrite(c *wire.Write) wire.Code {
	if c.GetAck() > c.GetSeq() || c.GetReply() == nil {
		return wire.Code_BAD_REQUEST
	}
	if code := checkEffects(c); code != wire.Code_OK {
		return code
	}
	if len(c.GetReply().GetPayload())+len(c.GetReply().GetMessage()) > wire.ReplyBytesMax {
		return wire.Code_REPLY_TOO_LARGE
	}
	return wire.Code_OK
}

func checkEffects(c *wire.Write) wire.Code {
	if len(c.GetChanges()) > changesMax {
		return wire.Code_BAD_REQUEST
	}
	for _, ch := range c.GetChanges() {
		switch {
		case ch.GetKey() == "" || len(ch.GetKey()) > wire.KeyBytesMax:
			return wire.Code_BAD_KEY
		case len(ch.GetValue()) > wire.ValueBytesMax:
			return wire.Code_VALUE_TOO_LARGE
		}
	}
	if len(c.GetPushes()) > wire.OutboxMax {
		return wire.Code_OUTBOX_FULL
	}
	for _, p := range c.GetPushes() {
		if len(p) > wire.ValueBytesMax {
			return wire.Code_VALUE_TOO_LARGE
		}
	}
	return checkAlarms(c.GetAlarms())
}

func (s *Store) planWrite(r *row, w *window, c *wire.Write) (plan, wire.Code) {
	floor := r.unattendedFloor()
	if c.GetCaller() == nil {
		floor = r.pushFloor(w.client, c.GetPushAck())
	}
	p, code := s.planEffects(r, c, floor)
	if code != wire.Code_OK {
		return p, code
	}
	p.ack = c.GetAck()
	p.reply = cachedReply{
		seq:     c.GetSeq(),
		code:    c.GetReply().GetCode(),
		message: c.GetReply().GetMessage(),
		payload: c.GetReply().GetPayload(),
		digest:  c.GetDigest(),
	}
	if r.window(w.client) == nil {
		p.grown += windowBytes(w)
	}
	replies, ok := r.roomForReply(w, p.ack, p.reply.size())
	if !ok {
		return p, wire.Code_REPLY_CACHE_FULL
	}
	evict, freed := s.windowsToEvict(r)
	p.evict = evict
	p.grown += replies - freed
	return p, s.checkSpace(r, c, p.grown)
}

// checkSpace returns why the row may not grow by that much.
func (s *Store) checkSpace(r *row, c *wire.Write, grown int) wire.Code {
	switch {
	case deletesOnly(c):
	case s.overBudget(grown):
		return wire.Code_BUDGET_EXCEEDED
	case s.overQuota(r.identity, r.address, 0, grown):
		return wire.Code_QUOTA_EXCEEDED
	}
	return wire.Code_OK
}

// planEffects plans what a Write does to state, alarms and outbox. Pushes up to floor have
// been received.
func (s *Store) planEffects(r *row, c *wire.Write, floor uint64) (plan, wire.Code) {
	p := plan{changes: lastOfEach(c.GetChanges()), floor: floor}
	state := r.growth(p.changes)
	if c.GetRan() != nil || len(c.GetAlarms()) > 0 {
		alarms, bytes := r.alarmGrowth(c.GetRan(), c.GetAlarms())
		if alarms > 0 && len(r.alarms)+alarms > wire.AlarmsMax {
			return p, wire.Code_TOO_MANY
		}
		state += bytes
	}
	if state > 0 && r.stateBytes+state > wire.StateBytesMax {
		return p, wire.Code_STATE_TOO_LARGE
	}
	p.grown = state
	trimmed := r.outboxBelow(p.floor)
	pushes, pushBytes := len(r.outbox)-trimmed, r.outboxBytes
	for _, q := range r.outbox[:trimmed] {
		pushBytes -= len(q.payload)
		p.grown -= pushCharge(q.payload)
	}
	for _, payload := range c.GetPushes() {
		pushes++
		pushBytes += len(payload)
		p.grown += pushCharge(payload)
	}
	full := func() bool {
		return len(c.GetPushes()) > 0 && (pushes > wire.OutboxMax || pushBytes > wire.OutboxBytesMax)
	}
	for ; full() && mayDropPushes(r, c) && trimmed < len(r.outbox); trimmed++ {
		q := &r.outbox[trimmed]
		pushes--
		pushBytes -= len(q.payload)
		p.grown -= pushCharge(q.payload)
		p.floor = q.seq
	}
	if full() {
		return p, wire.Code_OUTBOX_FULL
	}
	return p, wire.Code_OK
}

// mayDropPushes reports whether the oldest pushes give way where a Write's do not fit. The
// clients that have not received them are notified of a gap. Only the one client of a
// session that is not shared is held up by its own slowness instead.
func mayDropPushes(r *row, c *wire.Write) bool {
	return r.shared || c.GetRan() != nil || c.GetCaller() != nil
}

// deletesOnly reports whether the Write only removes: that is never refused for
// the byte budget, else a full cluster could not be emptied (S9).
func deletesOnly(c *wire.Write) bool {
	for _, ch := range c.GetChanges() {
		if !ch.GetDelete() {
			return false
		}
	}
	return len(c.GetChanges()) > 0 && len(c.GetPushes()) == 0 && len(c.GetAlarms()) == 0
}

// lastOfEach sorts changes by key and keeps the last of each key.
func lastOfEach(changes []*wire.Change) []*wire.Change {
	if len(changes) < 2 {
		return changes
	}
	sorted := slices.Clone(changes)
	slices.SortStableFunc(sorted, func(a, b *wire.Change) int { return strings.Compare(a.GetKey(), b.GetKey()) })
	kept := sorted[:0]
	for i, c := range sorted {
		if i+1 == len(sorted) || sorted[i+1].GetKey() != c.GetKey() {
			kept = append(kept, c)
		}
	}
	return kept
}

// growth is by how much changes make the state larger.
func (r *row) growth(changes []*wire.Change) int {
	n := 0
	for _, c := range changes {
		if i, ok := r.findEntry(c.GetKey()); ok {
			n -= EntryBytes(r.state[i].key, r.state[i].value)
		}
		if !c.GetDelete() {
			n += EntryBytes(c.GetKey(), c.GetValue())
		}
	}
	return n
}

// pushFloor is up to where every attached client has received the pushes, if
// this client has received them up to ack. An ack of what was never sent counts
// as one of all that was.
func (r *row) pushFloor(client string, ack uint64) uint64 {
	floor := r.pushNext - 1
	for _, a := range r.attachments {
		w := r.window(a.client)
		received := w.pushAck
		if a.client == client {
			received = max(received, ack)
		}
		floor = min(floor, received)
	}
	return floor
}

// unattendedFloor is pushFloor for a Write that comes from no client. Without any client
// all pushes wait for the next one.
func (r *row) unattendedFloor() uint64 {
	if !r.attached() {
		return 0
	}
	return r.pushFloor("", 0)
}

// applyCancel settles a seq that its caller gave up, unless it ran: then its
// reply is returned. Its own reply is small and is not refused for space.
func (s *Store) applyCancel(c *wire.Cancel, res *wire.Result) {
	client := string(c.GetClient())
	r := s.member(c.GetSession(), c.GetEpoch(), c.GetOwner(), client, res)
	if r == nil {
		return
	}
	w := r.window(client)
	if settled(w, c.GetSeq(), res) || outOfOrder(w, c.GetSeq(), c.GetPrev(), res) {
		return
	}
	switch {
	case c.GetAck() > c.GetSeq():
		res.Code = wire.Code_BAD_REQUEST
		return
	case len(w.replies) >= cancelsMax && w.replies[0].seq >= c.GetAck():
		res.Code = wire.Code_REPLY_CACHE_FULL
		return
	}
	r, keys := s.edit(r)
	s.recordResult(r, r.window(client), c.GetAck(), cachedReply{seq: c.GetSeq(), code: wire.Code_CANCELLED}, res)
	s.commit(r, keys)
}

// applyAck drops what the client has received.
func (s *Store) applyAck(c *wire.Ack, res *wire.Result) {
	client := string(c.GetClient())
	r := s.member(c.GetSession(), c.GetEpoch(), c.GetOwner(), client, res)
	if r == nil {
		return
	}
	w := r.window(client)
	floor := r.pushFloor(client, c.GetPushAck())
	pushAck := min(c.GetPushAck(), r.pushNext-1)
	if c.GetAck() <= w.ack && pushAck <= w.pushAck && r.outboxBelow(floor) == 0 {
		res.Duplicate = true
		return
	}
	r, keys := s.edit(r)
	w = r.window(client)
	w.ack = max(w.ack, c.GetAck())
	w.pushAck = max(w.pushAck, pushAck)
	r.trimReplies(w, w.ack)
	r.sealWindow(&s.h, w)
	r.trimOutbox(floor)
	s.touch(r, res)
	s.commit(r, keys)
}
