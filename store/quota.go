package store

import (
	"cmp"
	"math"
	"slices"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
)

// This file decides who pays for a Write, and whether it fits that caller's quota. DESIGN.md has the rules.

// eighths is a multiple of a caller's quota of bytes.
type eighths uint64

const (
	// ownReserve is what an opener's own calls can hold, whatever others have added to the opener's sessions.
	ownReserve eighths = 2
	callLimit  eighths = 8
	// backgroundLimit lets the alarms, tasks and messages finish that a user has begun within the quota.
	backgroundLimit eighths = 16
	// replyLimit applies to Writes that store nothing, but have a reply, pushes or a few small messages.
	replyLimit eighths = 17
	// lastAlarmLimit applies to a guest's alarm that adds little and sets no further alarm. No other Write reaches it, so
	// a bidder who fills her quota does not keep an auction from closing.
	lastAlarmLimit eighths = 20
)

// of returns so many eighths of a caller's quota, in bytes.
func (n eighths) of(a state.Allowance) int64 {
	if quota := a.Quota.GetBytes(); quota > 0 {
		return int64(min(quota, 1<<56) * uint64(n) / 8)
	}
	return math.MaxInt64
}

func fitsLimit(a state.Allowance, bytes int, limit eighths) bool {
	return bytes <= 0 || a.Bytes+int64(bytes) <= limit.of(a)
}

func fitsReserve(a state.Allowance, bytes int) bool {
	return a.OwnBytes+int64(bytes) <= ownReserve.of(a) && fitsLimit(a, bytes, replyLimit+ownReserve)
}

// mayOpen reports whether the new session s fits the quotas of its API token, and of its sponsor or else its opener.
func mayOpen(tx *state.Tx, s *state.Session, by payer) bool {
	hasPlace := func(a state.Allowance) bool {
		return a.Quota.GetSessions() == 0 || uint64(a.Sessions) < a.Quota.GetSessions()
	}
	user, token := tx.Allowance(cmp.Or(s.Sponsor, s.Opener())), tx.Allowance(s.TokenKey())
	return hasPlace(token) && fitsLimit(token, s.Bytes(), callLimit) &&
		hasPlace(user) && (fitsLimit(user, s.Bytes(), by.limit) || by.isOwn && fitsReserve(user, s.Bytes()))
}

// payer says who pays for a Write.
type payer struct {
	guest wire.CallerKey // zero if the opener pays
	limit eighths        // for a Write that stores something
	// isOwn is set if the bytes count in Usage.OwnBytes, and may use ownReserve.
	isOwn bool
}

// choosePayer sets p.payer.
func (p *writePlan) choosePayer(tx *state.Tx, s *state.Session, c *wire.Write) {
	user, timer := wire.DecodeCallerKey(c.GetUser()), c.GetTimer().GetId()
	isAlarm := timer != nil && !timer.IsTask()
	isLeave := len(c.GetMembers()) > 0 && c.GetMembers()[0].GetDelete()
	p.payer = payer{limit: callLimit, isOwn: !isAlarm && c.GetDelivery() == nil}
	if timer != nil || isLeave || c.GetDelivery() != nil || c.GetNode().GetReport() != nil {
		p.payer.limit = backgroundLimit
	}
	switch {
	case c.GetByOpener():
	case tx.CanPay(s, user):
		p.payer.guest = user
	default:
		p.payer = payer{limit: callLimit}
	}
}

// isLastAlarm reports whether a Write is that of an alarm, and sets no alarm.
func isLastAlarm(c *wire.Write) bool {
	setsAlarm := func(t *wire.TimerChange) bool { return !t.GetCancel() && !t.GetId().IsTask() && !t.GetId().IsStream() }
	return c.GetTimer() != nil && !c.GetTimer().GetId().IsTask() && !slices.ContainsFunc(c.GetTimers(), setsAlarm)
}

// fitsQuota reports whether the payer can afford a Write that makes its session grow by so many bytes.
func (p *writePlan) fitsQuota(tx *state.Tx, s *state.Session, c *wire.Write, grown int) bool {
	isGuest := !p.payer.guest.IsZero()
	bytes := grown - p.unread
	if isGuest {
		pending := bytes - p.stored
		bytes = p.stored + max(0, pending+min(0, s.UnpaidPendingBytes()))
	}
	sent := 0
	for _, m := range c.GetSends() {
		if len(m.GetUser()) > 0 {
			sent += state.MessageCharge(m)
		}
	}
	isEnding := s.Closing || c.GetClose()
	if isEnding { // only its messages outlast the session
		bytes = 0
	}
	bytes += sent
	if bytes <= 0 {
		return true
	}
	limit := p.payer.limit
	sendsLittle := sent == 0 || fitsClosingAllowance(tx, c)
	if isEnding || p.stored <= 0 && sendsLittle {
		limit = replyLimit
	}
	if isGuest && bytes <= closingAllowance && isLastAlarm(c) {
		limit = lastAlarmLimit
	}
	a := tx.Allowance(p.payer.guest)
	if !isGuest {
		a = tx.OpenerAllowance(s)
	}
	return fitsLimit(a, bytes, limit) || p.payer.isOwn && sendsLittle && fitsReserve(a, bytes) ||
		c.GetDelivery() != nil && (isGuest || c.GetByOpener()) && fitsDelivery(a, bytes, tx.Inbox(s.ID, 0, 1)[0])
}

// fitsDelivery keeps a user who is full from losing a message that was accepted, such as a bill. Its handler can always
// use the bytes that the message frees, and a few more up to a limit beyond the one at which sends are refused.
func fitsDelivery(a state.Allowance, bytes int, m *wire.Message) bool {
	bytes -= state.MessageCharge(m)
	return bytes <= closingAllowance && fitsLimit(a, bytes, replyLimit+1)
}

// fitsTokenQuota is like fitsQuota, for the API token that has opened the session.
func (p *writePlan) fitsTokenQuota(tx *state.Tx, s *state.Session, grown int) bool {
	return grown <= p.unread || fitsLimit(tx.Allowance(s.TokenKey()), grown-p.unread, callLimit)
}

// charge books an applied Write, which has added so many bytes to Session.StoredBytes.
func (p *writePlan) charge(tx *state.Tx, s *state.Session, stored int) {
	if p.payer.guest.IsZero() {
		tx.ChargeOpener(s, stored, p.payer.isOwn)
		return
	}
	pending := min(p.grown-p.stored-p.unread, max(0, s.UnpaidPendingBytes()))
	tx.ChargeGuest(s, p.payer.guest, stored, pending, p.payer.isOwn)
}

// reportSlowStreams tells the owner which streams it must close, because an applied Write has sent to readers who have
// too many unread bytes.
func reportSlowStreams(tx *state.Tx, s *state.Session, c *wire.Write, unreadBefore int64, res *wire.Result) {
	for _, change := range c.GetCollections() {
		if tx.NeedsResults && wire.IsStreamList(change.GetName()) && setsItems([]*wire.CollectionChange{change}) {
			res.SlowStreams = append(res.SlowStreams, tx.SlowStreams(s, change.GetName(), unreadBefore)...)
		}
	}
}
