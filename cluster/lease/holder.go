package lease

import (
	"cmp"
	"slices"
	"time"

	"github.com/baton-cluster/baton/internal/wire"
)

// renewalsMax bounds a Holder's pending renewals. It exceeds the number that a worker sends to
// all voters in two lease lengths.
const renewalsMax = 256

// Renewal is a request to one server for a promise.
type Renewal struct {
	Server      string
	Incarnation uint64
	Nonce       uint64
	T           time.Duration
	Config      uint64        // log index of the voter configuration for which the promise is requested
	SentAt      time.Duration // on the worker's clock
}

// Grant is a server's response to a Renewal.
type Grant struct {
	Server string
	Nonce  uint64
	T      time.Duration
	// Code is OK if the promise was made. LEASE_BEHIND and LEASE_OTHER_CONFIG mean
	// retry later. LEASE_WITHDRAWN and WORKER_FENCED end the incarnation.
	Code wire.Code
	// Leads is true if the responding server is the Raft leader, and has recently reached a majority. The worker thus
	// learns that it can reach a working leader. Without such responses it stops renewing its lease (L6).
	Leads bool
}

// EndsIncarnation reports whether the response ends the incarnation (L5). A server that lags or
// has another voter configuration must not stop a healthy worker.
func (g Grant) EndsIncarnation() bool {
	return g.Code == wire.Code_LEASE_WITHDRAWN || g.Code == wire.Code_WORKER_FENCED
}

// granted is the latest promise of one server.
type granted struct {
	at time.Duration // when the renewal was sent
	t  time.Duration
}

// Holder is a worker's side of its lease. The zero value holds none. Not safe
// for concurrent use.
type Holder struct {
	incarnation uint64
	config      uint64
	voters      []string
	nonce       uint64
	pending     []Renewal // without a response yet, sorted by nonce
	// grants holds the latest promise of each voter of config to incarnation.
	grants map[string]granted
	// until is the end of the lease. Invariant: it never decreases within an
	// incarnation. A lease granted in an earlier configuration stays valid, because a
	// fence needs that configuration's voters too.
	until time.Duration
	held  bool
	// leaderContact is the send time of the latest renewal that a leader responded to.
	leaderContact time.Duration
}

// BeginIncarnation resets h for a new incarnation, with no lease. Incarnation 0 stops renewals.
func (h *Holder) BeginIncarnation(incarnation uint64, now time.Duration) {
	nonce := h.nonce
	*h = Holder{incarnation: incarnation, nonce: nonce, leaderContact: now}
}

// Incarnation returns the incarnation that h renews for, or 0.
func (h *Holder) Incarnation() uint64 { return h.incarnation }

// SetVoters sets the voter configuration that the worker has applied. Grants
// are counted in one configuration only.
func (h *Holder) SetVoters(config uint64, voters []string) {
	if config == h.config && h.grants != nil {
		return
	}
	h.config, h.voters = config, slices.Clone(voters)
	h.grants = make(map[string]granted, len(voters))
}

// NextRenewals returns one renewal for each voter, to be sent now, or nil without an
// incarnation. t is the lease length. If the leader is silent (IsLeaderSilent), the
// renewals have T = 0: they request no promise and only probe for a leader (L6). Otherwise a
// worker that cannot reach the log would block its sessions forever.
func (h *Holder) NextRenewals(now, t time.Duration) []Renewal {
	if h.incarnation == 0 {
		return nil
	}
	if h.IsLeaderSilent(now, t) {
		t = 0
	}
	out := make([]Renewal, 0, len(h.voters))
	for _, v := range h.voters {
		out = append(out, h.newRenewal(v, now, t))
	}
	return out
}

func (h *Holder) newRenewal(server string, now, t time.Duration) Renewal {
	h.nonce++
	r := Renewal{Server: server, Incarnation: h.incarnation, Nonce: h.nonce, T: t, Config: h.config, SentAt: now}
	if len(h.pending) >= renewalsMax {
		h.pending = slices.Delete(h.pending, 0, len(h.pending)-renewalsMax+1)
	}
	h.pending = append(h.pending, r)
	return r
}

// IsLeaderSilent reports whether no leader in contact with a majority has responded for
// SilenceLeases·Patience(t).
func (h *Holder) IsLeaderSilent(now, t time.Duration) bool {
	return now-h.leaderContact > SilenceLeases*Patience(t)
}

// ReceiveGrant processes the response to a renewal. It reports whether the incarnation has
// ended, in which case the worker must stop serving and register again.
func (h *Holder) ReceiveGrant(g Grant) (over bool) {
	i, ok := slices.BinarySearchFunc(h.pending, g.Nonce, func(s Renewal, nonce uint64) int {
		return cmp.Compare(s.Nonce, nonce)
	})
	if !ok || h.pending[i].Server != g.Server {
		return false // a duplicate, or a response to an earlier incarnation
	}
	s := h.pending[i]
	h.pending = slices.Delete(h.pending, i, i+1)
	if g.EndsIncarnation() {
		h.BeginIncarnation(0, s.SentAt)
		return true
	}
	if g.Leads {
		h.leaderContact = max(h.leaderContact, s.SentAt)
	}
	if g.Code == wire.Code_OK && s.T > 0 && g.T == s.T && s.Config == h.config {
		if old, ok := h.grants[g.Server]; !ok || s.SentAt+ShrinkForDrift(s.T) > old.at+ShrinkForDrift(old.t) {
			h.grants[g.Server] = granted{s.SentAt, s.T}
		}
		h.extendLease()
	}
	return false
}

// extendLease extends the lease to the time until which a majority's promises hold
// (L1).
func (h *Holder) extendLease() {
	ends := make([]time.Duration, 0, len(h.voters))
	for _, v := range h.voters {
		if g, ok := h.grants[v]; ok {
			ends = append(ends, g.at+ShrinkForDrift(g.t)-Margin)
		}
	}
	need := Majority(len(h.voters))
	if len(ends) < need {
		return
	}
	slices.Sort(ends)
	until := ends[len(ends)-need]
	if !h.held || until > h.until {
		h.until, h.held = until, true
	}
}

// Lease returns the lease that h holds, which may have been granted in an earlier voter
// configuration.
func (h *Holder) Lease() Lease {
	if !h.held {
		return Lease{}
	}
	return Lease{h.incarnation, h.until}
}

// Lease allows an incarnation to serve reads from memory until Until. The zero value is
// no lease.
type Lease struct {
	Incarnation uint64
	Until       time.Duration
}

// TimeLeft returns the remaining time of the lease. The caller must read now after the
// arrival of the request that it wants to serve.
func (l Lease) TimeLeft(incarnation uint64, now time.Duration) (left time.Duration, ok bool) {
	if incarnation == 0 || incarnation != l.Incarnation || now >= l.Until {
		return 0, false
	}
	return l.Until - now, true
}

// Majority returns the size of the smallest majority of n voters.
func Majority(n int) int { return n/2 + 1 }
