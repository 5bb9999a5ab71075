package store

import (
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
)

func init() {
	declare(
		(*wire.Command).GetRenewSession,
		applyRenewSession,
		properties{level: 4, init: afterInit, firstCell: anyCell, waits: runsInRecovery, followers: followersLag},
	)
}

// isValidTypeTTL reports whether a command may name us microseconds as the TTL of its session's type. Zero names none.
func isValidTypeTTL(us uint64) bool { return us == 0 || wire.IsValidTTL(us) }

// updateTTL gives a session the TTL that the Write c leaves it, after the Write's other changes. It stops the TTL if the
// session is now in use, for example because it has a timer, and starts the TTL if it no longer is (S8).
func updateTTL(tx *state.Tx, s *state.Session, c *wire.Write) {
	former := s.TTLUS
	s.TTLUS = c.TTLAfter(former)
	switch {
	case s.IsInUse() || s.ExpiresUS == 0:
		s.ResetTTL(tx.TimeUS())
	case c.GetUnowned() != nil:
		if s.TTLUS != former {
			s.ResetTTL(tx.TimeUS())
		}
		if s.Expires() && state.TimeLeft(s.ExpiresUS, tx.TimeUS()) <= s.TTLUS {
			s.RenewTTL(tx.TimeUS()) // so the next reads and writes need not move the session in the index of expiries
		}
	case s.TTLUS == former && !isUse(tx, c):
	case s.TTLUS < former:
		s.ResetTTL(tx.TimeUS())
	default:
		s.ExtendTTL(tx.TimeUS())
	}
}

// isUse reports whether a Write restarts its session's TTL. The owner decides that for a node's call, which may be of a
// caller without access. An upgrade is no use, because the login of an unauthorized user can cause it.
func isUse(tx *state.Tx, c *wire.Write) bool {
	if from := c.GetNode(); from != nil {
		return from.GetRenew()
	}
	return !c.GetHook().GetUpgrade() && !c.GetHook().GetUpkeep()
}

// applyRenewSession restarts the TTL of a session that has queries or listeners, of which the log has no other record.
// It leaves s.Change as it is, because the owner's copy of the session does not include the end of the TTL.
func applyRenewSession(tx *state.Tx, c *wire.RenewSession, res *wire.Result) {
	switch s := findSession(tx, c.GetSession(), res); {
	case s == nil:
	case !isValidTypeTTL(c.GetTtlUs()):
		res.Code = wire.Code_BAD_REQUEST
	case s.FirstEpoch != c.GetFirstEpoch(), tx.ExpiredInOutage(s):
		res.Code = wire.Code_SESSION_EXPIRED
	case s.IsExpiring:
		res.Code = wire.Code_RETRY
	case s.IsInUse():
	case c.GetPostpones():
		s.PostponeExpiry(tx.TimeUS())
	default:
		s.TTLUS = max(s.TTLUS, c.GetTtlUs())
		s.RenewTTL(tx.TimeUS())
	}
}
