package store

import (
	"cmp"
	"math"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
)

// This file decides whether a Write fits its payer's quota. quota_kinds.go says who pays, and DESIGN.md says why.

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

// loginAllowance is the size up to which a back end can open and fill a session of a user who is full, so that she can log in.
const loginAllowance = 4 << 10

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
// The session counts like the bytes of a Write of the given kind.
func mayOpen(tx *state.Tx, s *state.Session, kind writeKind) bool {
	hasPlace := func(a state.Allowance) bool {
		return a.Quota.GetSessions() == 0 || uint64(a.Sessions) < a.Quota.GetSessions()
	}
	user, token := tx.Allowance(cmp.Or(s.Sponsor, s.Opener())), tx.Allowance(s.TokenKey())
	switch rule := quotaRules[kind]; {
	case !hasPlace(token), !hasPlace(user), !fitsLimit(token, s.Bytes(), callLimit):
		return false
	case fitsLimit(user, s.Bytes(), rule.limit), kind == backEndCall:
		return true
	default:
		return rule.isOwn && fitsReserve(user, s.Bytes())
	}
}

// fitsQuota reports whether the payer can afford a Write that makes its session grow by so many bytes.
func (p *writePlan) fitsQuota(tx *state.Tx, s *state.Session, c *wire.Write, grown int) bool {
	b := &p.bill
	bytes := p.paidGrowth(tx, s, c, grown) + b.paidMessageBytes
	if bytes <= 0 {
		return true
	}
	a := b.allowance(tx, s)
	sendsLittle := b.paidMessageBytes == 0 || fitsClosingAllowance(tx, c)
	limit := p.chooseLimit(tx, bytes, sendsLittle)
	switch {
	case b.isSessionWork && !b.freesSession:
		return p.fitsSessionWork(tx, s, a, limit, bytes)
	case fitsLimit(a, bytes, limit):
		return true
	case b.isOwn && sendsLittle && fitsReserve(a, bytes):
		return true
	case b.isJoin && sendsLittle:
		b.isOwn = false // so it counts in ImposedBytes
		return p.fitsJoin(tx, s, a, bytes)
	case b.kind == backEndCall:
		return b.paidMessageBytes == 0 && s.StoredBytes()+p.stored <= loginAllowance && bytes <= loginAllowance
	case b.delivered != nil && b.paidBy == itsUser:
		return fitsDelivery(a, bytes, b.delivered)
	}
	return false
}

// paidGrowth returns the part of the session's growth that counts against the payer's quota. It may be negative.
func (p *writePlan) paidGrowth(tx *state.Tx, s *state.Session, c *wire.Write, grown int) int {
	// What others have paid for is refunded to them. If it paid for messages too, a full user could move their data away for ever.
	refundedToOthers := 0
	if p.stored < 0 && p.bill.paidMessageBytes > 0 {
		refundedToOthers = max(0, -p.stored-tx.PaidBytes(s, p.bill.guest))
	}
	if changes := c.ResolvedCollections(); setsItems(changes) { // or a full user could take over the items of others for ever
		refundedToOthers = max(refundedToOthers, tx.ItemBytesOfOthers(s, changes, p.bill.guest))
	}
	switch {
	case s.Closing: // only its messages outlast the session
		return 0
	case p.bill.freesSession:
		return -s.StoredBytes()
	case p.bill.isOfGuest():
		pending := grown - p.unread - p.stored // replies and pushes
		free := max(0, -s.UnpaidPendingBytes())
		return p.stored + refundedToOthers + max(0, pending-free)
	}
	return grown - p.unread + refundedToOthers
}

// fitsJoin reports whether the join of a user who is full may add so many bytes. She must join before she can delete.
func (p *writePlan) fitsJoin(tx *state.Tx, s *state.Session, a state.Allowance, bytes int) bool {
	allowance := workAllowance(a.Quota.GetBytes())
	if tx.ImposedBytes(s, p.bill.guest)+bytes <= allowance {
		return true
	}
	return bytes <= allowance && fitsLimit(a, bytes, replyLimit)
}

// chooseLimit returns the part of the quota up to which the payer may add so many bytes.
func (p *writePlan) chooseLimit(tx *state.Tx, bytes int, sendsLittle bool) eighths {
	switch {
	case p.bill.freesSession, p.stored <= 0 && sendsLittle:
		return replyLimit
	case p.bill.limit > callLimit && takesLastEighth(tx, bytes):
		return callLimit
	}
	return p.bill.limit
}

// takesLastEighth reports whether so many more bytes would reach into the part of the disk budget that is kept for calls.
func takesLastEighth(tx *state.Tx, bytes int) bool {
	used, budget := tx.DiskBudget()
	return used+uint64(bytes) > budget-budget/8
}

// fitsSessionWork reports whether an alarm, a hook, a tick, a signal or a save may add so many bytes. Another member may
// have caused that work, so it has an allowance and limits beside its payer's quota.
func (p *writePlan) fitsSessionWork(tx *state.Tx, s *state.Session, a state.Allowance, limit eighths, bytes int) bool {
	fits := fitsLimit(a, bytes, limit)
	anyUser := state.Allowance{Quota: tx.Cluster().GetIdentityQuota()}
	if anyUser.Quota.GetBytes() == 0 {
		return fits
	}
	stores, sends := p.stored > 0, p.bill.paidMessageBytes > 0
	if fits && !stores && !sends {
		return true
	}
	held := tx.ImposedBytes(s, p.bill.guest) + bytes
	isSmall := held <= workAllowance(anyUser.Quota.GetBytes())
	switch {
	case takesLastEighth(tx, bytes):
		return fits && isSmall && !sends
	case a.Quota == nil: // the payer has no quota, as in the session of a back end
		return !stores || int64(held) <= backgroundLimit.of(anyUser)
	case fits:
		return true
	}
	return p.bill.isOfGuest() && isSmall && fitsLimit(a, p.bill.paidMessageBytes, allowanceSendLimit)
}

// fitsDelivery keeps a user who is full from losing a message that was accepted, such as a bill. Its handler can always
// use the bytes that the message frees, and a few more up to a limit beyond the one at which sends are refused.
func fitsDelivery(a state.Allowance, bytes int, m *wire.Message) bool {
	bytes -= state.MessageCharge(m)
	return bytes <= closingAllowance && fitsLimit(a, bytes, replyLimit+1)
}

// fitsTokenQuota is like fitsQuota, for the API token that has opened the session. A session that ends always fits.
func (p *writePlan) fitsTokenQuota(tx *state.Tx, s *state.Session, grown int) bool {
	bytes := grown - p.unread
	if bytes <= 0 || p.bill.closes || p.bill.expires {
		return true
	}
	return fitsLimit(tx.Allowance(s.TokenKey()), bytes, callLimit)
}

// charge books an applied Write, which has added so many bytes to Session.StoredBytes.
func (p *writePlan) charge(tx *state.Tx, s *state.Session, stored int) {
	if !p.bill.isOfGuest() {
		// What a back end stores in its own session must not stop that session's alarms.
		isOfBackend := s.Identity == "" && !p.bill.isSessionWork && stored > 0
		tx.ChargeOpener(s, stored, p.bill.isOwn || isOfBackend)
		return
	}
	pending := min(p.grown-p.stored-p.unread, max(0, s.UnpaidPendingBytes()))
	tx.ChargeGuest(s, p.bill.guest, stored, pending, p.bill.isOwn)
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
