package store

import (
	"cmp"
	"slices"
	"strings"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
)

func init() {
	declare((*wire.Command).GetWrite, applyWrite, properties{1, afterInit, anyCell, runsInRecovery, concernsOtherNodes})
}

// changesMax is the number of changes that one Write may carry: as many as there can be keys in a state.
const changesMax = wire.StateBytesMax / wire.EntryOverheadBytes

// stateBytesMax is wire.StateBytesMax, except in tests of sessions that are larger.
var stateBytesMax = wire.StateBytesMax

// concernsOtherNodes reports whether a Write has pushes or expulsions for event streams, which every node may serve, or
// messages for another owner. A connected client's pushes are left out, because they are the hot path of rooms: followers apply them
// with the next entry, or after the commit timeout.
func concernsOtherNodes(c *wire.Command, _ bool) bool {
	w := c.GetWrite()
	return len(w.GetPushes()) > 0 && w.GetClient() == nil || len(w.GetSends()) > 0 || w.GetDelivery().GetFailure() != wire.Code_OK ||
		len(w.GetExpel()) > 0
}

// applyWrite checks that a Write comes from the session's owner. Its origin then decides whether it is a duplicate, and
// planWrite checks the rules that hold for all origins.
func applyWrite(tx *state.Tx, c *wire.Write, res *wire.Result) {
	tx.NoteWriter(state.Writer{Sessions: true})
	s := findOwnedSession(tx, c, res)
	if s == nil {
		return
	}
	tx.NoteWrite(s)
	switch c.GetOrigin().(type) {
	case *wire.Write_Client:
		applyClientWrite(tx, s, c, res)
	case *wire.Write_Node:
		applyNodeWrite(tx, s, c, res)
	case *wire.Write_Timer:
		applyTimerWrite(tx, s, c, res)
	case *wire.Write_Delivery:
		applyDeliveryWrite(tx, s, c, res)
	case *wire.Write_Hook:
		applyUnattendedWrite(tx, s, c, res)
	default:
		res.Code = wire.Code_BAD_REQUEST
	}
}

// applyTimerWrite applies the outcome of a timer's handler, at most once. A repeated or delayed command finds the timer
// removed, or set again at another position.
func applyTimerWrite(tx *state.Tx, s *state.Session, c *wire.Write, res *wire.Result) {
	switch t := tx.Timer(s, c.GetTimer().GetId()); {
	case t == nil || t.GetSet() != c.GetTimer().GetSet():
		res.Duplicate = true
	case !tx.IsDue(t): // the owner only estimates log time
		res.Code, res.TimeUs = wire.Code_RETRY, tx.TimeUS()
	default:
		applyUnattendedWrite(tx, s, c, res)
	}
}

// applyUnattendedWrite applies a Write that has no caller and no reply. It reports whether the Write was accepted.
func applyUnattendedWrite(tx *state.Tx, s *state.Session, c *wire.Write, res *wire.Result) bool {
	p, code := planWrite(tx, s, c, pushesReceived(s, "", 0))
	if code == wire.Code_OK {
		code = p.checkRoom(tx, s, c)
	}
	res.Code = code
	if code != wire.Code_OK {
		return false
	}
	p.apply(tx, s, c, res)
	res.Digest = c.GetDigest()
	if c.GetHook().GetUpgrade() {
		s.StateVersion = tx.Worker(s.Owner.Worker).GetStateVersion()
	}
	return true
}

// writePlan is the effect of a Write. It is computed before the session is modified, so that a refusal changes nothing.
type writePlan struct {
	changes []*wire.Change // sorted by key, with only the last change of each key
	timers  []timerEdit
	outbox  state.Size // of the earlier pushes that stay in the outbox
	// grown is the growth of the session in bytes. Until isExact, it does not subtract the values that changes replace:
	// few Writes come near a limit, and the others need not read them.
	grown   int
	isExact bool
	// itemBytes is the part of grown that the items of collections make up.
	itemBytes int
	// overdraft is set if the Write only deletes, and its idempotency record does not fit the budgets.
	overdraft bool
}

// makeExact subtracts the replaced values from the growth. It reports false if it has done so before.
func (p *writePlan) makeExact(tx *state.Tx, s *state.Session) bool {
	if p.isExact {
		return false
	}
	for _, change := range p.changes {
		p.grown -= tx.KeyBytes(s, change.GetKey())
	}
	p.isExact = true
	return true
}

// sawState reports whether the session has the state that a Write's handler saw (R1).
func sawState(tx *state.Tx, s *state.Session, c *wire.Write) bool {
	if c.GetFollows() {
		return s.Change == tx.Position()-1
	}
	return s.Change == c.GetSeen()
}

