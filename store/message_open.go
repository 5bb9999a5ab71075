package store

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
)

// A message may open its receiver, in the command that adds it to the inbox. So the open takes effect once, like the message.
// The new session sleeps until the leader wakes it for that message. It has no secret.

// notOpenedText is the reason why such a message returns.
const notOpenedText = "the receiver does not exist, and there is no room to open it"

// isValidOpen validates the options, which may be nil, without reference to the state.
func isValidOpen(o *wire.MessageOpen) bool {
	return o == nil ||
		wire.IsValidTTL(o.GetTtlUs()) && len(o.GetIdentity()) <= wire.IdentityBytesMax && len(o.GetToken()) <= wire.AppCodeBytesMax
}

// openAndEnqueue handles a new message of sender, which it modifies, whose receiver is missing in this cell.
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

// openReceiver opens the missing receiver of m. It refuses with BUDGET_EXCEEDED, QUOTA_EXCEEDED or, while the receiver's slot
// changes its cell, RETRY. The rest of the sender's Write is not charged yet, so both together may exceed a limit by that Write.
func openReceiver(tx *state.Tx, m *wire.Message) wire.Code {
	o := m.GetOpen()
	s := &state.Session{
		ID:           m.GetTo(),
		Identity:     o.GetIdentity(),
		Token:        o.GetToken(),
		TTLUS:        o.GetTtlUs(),
		Shared:       o.GetShared(),
		StateVersion: o.GetStateVersion(),
		SecretHash:   make([]byte, wire.HashBytes), // of no secret that anybody knows
		Nonce:        binary.BigEndian.AppendUint64(senderDigest(m), hashOfLog(tx)),
	}
	switch _, fits := sessionsToReplace(tx, s, func(func(*state.Session) bool) {}); {
	case tx.Cells().CheckHome(s.ID) != wire.Code_OK || holdsOpen(tx, s.ID):
		return wire.Code_RETRY
	case tx.WouldExceedBudget(s.Bytes() + state.MessageCharge(m)):
		return wire.Code_BUDGET_EXCEEDED
	case !fits:
		return wire.Code_QUOTA_EXCEEDED
	}
	s.ResetTTL(tx.TimeUS())
	s.Opened = tx.SlotVersionForOpen(s.ID)
	tx.SkipToOwnFirstEpoch()
	s.Epoch = tx.AllocateEpoch()
	s.FirstEpoch, s.Recovery, s.Change = s.Epoch, currentRecovery(tx), tx.Position()
	tx.AddSession(s)
	tx.Emit(Event{Kind: EventSession, Session: s.ID})
	return wire.Code_OK
}

// senderDigest names the life of a message's sender. It begins the nonce of a session that the message opens, which is
// therefore longer than a client's nonce.
func senderDigest(m *wire.Message) []byte {
	sum := sha256.Sum256(binary.BigEndian.AppendUint64([]byte(m.GetFrom()), m.GetFromEpoch()))
	return sum[:wire.IDBytes+1]
}

// isMeantFor reports whether a message from another cell may reach s, although s may have been opened after it was sent (C11).
// That holds if it would have opened s itself, or follows the message of its sender that has.
func isMeantFor(s *state.Session, m *wire.Message) bool {
	return m.GetOpen() != nil || bytes.HasPrefix(s.Nonce, senderDigest(m))
}
