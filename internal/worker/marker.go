package worker

import (
	"sync"

	"github.com/baton-cluster/baton/internal/wire"
)

// markers confirms queries that are not answered under a lease. A marker is a
// command that names the incarnation on which a query ran. It is refused once
// that incarnation is over, in the log or in an up-to-date leader's state
// (cluster/marker.go). At most one marker is in flight; the next one covers
// all queries that arrived meanwhile.
type markers struct {
	w        *Worker
	mu       sync.Mutex
	pending  []*read
	inFlight bool
}

func (m *markers) addQuery(rd *read) {
	m.mu.Lock()
	m.pending = append(m.pending, rd)
	m.mu.Unlock()
	m.proposeMarker()
}

// proposeMarker proposes a marker for all pending queries, unless a marker is in
// flight.
func (m *markers) proposeMarker() {
	m.mu.Lock()
	if len(m.pending) == 0 || m.inFlight {
		m.mu.Unlock()
		return
	}
	batch := m.pending
	m.pending = nil
	m.inFlight = true
	m.mu.Unlock()

	owner := batch[0].act.owner
	cmd := &wire.Command{Kind: &wire.Command_ReadMarker{ReadMarker: &wire.ReadMarker{Owner: owner}}}
	m.w.propose([]*wire.Command{cmd}, func(res []*wire.Result, err error) {
		m.mu.Lock()
		m.inFlight = false
		m.mu.Unlock()
		m.proposeMarker()
		m.w.spawn(func() { m.handleResult(batch, owner, res, err) })
	})
}

// handleResult answers the queries that a marker covered.
func (m *markers) handleResult(batch []*read, owner *wire.Owner, res []*wire.Result, err error) {
	good := err == nil && res[0].GetCode() == wire.Code_OK
	for _, rd := range batch {
		rd.handleMarkerResult(good && rd.act.owner.GetIncarnation() == owner.GetIncarnation(), res)
	}
	if err == nil && res[0].GetCode() == wire.Code_STALE_INCARNATION {
		m.w.fenceIfIncarnationEnded(owner.GetIncarnation())
	}
}

// handleMarkerResult sends the response if the marker confirmed it and the query's
// activation is still current.
func (rd *read) handleMarkerResult(confirmed bool, res []*wire.Result) {
	s := rd.s
	s.mu.Lock()
	defer s.mu.Unlock()
	if !rd.checkCurrentOrRelease() {
		return
	}
	rd.removeFromPending()
	if !confirmed {
		rd.sendRetry(errRetry)
		return
	}
	s.act.last = max(s.act.last, res[0].GetPosition())
	rd.sendResponse()
}