// planWrite checks a Write, and plans its changes to keys, timers, items and outbox. Pushes up to floor have been received.
func planWrite(tx *state.Tx, s *state.Session, c *wire.Write, floor uint64) (p writePlan, code wire.Code) {
	if code := checkWrite(c); code != wire.Code_OK {
		return p, code
	}
	if !sawState(tx, s, c) {
		return p, wire.Code_SEQ_MISMATCH
	}
	if c.GetNoRoom() {
		return p, wire.Code_BUDGET_EXCEEDED
	}
	if code := checkMembers(tx, s, c.GetMembers()); code != wire.Code_OK {
		return p, code
	}
	if !hasRoomToSend(tx, s.ID, c.GetSends()) {
		return p, wire.Code_INBOX_FULL
	}
	p.changes, p.timers = lastChangeOfEach(c.GetChanges(), compareKeys), planTimers(tx, s, c)
	for _, change := range p.changes {
		if !change.GetDelete() {
			p.grown += state.EntryBytes(change.GetKey(), change.GetValue())
		}
	}
	timers, bytes := timerGrowth(p.timers)
	if timers > 0 && s.Timers()+timers > wire.AlarmsMax {
		return p, wire.Code_TOO_MANY
	}
	if !recordsFailureOnly(c, bytes) {
		p.grown += bytes
	}
	if s.StateBytes()+p.grown > stateBytesMax {
		p.makeExact(tx, s)
	}
	if p.grown > 0 && s.StateBytes()+p.grown > stateBytesMax {
		return p, wire.Code_STATE_TOO_LARGE
	}
	if code := p.planCollections(tx, s, c.ResolvedCollections()); code != wire.Code_OK {
		return p, code
	}
	return p, p.planOutbox(tx, s, c, floor)
}

// planOutbox plans which pushes leave the outbox: those up to floor, and those that must make room.
//
// A full outbox drops its oldest pushes, and clients that missed them are notified of a gap. The exception is the
// Write of an exclusive client: it fails instead, because only that client is behind.
func (p *writePlan) planOutbox(tx *state.Tx, s *state.Session, c *wire.Write, floor uint64) wire.Code {
	if len(c.GetPushes())+s.Pushes.Outbox.Count == 0 {
		return wire.Code_OK
	}
	var added state.Size
	for i, payload := range c.GetPushes() {
		added = added.Plus(state.PushSize(payload, c.RecipientOf(i)))
	}
	isFull := func(outbox state.Size) bool {
		return added.Count > 0 && outbox.Plus(added).Exceeds(wire.OutboxMax, wire.OutboxBytesMax)
	}
	mayDrop := c.GetClient() == nil || !s.IsExclusive(s.Window(string(c.GetClient().GetInstance())))
	p.outbox = tx.TrimmedOutbox(s, func(seq uint64, outbox state.Size) bool { return seq <= floor || mayDrop && isFull(outbox) })
	if isFull(p.outbox) {
		return wire.Code_OUTBOX_FULL
	}
	p.grown += s.Pushes.Charge(p.outbox.Plus(added).Minus(s.Pushes.Outbox))
	return wire.Code_OK
}

// checkRoom returns an error code if the plan would exceed a budget or a quota. Pushes that wait for a client which
// is not attached never cause that: the plan releases them instead.
func (p *writePlan) checkRoom(tx *state.Tx, s *state.Session, c *wire.Write) wire.Code {
	code := p.checkBudgetAndQuota(tx, s, c, p.grown)
	if code != wire.Code_OK && p.makeExact(tx, s) {
		code = p.checkBudgetAndQuota(tx, s, c, p.grown)
	}
	if code != wire.Code_OK && !s.HasAttachedReceiver() &&
		p.checkBudgetAndQuota(tx, s, c, p.grown-s.Pushes.Charge(p.outbox)) == wire.Code_OK {
		p.outbox, code = state.Size{}, wire.Code_OK
	}
	if code == wire.Code_BUDGET_EXCEEDED && isDeletion(tx, c) && tx.AllowsOverdraft(c.GetNode().GetRecord(), c.GetReply()) {
		p.overdraft = true
		return wire.Code_OK
	}
	return code
}

// upgradeAllowance is how many bytes an upgrade may add beyond the budgets. No quota applies to an upgrade. Until a session
// is upgraded, no handler can read it or delete from it, so a refusal would keep its user from making room.
const upgradeAllowance = 4 << 10

func (p *writePlan) checkBudgetAndQuota(tx *state.Tx, s *state.Session, c *wire.Write, grown int) wire.Code {
	sent := 0
	for _, m := range c.GetSends() {
		sent += state.MessageCharge(m)
	}
	switch {
	case c.GetHook().GetUpgrade() && tx.FeatureLevel() >= 2:
		if grown+sent > upgradeAllowance && tx.WouldExceedBudgets(grown+sent, p.itemBytes) {
			return wire.Code_BUDGET_EXCEEDED
		}
	case c.GetNode().GetRecord() != nil && tx.WouldExceedBudgets(grown+sent+state.RecordCharge(c.GetReply()), p.itemBytes):
		return wire.Code_BUDGET_EXCEEDED
	case isDeletion(tx, c), c.GetNode().GetRefused():
	case tx.WouldExceedBudgets(grown+sent, p.itemBytes):
		return wire.Code_BUDGET_EXCEEDED
	case tx.WouldExceedQuota(s, grown):
		return wire.Code_QUOTA_EXCEEDED
	}
	return wire.Code_OK
}

