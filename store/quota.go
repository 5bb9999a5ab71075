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
	callLimit  eighths = 8
	// backgroundLimit lets the alarms, tasks and messages finish that a user has begun within the quota.
	backgroundLimit eighths = 16
	// replyLimit applies to Writes that store nothing, but have a reply, pushes or a few small messages.
	replyLimit eighths = 17
	// allowanceSendLimit applies to the messages of work that lives on workAllowance, which cannot bound what they store.
	allowanceSendLimit eighths = 20
)

// workAllowance returns how much a session's own work can store for one payer although space is short, so that a clock
// goes on, an auction closes and a seat is freed.
func workAllowance(quota uint64) int { return int(min(max(16<<10, quota/4096), math.MaxInt32)) }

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
	// isSessionWork is set for an alarm, a leave hook, a tick, a signal or a save, which any member may have caused.
	isSessionWork bool
}

// choosePayer sets p.payer.
func (p *writePlan) choosePayer(tx *state.Tx, s *state.Session, c *wire.Write) {
	user, timer := wire.DecodeCallerKey(c.GetUser()), c.GetTimer().GetId()
	isAlarm := timer != nil && !timer.IsTask()
	isLeave := len(c.GetMembers()) > 0 && c.GetMembers()[0].GetDelete()
	p.payer = payer{limit: callLimit, isOwn: !isAlarm && !isLeave && c.GetDelivery() == nil}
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
	p.payer.isSessionWork = string(c.GetUser()) == wire.UnknownUser || (isAlarm || isLeave) && (c.GetByOpener() || !user.IsZero())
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
		if len(m.GetUser()) > 0 || p.payer.isSessionWork {
			sent += state.MessageCharge(m)
		}
	}
	isEnding := s.Closing || c.GetClose() || len(c.GetUser()) == 0 && !c.GetByOpener() && isExpiry(tx, s, c)
	if s.Closing { // only its messages outlast the session
		bytes = 0
	} else if isEnding {
		bytes = -s.StoredBytes()
	}
	bytes += sent
	if bytes <= 0 {
		return true
	}
	a := tx.Allowance(p.payer.guest)
	if !isGuest {
		a = tx.OpenerAllowance(s)
	}
	limit := p.payer.limit
	sendsLittle := sent == 0 || fitsClosingAllowance(tx, c)
	if isEnding || p.stored <= 0 && sendsLittle {
		limit = replyLimit
	} else if limit > callLimit && takesLastEighth(tx, bytes) {
		limit = callLimit
	}
	if p.payer.isSessionWork && !isEnding {
		return p.fitsSessionWork(tx, s, a, limit, bytes, sent)
	}
	return fitsLimit(a, bytes, limit) || p.payer.isOwn && sendsLittle && fitsReserve(a, bytes) ||
		c.GetDelivery() != nil && (isGuest || c.GetByOpener()) && fitsDelivery(a, bytes, tx.Inbox(s.ID, 0, 1)[0])
}

// isExpiry reports whether a Write is that of an expiry hook, and lets its session end.
func isExpiry(tx *state.Tx, s *state.Session, c *wire.Write) bool {
	return c.GetDelivery() != nil && len(c.GetTimers()) == 0 && tx.Inbox(s.ID, 0, 1)[0].GetExpiresUs() != 0
}

// takesLastEighth reports whether so many more bytes would reach into the part of the disk budget that is kept for calls.
func takesLastEighth(tx *state.Tx, bytes int) bool {
	used, budget := tx.DiskBudget()
	return used+uint64(bytes) > budget-budget/8
}

// fitsSessionWork reports whether an alarm, a hook, a tick, a signal or a save may add so many bytes, of which sent are
// messages. Another member may have caused that work, so it has an allowance and limits beside its payer's quota.
func (p *writePlan) fitsSessionWork(tx *state.Tx, s *state.Session, a state.Allowance, limit eighths, bytes, sent int) bool {
	fits, users := fitsLimit(a, bytes, limit), state.Allowance{Quota: tx.Cluster().GetIdentityQuota()}
	if users.Quota.GetBytes() == 0 || fits && p.stored <= 0 && sent == 0 {
		return fits
	}
	held := tx.ImposedBytes(s, p.payer.guest) + bytes
	isSmall := held <= workAllowance(users.Quota.GetBytes())
	switch {
	case takesLastEighth(tx, bytes):
		return fits && isSmall && sent == 0
	case a.Quota == nil:
		return p.stored <= 0 || int64(held) <= backgroundLimit.of(users)
	}
	return fits || isSmall && !p.payer.guest.IsZero() && fitsLimit(a, sent, allowanceSendLimit)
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
		// What a back end stores in its own session must not stop that session's alarms.
		isOfBackend := s.Identity == "" && !p.payer.isSessionWork && stored > 0
		tx.ChargeOpener(s, stored, p.payer.isOwn || isOfBackend)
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
