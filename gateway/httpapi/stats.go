package httpapi

import (
	"cmp"
	"maps"
	"sync"
	"sync/atomic"
	"time"

	"github.com/baton-cluster/baton/internal/loginop"
	"github.com/baton-cluster/baton/internal/measure/meter"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
)

// Outcome is a route, and the code with which a request to it ended.
type Outcome struct {
	Route string
	Code  wire.Code
}

// Stats holds the counters of an API.
type Stats struct {
	Requests map[Outcome]uint64 // that have ended
	Pending  int                // requests that run now, without streams
	Streams  int                // that are open now
	Gaps     uint64             // gap events that were sent
}

// Stats returns the current counters.
func (a *API) Stats() Stats {
	s := Stats{Pending: a.pending.Count(), Streams: a.streams.budget.Count(), Gaps: a.counts.gaps.Load()}
	a.counts.mu.Lock()
	defer a.counts.mu.Unlock()
	s.Requests = maps.Clone(a.counts.requests)
	return s
}

type counters struct {
	gaps atomic.Uint64

	mu       sync.Mutex
	requests map[Outcome]uint64
}

func (c *counters) addRequest(route string, code wire.Code) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.requests == nil {
		c.requests = map[Outcome]uint64{}
	}
	c.requests[Outcome{cmp.Or(route, "other"), code}]++
}

// ending says how a request has ended.
type ending struct {
	began      time.Time
	code       wire.Code
	outcome    loginop.Outcome // of an operation on one login
	isAdmitted bool            // the sender's credentials were accepted
}

// measure counts a request. A sender without a valid token can only add to the figures of a site that exists, so strangers
// cannot use up the names of the metrics.
func (a *API) measure(q *request, e ending) {
	a.counts.addRequest(q.route.label, e.code)
	if q.site == "" {
		return
	}
	r := meter.LoginRequest{Site: q.site, Operation: q.route.path, Known: e.isAdmitted, Took: time.Since(e.began), Code: e.code}
	if e.code == wire.Code_OK && e.outcome == loginop.Refused {
		r.Code = wire.LoginRefused
	}
	if !r.Known {
		a.cfg.Views.local.View(func(st *state.Reader) { r.Known = st.Site(q.site).HasServed || st.HasLogins(q.site) })
	}
	a.cfg.Meter.RecordLoginRequest(r)
}
