package lease

import (
	"maps"
	"slices"
	"time"

	"github.com/baton-cluster/baton/internal/wire"
)

// Facts describes a server's log and applied state at the time when it handles a lease
// renewal. The caller must read them under the lock that guards the Server, after reading the
// clock.
type Facts struct {
	// Logged and Applied are the indices of the latest voter configurations in
	// this server's log and in its applied state.
	Logged, Applied uint64
	// Current is true if the applied state has the incarnation as current and not
	// fenced. Past is true if it is fenced or a later incarnation is current.
	Current, Past bool
	// CaughtUp is true once every entry that the log held at process start has been
	// applied or removed. Until then the state may lack a fence that this server knew
	// of before its restart.
	CaughtUp bool
}

// Promise is the state of a server's promise to one incarnation.
type Promise struct {
	Left      time.Duration // time until the promise expires; 0 if it has expired or was never made
	Withdrawn bool          // the server has permanently agreed to a fence
	// Quiet is true if Left is only the wait of a restarted server for promises that it
	// may have forgotten. It is then no evidence that the worker is alive.
	Quiet bool
}

// Server holds one voter's promises and withdrawals, by incarnation (incarnations are
// unique in the cluster). GrantRenewal and WithdrawIfExpired must run under one lock, with the clock
// read inside it. Not safe for concurrent use.
type Server struct {
	// quiet is the end of the wait after a restart. No withdrawal is made before it,
	// because promises from before the restart may still be valid (L3).
	quiet time.Duration
	// bound is the maximum length of a promise. Invariant: no promise is longer than
	// the bound on disk. While the bound is being rewritten, this holds for both the
	// old and the new value.
	bound     time.Duration
	promises  map[uint64]time.Duration // when the promise to each incarnation expires
	withdrawn map[uint64]bool
}

// NewServer returns the state of a server that starts now, with the withdrawals and the
// bound read from its disk. Pass a bound of 0 for a server that has never made a
// promise, and TMax if the disk has no record.
func NewServer(now time.Duration, withdrawn []uint64, bound time.Duration) *Server {
	s := &Server{promises: map[uint64]time.Duration{}, withdrawn: map[uint64]bool{}, quiet: now + bound, bound: bound}
	for _, n := range withdrawn {
		s.withdrawn[n] = true
	}
	return s
}

// NextBound returns the maximum length of a promise that the disk should record for renewals
// of length t, and whether it differs from the current bound. A restarted server agrees to no
// fence for that long. The bound must rise before GrantRenewal makes a longer promise. It
// falls only when no promise, including any from before a restart, has more than t left.
func (s *Server) NextBound(now, t time.Duration) (bound time.Duration, other bool) {
	if t < TMin || t > TMax || t == s.bound {
		return s.bound, false
	}
	if t < s.bound {
		if s.quiet > now+t {
			return s.bound, false
		}
		for _, until := range s.promises {
			if until > now+t {
				return s.bound, false
			}
		}
	}
	return t, true
}

// SetBound records a new maximum length of promises. Call it both before and after writing the
// bound to disk. Before the write only a lower bound takes effect, because a crash may leave
// either value on disk.
func (s *Server) SetBound(bound time.Duration, written bool) {
	if written || bound < s.bound {
		s.bound = bound
	}
}

// GrantRenewal handles a renewal. It makes the promise and returns OK, or returns the reason
// for refusing; BAD_REQUEST means that T is out of range. A renewal with T = 0 is a
// probe, which succeeds without a promise.
func (s *Server) GrantRenewal(now time.Duration, r Renewal, f Facts) wire.Code {
	switch {
	case r.T == 0:
		return wire.Code_OK
	case r.T < TMin || r.T > TMax:
		return wire.Code_BAD_REQUEST
	case s.withdrawn[r.Incarnation]:
		return wire.Code_LEASE_WITHDRAWN
	case f.Past:
		return wire.Code_WORKER_FENCED
	case !f.CaughtUp || !f.Current || f.Applied < r.Config || f.Logged < r.Config, r.T > s.bound:
		return wire.Code_LEASE_BEHIND
	case f.Logged != r.Config || f.Applied != r.Config:
		return wire.Code_LEASE_OTHER_CONFIG
	}
	// A renewal with a lower T must not shorten an existing promise.
	s.promises[r.Incarnation] = max(s.promises[r.Incarnation], now+r.T)
	return wire.Code_OK
}

// PromiseTo returns the state of the promise to an incarnation.
func (s *Server) PromiseTo(now time.Duration, incarnation uint64) Promise {
	if s.withdrawn[incarnation] {
		return Promise{Withdrawn: true}
	}
	var p Promise
	if s.quiet > now {
		p = Promise{Left: s.quiet - now, Quiet: true}
	}
	if until := s.promises[incarnation]; until-now > p.Left {
		p = Promise{Left: until - now}
	}
	return p
}

// WithdrawIfExpired agrees to a fence if the promise has expired, and refuses all later renewals
// of the incarnation. The caller must write Withdrawals to disk before it responds.
func (s *Server) WithdrawIfExpired(now time.Duration, incarnation uint64) Promise {
	p := s.PromiseTo(now, incarnation)
	if p.Left == 0 && !p.Withdrawn {
		s.withdrawn[incarnation] = true
		delete(s.promises, incarnation)
		p.Withdrawn = true
	}
	return p
}

// Withdrawals returns the withdrawn incarnations in ascending order, for writing to
// disk.
func (s *Server) Withdrawals() []uint64 { return slices.Sorted(maps.Keys(s.withdrawn)) }

// ForgetEnded drops the promises and withdrawals of incarnations that have ended in the
// applied state, which refuses their renewals from then on. It must not be called
// before Facts.CaughtUp is true.
func (s *Server) ForgetEnded(past func(incarnation uint64) bool) {
	maps.DeleteFunc(s.promises, func(n uint64, _ time.Duration) bool { return past(n) })
	maps.DeleteFunc(s.withdrawn, func(n uint64, _ bool) bool { return past(n) })
}
