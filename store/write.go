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
	if r == nil || r.isAttached(client) {
		return r
	}
	res.Code = wire.Code_NOT_ATTACHED
	if !r.shared && r.hasAttachedClient() {
		res.Code = wire.Code_DISPLACED
	}
	return nil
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
	floor   uint64         // pushes up to this seq are removed from the outbox
	grown   int            // growth of the row in bytes

	// The following fields are not set for an alarm's Write.
	reply cachedReply
	ack   uint64
	evict []string // windows of detached clients that are dropped
}

func (s *Store) applyWrite(c *wire.Write, res *wire.Result) {
	if c.GetRan() != nil {
		s.applyAlarmWrite(c, res)
		return
	}
	if c.GetDelivery() != nil {
		s.applyDeliveryWrite(c, res)
		return
	}
	if c.GetBase() != 0 {
		s.applyHookWrite(c, res)
		return
	}
	r, w := s.findRowAndWindow(c, res)
	if r == nil || s.records.resolveKey(r.firstEpoch, c.GetRecord(), s.quotas[0], res) {
		return
	}
	if c.GetReport() != nil && !r.isCurrentAttempt(c.GetReport()) {
		res.Code = wire.Code_TASK_SUPERSEDED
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
	r, keys := s.beginRowEdit(r)
	for _, client := range p.evict {
		r.dropWindow(client)
	}
	s.applyEffects(r, &p, c)
	if r.window(client) == nil { // a node's first call
		s.dropStaleWindows(r)
		r.addWindow(&s.h, window{client: client})
	}
	w = r.window(client)
	w.pushAck = max(w.pushAck, min(c.GetPushAck(), r.pushNext-1-uint64(len(c.GetPushes()))))
	s.recordResult(r, w, p.ack, p.reply, res)
	if c.GetRecord() != nil {
		s.recordReply(r.id, r.firstEpoch, c.GetRecord(), c.GetReply())
	}
	if c.GetRenew() && r.expiresUS != 0 {
		r.expiresUS = max(r.expiresUS, saturatingAdd(s.timeUS, r.ttlUS))
	}
	res.TimeUs = s.logTimeIfAlarmsChange(c)
	s.endRowEdit(r, keys)
}

// applyAlarmWrite applies the outcome of an alarm's handler, at most once. A repeated
// or delayed command finds the alarm removed, or set again at another position.
func (s *Store) applyAlarmWrite(c *wire.Write, res *wire.Result) {
	r := s.findRowForOwner(c.GetSession(), c.GetEpoch(), c.GetOwner(), res)
	if r == nil {
		return
	}
	i, ok := r.findAlarm(c.GetRan().GetName())
	if !ok || r.alarms[i].set != c.GetRan().GetSet() {
		res.Duplicate = true
		return
	}
	if !s.isDue(&r.alarms[i]) { // the owner only estimates log time
		res.Code, res.TimeUs = wire.Code_RETRY, s.timeUS
		return
	}
	s.applyUnattendedWrite(r, c, res)
}

// applyHookWrite applies the outcome of a join, leave or upgrade hook, at most once.
func (s *Store) applyHookWrite(c *wire.Write, res *wire.Result) {
	switch r := s.findRowForOwner(c.GetSession(), c.GetEpoch(), c.GetOwner(), res); {
	case r == nil:
	case r.change != c.GetBase():
		res.Duplicate = true
	default:
		s.applyUnattendedWrite(r, c, res)
	}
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
	s.applyEffects(r, &p, c)
	if c.GetUpgrade() {
		r.stateVersion = s.worker(r.owner.worker).stateVersion
	}
	s.markChanged(r, res)
	res.Digest, res.TimeUs = c.GetDigest(), s.logTimeIfAlarmsChange(c)
	s.endRowEdit(r, keys)
	return true
}

// logTimeIfAlarmsChange returns the current log time if the Write changes alarms, and 0 otherwise.
// The owner needs it to compute when the alarms are due.
func (s *Store) logTimeIfAlarmsChange(c *wire.Write) uint64 {
	if len(c.GetAlarms()) == 0 {
		return 0
	}
	return s.timeUS
}

// applyEffects applies a Write's planned changes to state, alarms and outbox, and sends its messages.
func (s *Store) applyEffects(r *row, p *writePlan, c *wire.Write) {
	s.sendMessages(r, c.GetSends())
	r.setEntries(&s.h, p.changes)
	if c.GetRan() != nil || len(c.GetAlarms()) > 0 {
		s.setAlarms(r, c.GetRan(), c.GetAlarms())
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

// checkWrite validates a Write without reference to the state.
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
	return cmp.Or(checkAlarms(c.GetAlarms()), checkSends(c.GetSends()))
}

func (s *Store) planWrite(r *row, w *window, c *wire.Write) (writePlan, wire.Code) {
	floor := r.pushSeqAckedByAttached()
	if c.GetCaller() == nil {
		floor = r.pushSeqAckedByAll(w.client, c.GetPushAck())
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
	case c.GetRecord() != nil && s.wouldExceedBudget(grown+sent+recordCharge(c.GetReply())):
		return wire.Code_BUDGET_EXCEEDED
	case deletesOnly(c), c.GetRefused():
	case s.wouldExceedBudget(grown + sent):
		return wire.Code_BUDGET_EXCEEDED
	case s.wouldExceedQuota(r, grown):
		return wire.Code_QUOTA_EXCEEDED
	}
	return wire.Code_OK
}

// planEffects plans a Write's changes to state, alarms and outbox. Pushes up to floor
// have been received.
func (s *Store) planEffects(r *row, c *wire.Write, floor uint64) (writePlan, wire.Code) {
	p := writePlan{changes: lastChangePerKey(c.GetChanges()), floor: floor}
	if c.GetFollows() && r.change != s.position-1 || c.GetSeen() != 0 && c.GetSeen() != r.change {
		return p, wire.Code_SEQ_MISMATCH
	}
	if !s.messages.hasRoom(r.id, c.GetSends(), s.cells.outgoing.sizes) || s.sendsToBackloggedCell(c.GetSends()) {
		return p, wire.Code_INBOX_FULL
	}
	state := r.stateGrowth(p.changes)
	if c.GetRan() != nil || len(c.GetAlarms()) > 0 {
		alarms, bytes := r.alarmGrowth(c.GetRan(), c.GetAlarms())
		if alarms > 0 && len(r.alarms)+alarms > wire.AlarmsMax {
			return p, wire.Code_TOO_MANY
		}
		if !recordsFailureOnly(c, bytes) {
			state += bytes
		}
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
	return r.shared || c.GetRan() != nil || c.GetCaller() != nil || c.GetDelivery() != nil || c.GetBase() != 0
}

// deletesOnly reports whether the Write only deletes keys, or its session. Such a Write is exempt from
// the byte budget, so that a full cluster can be emptied (S9).
func deletesOnly(c *wire.Write) bool {
	closes := len(c.GetAlarms()) == 1 && c.GetAlarms()[0].GetName() == wire.CloseAlarm
	for _, ch := range c.GetChanges() {
		if !ch.GetDelete() {
			return false
		}
	}
	return (closes || len(c.GetChanges()) > 0 && len(c.GetAlarms()) == 0) && len(c.GetPushes()) == 0 && len(c.GetSends()) == 0
}

// lastChangePerKey sorts changes by key and keeps the last of each key.
func lastChangePerKey(changes []*wire.Change) []*wire.Change {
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

// pushSeqAckedByAttached is pushSeqAckedByAll for a Write from an alarm or a node. If no client is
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
