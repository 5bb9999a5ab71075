package store

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
)

// A message may ask to open its receiver if that session does not exist. The command that adds the message to the inbox
// also opens the session, so the open takes effect once, like the message. The new session has no secret, and sleeps
// until the leader wakes it for that message.

// notOpenedText is the failure text with which a message goes back to its sender if it asked to open its receiver, and
// a budget or a quota has refused the new session.
const notOpenedText = "the receiver does not exist, and there is no room to open it"

const otherOpenerText = "the receiver exists, and was not opened with the identity that the message names"

// hasOtherOpener reports whether the message m would open its receiver s with another identity than s has. Whoever has taken
// the id must not get what is meant for that user (P7).
func hasOtherOpener(tx *state.Tx, s *state.Session, m *wire.Message) bool {
	identity := m.GetOpen().GetIdentity()
	return identity != "" && identity != s.Identity && tx.IsFinal(7)
}

// isValidOpen reports whether the options with which a message asks to open its receiver are well formed. o is nil, and
// valid, for a message that opens nothing.
func isValidOpen(o *wire.MessageOpen) bool {
	if o == nil {
		return true
	}
	return wire.IsValidTTL(o.GetTtlUs()) && len(o.GetIdentity()) <= wire.IdentityBytesMax && len(o.GetToken()) <= wire.AppCodeBytesMax
}

// openAndEnqueue opens the receiver of the new message m, which does not exist in this cell, and adds m to its inbox.
// If the receiver cannot be opened yet, m waits in the outgoing queue. If a budget or a quota refuses the receiver, m
// goes back to its sender as failed. openAndEnqueue modifies m.
func openAndEnqueue(tx *state.Tx, sender *state.Session, m *wire.Message) {
	switch code := openReceiver(tx, m); code {
	case wire.Code_OK:
		enqueueMessage(tx, m)
	case wire.Code_RETRY:
		sendThroughCourier(tx, m)
	default:
		returnMessage(tx, sender.Owner.Worker, m, code, notOpenedText)
	}
}

// openReceiver creates the session to which the message m is addressed, with the options in m. The new session has no
// owner yet. openReceiver returns OK, BUDGET_EXCEEDED, QUOTA_EXCEEDED, or RETRY while the session's id is being handed
// off to another cell.
//
// The rest of the sender's Write is not counted yet, so the new session and that Write together may exceed a limit by
// the size of the Write.
func openReceiver(tx *state.Tx, m *wire.Message) wire.Code {
	o := m.GetOpen()
	s := &state.Session{
		ID:           m.GetTo(),
		Identity:     o.GetIdentity(),
		Token:        o.GetToken(),
		TTLUS:        o.GetTtlUs(),
		Shared:       o.GetShared(),
		StateVersion: o.GetStateVersion(),
		IsNew:        o.GetIsNew(),
		// No known secret has this hash.
		SecretHash: make([]byte, wire.HashBytes),
		Nonce:      binary.BigEndian.AppendUint64(senderDigest(m), hashOfLog(tx)),
	}
	user, kind := m.Caller(), unpaidWork
	if tx.CanPay(s, user) {
		s.Sponsor = user
	}
	if user.Kind == wire.CallerUser {
		kind = userMessage
	}
	switch {
	case tx.Cells().CheckHome(s.ID) != wire.Code_OK || holdsOpen(tx, s.ID):
		return wire.Code_RETRY
	case tx.WouldExceedBudget(s.Bytes() + state.MessageCharge(m)):
		return wire.Code_BUDGET_EXCEEDED
	case !mayOpen(tx, s, kind):
		return wire.Code_QUOTA_EXCEEDED
	}
	addSleepingSession(tx, s)
	if !s.Sponsor.IsZero() {
		tx.ChargeGuest(s, s.Sponsor, s.Bytes(), 0, false)
	}
	tx.Emit(state.Event{Kind: state.EventSession, Session: s.ID})
	return wire.Code_OK
}

// senderDigest returns a hash of the id and the first epoch of the session that has sent m. If m opens its receiver,
// the receiver's nonce begins with this hash, so that isMeantFor can recognize later messages of the same sender. The
// hash is longer than the nonce of a client's Open, so the two cannot be confused.
func senderDigest(m *wire.Message) []byte {
	sum := sha256.Sum256(binary.BigEndian.AppendUint64([]byte(m.GetFrom()), m.GetFromEpoch()))
	return sum[:wire.IDBytes+1]
}

// isMeantFor reports whether the message m from another cell may be delivered to s, even if s was opened after m was
// sent. Such a message is usually refused, because it was meant for an earlier session with the same id (C11). It is
// accepted if m itself asks to open its receiver, or if an earlier message of the same sender has opened s.
func isMeantFor(s *state.Session, m *wire.Message) bool {
	return m.GetOpen() != nil || bytes.HasPrefix(s.Nonce, senderDigest(m))
}
