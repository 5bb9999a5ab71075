package store

import (
	"cmp"
	"slices"
	"strings"

	"github.com/baton-cluster/baton/internal/wire"
)

const (
	// changesMax is the number of changes that one Write may carry: as many as
	// there can be entries in a state.
	changesMax = wire.StateBytesMax / wire.EntryOverheadBytes
	// cancelsMax bounds a client's cached replies for Cancel. It exceeds
	// wire.RepliesMax, so that a Cancel can unblock later requests even when a Write
	// would not fit.
	cancelsMax = 4 * wire.RepliesMax
)

// findRowForClient is findRowForOwner for a client's command: the client must also be attached
// (S7). It returns nil and sets res.Code if the command is refused.
func (s *Store) findRowForClient(id string, epoch uint64, o *wire.Owner, client string, res *wire.Result) *row {
	r := s.findRowForOwner(id, epoch, o, res)
	if r == nil || r.refuseIfDetached(client, res) {
		return nil
	}
	return r
}

// refuseIfDetached sets res.Code and returns true unless the client is attached.
func (r *row) refuseIfDetached(client string, res *wire.Result) bool {
	if r.isAttached(client) {
		return false
	}
	res.Code = wire.Code_NOT_ATTACHED
	if !r.shared && r.hasAttachedClient() {
		res.Code = wire.Code_DISPLACED
	}
	return true
}

