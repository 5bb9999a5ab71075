package store

import (
	"crypto/sha256"
	"slices"

	"github.com/baton-cluster/baton/internal/wire"
)

// A client that gets no response to an Open sends it to another node. If that copy is refused, the first must not
// open the session later (P8). So the refusal is kept among the records of closed sessions.

// refusedOpensMax bounds the refusals on record. They count against the byte budget, but may exceed it.
const refusedOpensMax = 4096

// refusalOf returns the key under which the refusal of an Open is recorded. It depends on the secret, because all
// Opens with one open token have the same nonce, and a refusal does not use up the token.
func refusalOf(c *wire.OpenSession) *closed {
	sum := sha256.Sum256(slices.Concat(c.GetNonce(), c.GetSecretHash()))
	return &closed{session: c.GetSession(), nonce: string(sum[:wire.IDBytes])}
}

// isPassingRefusal reports whether an Open that was refused with code could be accepted a moment later.
func isPassingRefusal(code wire.Code) bool {
	return code == wire.Code_SESSION_EXISTS || code == wire.Code_BUDGET_EXCEEDED || code == wire.Code_QUOTA_EXCEEDED
}

func (c *closed) isRefusal() bool { return isPassingRefusal(c.why) }

// rememberRefusedOpen records the refusal of an Open that may have other copies, and returns the code for its result. That
// is RETRY if there is no room for the record.
func (s *Store) rememberRefusedOpen(c *wire.OpenSession, code wire.Code) wire.Code {
	if !c.GetAgain() || !isPassingRefusal(code) {
		return code
	}
	refusal := refusalOf(c)
	if _, known := s.closed.Get(refusal); known {
		return code
	}
	if s.refusedOpens >= refusedOpensMax {
		return wire.Code_RETRY
	}
	refusal.untilUS, refusal.why = s.closedUntilUS(c.GetDeadlineUs()), code
	s.addClosed(refusal)
	return code
}
