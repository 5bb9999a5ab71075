package store

import (
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
)

// writeKind classifies a Write by what has caused it, and by whether that cause has a user who can pay.
type writeKind int

const (
	userCall    writeKind = iota // also a join hook, or the hook of a stream
	userTask                     // a task's attempt, report or result
	userMessage                  // the delivery of a message
	userAlarm                    // also a leave hook
	// unpaidSessionWork is a tick, a signal or a save, or an alarm or a leave hook whose user is unknown or cannot pay.
	unpaidSessionWork
	// backEndCall is a back end's call or open. It differs from unpaidWork only in loginAllowance.
	backEndCall
	// unpaidWork is all the rest: other work of a back end or a node, and of a guest who cannot pay (state.Reader.CanPay).
	unpaidWork
)

// quotaRules says who pays for each kind of Write, and up to which part of the quota.
var quotaRules = [...]quotaRule{
	userCall:          {paidBy: itsUser, limit: callLimit, isOwn: true},
	userTask:          {paidBy: itsUser, limit: backgroundLimit, isOwn: true},
	userMessage:       {paidBy: itsUser, limit: backgroundLimit},
	userAlarm:         {paidBy: itsUser, limit: backgroundLimit, isSessionWork: true},
	unpaidSessionWork: {paidBy: theOpener, limit: callLimit, isSessionWork: true},
	backEndCall:       {paidBy: theOpener, limit: callLimit},
	unpaidWork:        {paidBy: theOpener, limit: callLimit},
}

type quotaRule struct {
	paidBy payerRole
	limit  eighths // for a Write that stores something
	// isOwn is set if the payer has chosen to store the bytes. They count in Usage.OwnBytes, and may use ownReserve.
	isOwn bool
	// isSessionWork is set if any member may have caused the Write. See fitsSessionWork.
	isSessionWork bool
}

type payerRole int

const (
	itsUser   payerRole = iota + 1 // the user whom the Write names, who may be the opener
	theOpener                      // whoever has opened the session
)

// classifyWrite returns the kind of a Write. user is its decoded field User, which is empty if ByOpener is set.
func classifyWrite(tx *state.Tx, s *state.Session, c *wire.Write, user wire.CallerKey) writeKind {
	switch kind := classifyCause(c); {
	case c.GetByOpener(), tx.CanPay(s, user):
		return kind
	case string(c.GetUser()) == wire.UnknownUser, kind == userAlarm && !user.IsZero():
		return unpaidSessionWork
	case kind == userCall && user.IsZero() && (c.GetNode() != nil || c.GetUnowned() != nil):
		return backEndCall
	}
	return unpaidWork
}

// classifyCause returns the kind that a Write has if its user pays.
func classifyCause(c *wire.Write) writeKind {
	timer := c.GetTimer().GetId()
	isAlarm := timer != nil && !timer.IsTask()
	isLeave := len(c.GetMembers()) > 0 && c.GetMembers()[0].GetDelete()
	switch {
	case isAlarm, isLeave:
		return userAlarm
	case c.GetDelivery() != nil:
		return userMessage
	case timer != nil, c.GetNode().GetReport() != nil:
		return userTask
	}
	return userCall
}

// bill holds what budgets and quotas need to know of a Write, apart from the growth of its session.
type bill struct {
	quotaRule
	kind      writeKind
	isJoin    bool           // the Write records a member who joins, or is that of the join hook
	guest     wire.CallerKey // the payer, or zero if that is the opener
	delivered *wire.Message  // the message whose handler has made the Write, or nil
	// messageBytes is the charge of the messages that the Write sends, and paidMessageBytes the part that counts for the
	// payer.
	messageBytes, paidMessageBytes int
	// closes is set if this Write or an earlier one closes the session. expires is set if the Write is that of an expiry
	// hook, and lets its session end.
	closes, expires bool
	// freesSession is set if the payer may spend the bytes that the session's end will free.
	freesSession bool
}

func newBill(tx *state.Tx, s *state.Session, c *wire.Write, delivered *wire.Message) bill {
	user := wire.DecodeCallerKey(c.GetUser())
	kind := classifyWrite(tx, s, c, user)
	b := bill{
		quotaRule: quotaRules[kind],
		kind:      kind,
		isJoin:    kind == userCall && len(c.GetMembers()) > 0,
		delivered: delivered,
		closes:    s.Closing || c.GetClose(),
		expires:   delivered.GetExpiresUs() != 0 && !setsTimer(c),
	}
	if b.paidBy == itsUser && !c.GetByOpener() {
		b.guest = user
	}
	namesUser := c.GetByOpener() || len(c.GetUser()) > 0
	b.freesSession = b.closes || (b.expires && !namesUser)
	for _, m := range c.GetSends() {
		b.messageBytes += state.MessageCharge(m)
		if len(m.GetUser()) > 0 || b.isSessionWork {
			b.paidMessageBytes += state.MessageCharge(m)
		}
	}
	return b
}

func (b *bill) isOfGuest() bool { return !b.guest.IsZero() }

// allowance returns the quota and the usage of the payer.
func (b *bill) allowance(tx *state.Tx, s *state.Session) state.Allowance {
	if b.isOfGuest() {
		return tx.Allowance(b.guest)
	}
	return tx.OpenerAllowance(s)
}