// resolveDuplicate enforces exactly-once (P3). If seq already has an outcome, or is 0,
// it fills in res and returns true. It runs before the command's content is checked, so
// that a retry gets the original reply even if its content differs.
func resolveDuplicate(w *window, seq uint64, res *wire.Result) bool {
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

// refuseIfOutOfOrder sets res.Code and returns true unless seq is new and prev is the
// client's last applied seq.
func refuseIfOutOfOrder(w *window, seq, prev uint64, res *wire.Result) bool {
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

// writePlan is the effect of a Write. It is computed before the row is modified, so
// that a refusal changes nothing.
type writePlan struct {
	changes []*wire.Change // sorted by key, with only the last change of each key
	timers  []timerEdit
	floor   uint64 // pushes up to this seq are removed from the outbox
	grown   int    // growth of the row in bytes

	// The following fields are set only if the Write has a caller.
	reply cachedReply
	evict []string // windows of detached clients that are dropped
}

// applyWrite checks that a Write comes from the session's owner. Its origin then decides whether it is a duplicate,
// and planEffects checks the rules that hold for all origins.
func (s *Store) applyWrite(c *wire.Write, res *wire.Result) {
	r := s.findRowForOwner(c.GetSession(), c.GetEpoch(), c.GetOwner(), res)
	if r == nil {
		return
	}
	switch c.GetOrigin().(type) {
	case *wire.Write_Client:
		s.applyClientWrite(r, c, res)
	case *wire.Write_Node:
		s.applyNodeWrite(r, c, res)
	case *wire.Write_Timer:
		s.applyTimerWrite(r, c, res)
	case *wire.Write_Delivery:
		s.applyDeliveryWrite(r, c, res)
	case *wire.Write_Hook:
		s.applyUnattendedWrite(r, c, res)
	default:
		res.Code = wire.Code_BAD_REQUEST
	}
}

// applyClientWrite applies a client's request, at most once and after its predecessor.
func (s *Store) applyClientWrite(r *row, c *wire.Write, res *wire.Result) {
	from := c.GetClient()
	client := string(from.GetInstance())
	if r.refuseIfDetached(client, res) {
		return
	}
	w := r.window(client)
	if resolveDuplicate(w, from.GetSeq(), res) || refuseIfOutOfOrder(w, from.GetSeq(), from.GetPrev(), res) {
		return
	}
	s.applyCall(r, c, call{w, from.GetSeq(), from.GetAck(), r.pushSeqAckedByAll(client, from.GetPushAck())}, res)
}

// call is what the Writes of clients and nodes have in common.
type call struct {
	window   *window // of the caller; it is not in the row before a node's first call
	seq, ack uint64
	floor    uint64 // all attached clients have received the pushes up to this seq
}

// applyCall applies a Write that has a caller, and records its reply.
func (s *Store) applyCall(r *row, c *wire.Write, from call, res *wire.Result) {
	if res.Code = checkCall(c, from); res.Code != wire.Code_OK {
		return
	}
	p, code := s.planCall(r, c, from)
	if code != wire.Code_OK {
		res.Code = code
		return
	}
	client := from.window.client
	r, keys := s.beginRowEdit(r)
	for _, client := range p.evict {
		r.dropWindow(client)
	}
	s.applyEffects(r, &p, c, res)
	if r.window(client) == nil { // a node's first call
		s.dropStaleWindows(r)
		r.addWindow(&s.h, window{client: client})
	}
	w := r.window(client)
	w.pushAck = max(w.pushAck, min(c.GetClient().GetPushAck(), r.pushNext-1-uint64(len(c.GetPushes()))))
	s.recordResult(r, w, from.ack, p.reply, res)
	if key := c.GetNode().GetRecord(); key != nil {
		s.recordReply(r.id, r.firstEpoch, key, c.GetReply())
	}
	if c.GetNode().GetRenew() && r.expiresUS != 0 {
		r.expiresUS = max(r.expiresUS, saturatingAdd(s.timeUS, r.ttlUS))
	}
	s.endRowEdit(r, keys)
}

// applyUnattendedWrite applies a Write that has no caller and no reply. It reports whether the Write
// was accepted.
func (s *Store) applyUnattendedWrite(r *row, c *wire.Write, res *wire.Result) bool {
	if res.Code = checkEffects(c); res.Code != wire.Code_OK {
		return false
	}
	p, code := s.planEffects(r, c, r.pushSeqAckedByAttached())
	if code == wire.Code_OK {
		code = s.checkBudgetAndQuota(r, c, p.grown)
	}
	if code != wire.Code_OK {
		res.Code = code
		return false
	}
	r, keys := s.beginRowEdit(r)
	s.applyEffects(r, &p, c, res)
	if c.GetHook().GetUpgrade() {
		r.stateVersion = s.worker(r.owner.worker).stateVersion
	}
	s.markChanged(r, res)
	res.Digest = c.GetDigest()
	s.endRowEdit(r, keys)
	return true
}

// applyEffects applies a Write's planned changes, sends its messages, and starts or stops the TTL accordingly.
func (s *Store) applyEffects(r *row, p *writePlan, c *wire.Write, res *wire.Result) {
	s.sendMessages(r, c.GetSends())
	r.setEntries(&s.h, p.changes)
	for _, e := range p.timers {
		r.replaceTimer(e.id, e.new)
	}
	if len(c.GetTimers()) > 0 {
		res.TimeUs = s.timeUS // the owner computes from it when the timers are due
	}
	for _, change := range c.GetMembers() {
		r.replaceMember(change.GetMember().GetId(), MemberAfter(change, s.position))
	}
	r.closing = r.closing || c.GetClose()
	if r.isInUse() == (r.expiresUS != 0) {
		r.resetTTL(s.timeUS)
	}
	r.trimOutbox(p.floor)
	for _, payload := range c.GetPushes() {
		s.rememberPush(r, r.pushNext, payload)
		r.addPush(&s.h, payload)
	}
}

// recordResult records the reply and the window's progress.
func (s *Store) recordResult(r *row, w *window, ack uint64, p cachedReply, res *wire.Result) {
	w.ack = max(w.ack, ack)
	w.last = max(w.last, p.seq)
	r.trimReplies(w, w.ack)
	r.addReply(&s.h, w, p)
	r.rehashWindow(&s.h, w)
	s.markChanged(r, res)
	res.Digest = p.digest
	res.Reply = p.proto()
}

// checkCall validates a Write that has a caller, without reference to the state.
func checkCall(c *wire.Write, from call) wire.Code {
	if from.ack > from.seq || c.GetReply() == nil {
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
	return cmp.Or(checkTimers(c.GetTimers()), checkSends(c.GetSends()))
}

func (s *Store) planCall(r *row, c *wire.Write, from call) (writePlan, wire.Code) {
	w := from.window
	p, code := s.planEffects(r, c, from.floor)
	if code != wire.Code_OK {
		return p, code
	}
	p.reply = cachedReply{
		seq:     from.seq,
		code:    c.GetReply().GetCode(),
		message: c.GetReply().GetMessage(),
		payload: c.GetReply().GetPayload(),
		digest:  c.GetDigest(),
	}
	if r.window(w.client) == nil {
		p.grown += windowBytes(w)
	}
	replies, ok := r.roomForReply(w, from.ack, p.reply.size())
	if !ok {
		return p, wire.Code_REPLY_CACHE_FULL
	}
	evict, freed := s.windowsToEvict(r)
	p.evict = evict
	p.grown += replies - freed
	return p, s.checkBudgetAndQuota(r, c, p.grown)
}

// checkBudgetAndQuota returns an error code if growing the row by grown bytes would exceed the
// byte budget or a quota.
func (s *Store) checkBudgetAndQuota(r *row, c *wire.Write, grown int) wire.Code {
	sent := 0
	for _, m := range c.GetSends() {
		sent += messageCharge(m.GetPayload())
	}
	switch {
	case c.GetNode().GetRecord() != nil && s.wouldExceedBudget(grown+sent+recordCharge(c.GetReply())):
		return wire.Code_BUDGET_EXCEEDED
	case deletesOnly(c), c.GetNode().GetRefused():
	case s.wouldExceedBudget(grown + sent):
		return wire.Code_BUDGET_EXCEEDED
	case s.wouldExceedQuota(r, grown):
		return wire.Code_QUOTA_EXCEEDED
	}
	return wire.Code_OK
}

// sawState reports whether the row has the state that a Write's handler saw (R1).
func (s *Store) sawState(r *row, c *wire.Write) bool {
	if c.GetFollows() {
		return r.change == s.position-1
	}
	return r.change == c.GetSeen()
}

// planEffects plans a Write's changes to state, timers, members and outbox. Pushes up to floor
// have been received.
func (s *Store) planEffects(r *row, c *wire.Write, floor uint64) (writePlan, wire.Code) {
	if !s.sawState(r, c) {
		return writePlan{}, wire.Code_SEQ_MISMATCH
	}
	p := writePlan{changes: lastChangeOfEach(c.GetChanges(), compareKeys), timers: s.planTimers(r, c), floor: floor}
	if code := r.checkMembers(c.GetMembers()); code != wire.Code_OK {
		return p, code
	}
	if !s.messages.hasRoom(r.id, c.GetSends(), s.cells.outgoing.sizes) || s.sendsToBackloggedCell(c.GetSends()) {
		return p, wire.Code_INBOX_FULL
	}
	state := r.stateGrowth(p.changes)
	timers, bytes := timerGrowth(p.timers)
	if timers > 0 && len(r.timers)+timers > wire.AlarmsMax {
		return p, wire.Code_TOO_MANY
	}
	if !recordsFailureOnly(c, bytes) {
		state += bytes
	}
	if state > 0 && r.stateBytes+state > wire.StateBytesMax {
		return p, wire.Code_STATE_TOO_LARGE
	}
	p.grown = state
	trimmed := r.countPushesUpTo(p.floor)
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

// mayDropPushes reports whether a full outbox drops its oldest pushes to make room for
// the Write. Clients that missed them are notified of a gap. The exception is a
// client's Write to a session that is not shared: it fails instead, because only that
// client is behind.
func mayDropPushes(r *row, c *wire.Write) bool {
	return r.shared || c.GetClient() == nil
}

// deletesOnly reports whether the Write only deletes keys, or its session. Such a Write is exempt from
// the byte budget, so that a full cluster can be emptied (S9).
func deletesOnly(c *wire.Write) bool {
	for _, ch := range c.GetChanges() {
		if !ch.GetDelete() {
			return false
		}
	}
	return (c.GetClose() || len(c.GetChanges()) > 0) && len(c.GetTimers())+len(c.GetPushes())+len(c.GetSends()) == 0
}

func compareKeys(a, b *wire.Change) int { return strings.Compare(a.GetKey(), b.GetKey()) }

// lastChangeOfEach sorts changes, and keeps the last of those that compare as equal.
func lastChangeOfEach[C any](changes []C, compare func(a, b C) int) []C {
	if len(changes) < 2 {
		return changes
	}
	sorted := slices.Clone(changes)
	slices.SortStableFunc(sorted, compare)
	kept := sorted[:0]
	for i, c := range sorted {
		if i+1 == len(sorted) || compare(sorted[i+1], c) != 0 {
			kept = append(kept, c)
		}
	}
	return kept
}

// stateGrowth returns by how many bytes changes grow the state.
func (r *row) stateGrowth(changes []*wire.Change) int {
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

// pushSeqAckedByAll returns the highest push seq that all attached clients have received, given
// that client has received up to ack. An ack beyond the last push counts as the last
// push.
func (r *row) pushSeqAckedByAll(client string, ack uint64) uint64 {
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

// pushSeqAckedByAttached is pushSeqAckedByAll for a Write that is not a client's. If no client is
// attached, it returns 0, which keeps all pushes for the next client.
func (r *row) pushSeqAckedByAttached() uint64 {
	if !r.hasAttachedClient() {
		return 0
	}
	return r.pushSeqAckedByAll("", 0)
}

// applyCancel records CANCELLED for a seq that the client abandoned. If the request
// already ran, it returns that reply instead. It is never refused for the byte budget.
func (s *Store) applyCancel(c *wire.Cancel, res *wire.Result) {
	client := string(c.GetClient())
	r := s.findRowForClient(c.GetSession(), c.GetEpoch(), c.GetOwner(), client, res)
	if r == nil {
		return
	}
	w := r.window(client)
	if resolveDuplicate(w, c.GetSeq(), res) || refuseIfOutOfOrder(w, c.GetSeq(), c.GetPrev(), res) {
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
	r, keys := s.beginRowEdit(r)
	s.recordResult(r, r.window(client), c.GetAck(), cachedReply{seq: c.GetSeq(), code: wire.Code_CANCELLED}, res)
	s.endRowEdit(r, keys)
}

// applyAck drops the replies and pushes that the client has acknowledged.
func (s *Store) applyAck(c *wire.Ack, res *wire.Result) {
	client := string(c.GetClient())
	r := s.findRowForClient(c.GetSession(), c.GetEpoch(), c.GetOwner(), client, res)
	if r == nil {
		return
	}
	w := r.window(client)
	floor := r.pushSeqAckedByAll(client, c.GetPushAck())
	pushAck := min(c.GetPushAck(), r.pushNext-1)
	if c.GetAck() <= w.ack && pushAck <= w.pushAck && r.countPushesUpTo(floor) == 0 {
		res.Duplicate = true
		return
	}
	r, keys := s.beginRowEdit(r)
	w = r.window(client)
	w.ack = max(w.ack, c.GetAck())
	w.pushAck = max(w.pushAck, pushAck)
	r.trimReplies(w, w.ack)
	r.rehashWindow(&s.h, w)
	r.trimOutbox(floor)
	s.markChanged(r, res)
	s.endRowEdit(r, keys)
}