// apply applies a Write's planned changes, sends its messages, and starts or stops the TTL accordingly.
func (p *writePlan) apply(tx *state.Tx, s *state.Session, c *wire.Write, res *wire.Result) {
	sendMessages(tx, s, c.GetSends())
	for _, change := range p.changes {
		tx.ChangeKey(s, change)
	}
	if len(c.GetCollections()) > 0 {
		tx.DropStalledCopy(s.ID)
	}
	for _, change := range c.ResolvedCollections() {
		tx.ChangeCollection(s, change)
	}
	for _, e := range p.timers {
		tx.ReplaceTimer(s, e.id, e.new)
	}
	if len(c.GetTimers()) > 0 {
		res.TimeUs = tx.TimeUS() // the owner computes from it when the timers are due
	}
	for _, change := range c.GetMembers() {
		tx.ChangeMember(s, change)
	}
	tx.Expel(s, c.GetExpel())
	s.Closing = s.Closing || c.GetClose()
	if s.IsInUse() == (s.ExpiresUS != 0) {
		s.ResetTTL(tx.TimeUS())
	}
	tx.TrimOutbox(s, p.outbox)
	for i, payload := range c.GetPushes() {
		tx.Push(s, payload, c.RecipientOf(i))
	}
	reportChange(tx, s, res)
}

// reportChange is markChanged for a Write, a Cancel or an Ack. It also reports the sizes that the owner cannot derive
// from the command.
func reportChange(tx *state.Tx, s *state.Session, res *wire.Result) {
	markChanged(tx, s, res)
	res.StateBytes, res.OutboxPushes = uint64(s.StateBytes()), uint32(s.Pushes.Outbox.Count)
}

// checkWrite validates a Write without reference to the state.
func checkWrite(c *wire.Write) wire.Code {
	if len(c.GetChanges()) > changesMax || len(c.GetExpel()) > wire.ExpelMax {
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
	code := cmp.Or(checkPushes(c), checkTimers(c.GetTimers()), checkSends(c.GetSends()))
	if code == wire.Code_OK && len(c.GetReply().GetPayload())+len(c.GetReply().GetMessage()) > wire.ReplyBytesMax {
		return wire.Code_REPLY_TOO_LARGE
	}
	return code
}

// checkPushes is the part of checkWrite for pushes. A push that has lost its recipient must not reach all clients (P7).
func checkPushes(c *wire.Write) wire.Code {
	switch pushes, recipients := len(c.GetPushes()), len(c.GetRecipients()); {
	case pushes > wire.OutboxMax:
		return wire.Code_OUTBOX_FULL
	case recipients != 0 && recipients != pushes:
		return wire.Code_BAD_REQUEST
	}
	for i, p := range c.GetPushes() {
		switch {
		case len(p) > wire.ValueBytesMax && (c.GetNode().GetReport() == nil || len(p) > wire.OutputBytesMax):
			return wire.Code_VALUE_TOO_LARGE
		case len(c.RecipientOf(i)) > wire.MemberIDBytesMax:
			return wire.Code_BAD_REQUEST
		}
	}
	return wire.Code_OK
}

// checkMembers returns OK if the changes are well formed, and the members that they add fit the session.
func checkMembers(tx *state.Tx, s *state.Session, changes []*wire.MemberChange) wire.Code {
	count := s.Members()
	for _, c := range changes {
		m := c.GetMember()
		if m.GetId() == "" || len(m.GetId()) > wire.MemberIDBytesMax || len(m.GetIdentity()) > wire.IdentityBytesMax {
			return wire.Code_BAD_REQUEST
		}
		if !c.GetDelete() && !tx.HasMember(s, m.GetId()) {
			count++
		}
	}
	if max(count, len(changes)) > wire.MembersMax {
		return wire.Code_TOO_MANY
	}
	return wire.Code_OK
}

// isDeletion reports whether a Write is exempt from the budgets, so that a full cluster can be emptied (S9). From feature
// level 2 it may also cancel timers, or change the session that it closes.
func isDeletion(tx *state.Tx, c *wire.Write) bool {
	switch {
	case deletesOnly(c):
		return true
	case tx.FeatureLevel() < 2:
		return false
	case c.GetClose():
		return len(c.GetSends()) == 0
	}
	setsTimer := slices.ContainsFunc(c.GetTimers(), func(t *wire.TimerChange) bool { return !t.GetCancel() })
	return len(c.GetTimers()) > 0 && !setsTimer && !storesData(c)
}

// deletesOnly reports whether the Write only deletes keys, items, or its session.
func deletesOnly(c *wire.Write) bool {
	deletes := c.GetClose() || len(c.GetChanges())+len(c.GetCollections()) > 0
	return deletes && len(c.GetTimers()) == 0 && !storesData(c)
}

// storesData reports whether the Write sets a key or an item, or has a push or a message.
func storesData(c *wire.Write) bool {
	setsKey := slices.ContainsFunc(c.GetChanges(), func(ch *wire.Change) bool { return !ch.GetDelete() })
	return setsKey || setsItems(c.GetCollections()) || len(c.GetPushes())+len(c.GetSends()) > 0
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
