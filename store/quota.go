package store

import (
	"cmp"
	"math"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
)

// This file decides who pays for a Write, and whether it fits that caller's quota. DESIGN.md has the rules.

// eighths is a multiple of a caller's quota of bytes.
type eighths uint64

const (
	// ownReserve is what an opener's own calls can hold, whatever others have added to the opener's sessions.
	ownReserve eighths = 2
	// hostingLimit is the usage up to which an opener pays for the replies and pushes of guests.
	hostingLimit eighths = 6
	callLimit    eighths = 8
	// backgroundLimit lets the alarms, tasks and messages finish that a user has begun within the quota.
	backgroundLimit eighths = 16
	// replyLimit applies to Writes that store nothing, but have a reply, pushes or a few small messages.
	replyLimit eighths = 17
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
	// paysReplies is set if the guest also pays for the Write's reply and pushes.
	paysReplies bool
	// standsIn is set if the Write's messages count for the payer, because their user is full. Messages that are large or
	// open a session never do.
	standsIn bool
}

// choosePayer sets p.payer. The plan must have the Write's whole growth.
func (p *writePlan) choosePayer(tx *state.Tx, s *state.Session, c *wire.Write) {
	user, timer := wire.DecodeCallerKey(c.GetUser()), c.GetTimer().GetId()
	isAlarm := timer != nil && !timer.IsTask()
	limit := callLimit
	if timer != nil || c.GetDelivery() != nil || c.GetNode().GetReport() != nil {
		limit = backgroundLimit
	}
	switch {
	case c.GetByOpener():
		p.payer = payer{limit: limit, isOwn: !isAlarm && c.GetDelivery() == nil}
		return
	case !tx.CanPay(s, user):
		p.payer = payer{limit: callLimit}
		return
	}
	p.makeExact(tx, s)
	opener := tx.OpenerAllowance(s)
	lacksOpener := s.Identity == "" && !s.Sponsor.IsZero()
	p.payer = payer{guest: user, limit: limit, isOwn: c.GetDelivery() == nil}
	p.payer.paysReplies = lacksOpener || opener.Bytes+int64(max(0, p.replyBytes())) > hostingLimit.of(opener)
	switch {
	case p.fitsQuota(tx, s, c, p.grown):
		if isAlarm && opener.Quota != nil && tx.Timer(s, timer).GetState().GetEveryUs() != 0 {
			p.payer = payer{limit: callLimit}
		}
	case !isAlarm && !isCleanup(tx, s, c):
	case lacksOpener:
		p.payer = payer{guest: s.Sponsor, limit: backgroundLimit, paysReplies: true, standsIn: fitsClosingAllowance(tx, c)}
	case opener.Quota != nil, int64(s.ImposedBytes) < callLimit.of(tx.Allowance(user)): // else nothing would bound the excess
		p.payer = payer{limit: callLimit, standsIn: fitsClosingAllowance(tx, c)}
	}
}

// isCleanup reports whether a Write is that of a leave hook, or of the hook for a message that has returned. The
// session's other users depend on these hooks, as they do on its alarms.
func isCleanup(tx *state.Tx, s *state.Session, c *wire.Write) bool {
	if c.GetDelivery() != nil {
		return tx.Inbox(s.ID, 0, 1)[0].GetFailure() != wire.Code_OK
	}
	return len(c.GetMembers()) > 0 && c.GetMembers()[0].GetDelete()
}

// replyBytes returns the part of the planned growth that is due to replies, pushes and their bookkeeping.
func (p *writePlan) replyBytes() int { return p.grown - p.stored - p.unread }

// fitsQuota reports whether the payer can afford a Write that makes its session grow by so many bytes.
func (p *writePlan) fitsQuota(tx *state.Tx, s *state.Session, c *wire.Write, grown int) bool {
	isGuest := !p.payer.guest.IsZero()
	bytes := grown - p.unread
	if isGuest && !p.payer.paysReplies {
		bytes = p.stored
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

// userOf returns the encoded key of the caller for whom a message of the Write counts.
func (p payer) userOf(s *state.Session, m *wire.Message) []byte {
	if p.standsIn {
		return cmp.Or(p.guest, s.Opener()).Encode()
	}
	return m.GetUser()
}

// charge books an applied Write, which has added so many bytes to Session.StoredBytes.
func (p *writePlan) charge(tx *state.Tx, s *state.Session, stored int) {
	switch {
	case p.payer.guest.IsZero():
		tx.ChargeOpener(s, stored, p.payer.isOwn)
	case p.payer.paysReplies:
		tx.ChargeGuest(s, p.payer.guest, stored+p.replyBytes(), p.payer.isOwn)
	default:
		tx.ChargeGuest(s, p.payer.guest, stored, p.payer.isOwn)
	}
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
