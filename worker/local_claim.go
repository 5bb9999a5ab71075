package worker

import (
	"cmp"
	"math"
	"sync/atomic"

	"github.com/cespare/xxhash/v2"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store"
	"github.com/baton-cluster/baton/store/state"
)

// While a session has a valid owner, only that owner changes it (S3). So a replica that has applied the owner's own
// commands has the session's latest state, however far it lags otherwise, and the owner can activate the session without
// asking the leader (F2). "Activation from the replica" in DESIGN.md has the argument for each command.

// lastResults knows how far the local replica must have applied the log to have all commands that this worker has got
// results for, and that may concern a given session. A value that is too high only costs a commit. So sessions share a
// fixed number of slots, and nothing has to be deleted.
type lastResults struct {
	bySession [4096]atomic.Uint64 // log indexes, by the hash of the session's id
	ofAll     atomic.Uint64       // a log index that applies to all sessions
}

func (l *lastResults) slotOf(session string) *atomic.Uint64 {
	return &l.bySession[xxhash.Sum64String(session)%uint64(len(l.bySession))]
}

// record notes the outcome of a proposal, before its proposer acts on it. A command that does not name one session, such
// as Sleep, counts for all sessions. So a new kind of command needs no case here.
func (l *lastResults) record(cmds []*wire.Command, results []*wire.Result, err error) {
	if wire.CodeOf(err) == wire.Code_SHUTTING_DOWN { // the commands may be committed at any index
		raiseTo(&l.ofAll, math.MaxUint64)
	}
	for i, res := range results {
		index := logIndexOf(res)
		switch c := cmds[i]; {
		case c.GetReadMarker() != nil: // it changes nothing
		case c.GetWrite() != nil: // spares the most frequent command the reflection in Session
			raiseTo(l.slotOf(c.GetWrite().GetSession()), index)
		case c.Session() != "":
			raiseTo(l.slotOf(c.Session()), index)
		default:
			raiseTo(&l.ofAll, index)
		}
	}
}

func raiseTo(v *atomic.Uint64, least uint64) {
	for old := v.Load(); old < least && !v.CompareAndSwap(old, least); {
		old = v.Load()
	}
}

// areIn reports whether a replica has applied all recorded commands that may concern a session.
func (l *lastResults) areIn(replica *state.Reader, session string) bool {
	return replica.Index() >= max(l.slotOf(session).Load(), l.ofAll.Load())
}

// claimLocally returns the result of a Claim from the local replica, or nil if the command must go through the log (F2).
// Only the actor calls it, so no command of the session is in flight. s.mu is held.
func (s *session) claimLocally(cmd *wire.Command) (res *wire.Result) {
	w, claim := s.w, cmd.GetClaim()
	nowUS := w.cfg.LogTime()
	w.cfg.View(func(st *state.Reader) {
		if w.lastResults.areIn(st, s.id) && !mayHaveExpired(st, st.Header(s.id), nowUS) {
			res = store.TryClaim(st, claim)
		}
	})
	if res == nil || !w.hasLease(claim.GetOwner().GetIncarnation()) {
		return nil
	}
	return res
}

// expiryMarginUS is the safety margin, in microseconds, with which an owner checks whether a session may have expired.
// It is far larger than the lag of this node's estimate of log time.
const expiryMarginUS = 10_000_000

// mayHaveExpired reports whether a session could have expired by the log time nowUS, in an entry that the replica
// has not applied. s is nil if the replica lacks the session.
func mayHaveExpired(replica *state.Reader, s *state.Session, nowUS uint64) bool {
	if s == nil || replica.HasPassed(s.DeadlineUS, nowUS+expiryMarginUS) {
		return true
	}
	return cmp.Or(s.ExpiresUS, state.SaturatingAdd(replica.TimeUS(), s.TTLUS)) <= nowUS+expiryMarginUS
}
