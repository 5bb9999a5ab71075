package worker

import (
	"sync"

	"github.com/baton-cluster/baton/internal/wire"
)

// markers confirms the queries that cannot be answered under a lease. It proposes a read marker: a command that names
// the incarnation on which the queries ran, and that the leader refuses if the incarnation has ended
// (cluster/marker.go). At most one marker is in flight. The next one covers all queries that have finished meanwhile.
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

// proposeMarker asks the leader to confirm all pending queries with one ReadMarker command. It does nothing while such
// a command is in flight.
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
	cmd := newMarker(owner)
	m.w.propose([]*wire.Command{cmd}, func(res []*wire.Result, err error) {
		m.mu.Lock()
		m.inFlight = false
		m.mu.Unlock()
		m.proposeMarker()
		m.w.spawn(func() { m.handleResult(batch, owner, res, err) })
	})
}

// handleResult answers the queries that waited for a ReadMarker command: with their results if the leader has confirmed
// the incarnation, and otherwise with RETRY.
func (m *markers) handleResult(batch []*read, owner *wire.Owner, res []*wire.Result, err error) {
	good := err == nil && res[0].GetCode() == wire.Code_OK
	for _, rd := range batch {
		rd.handleMarkerResult(good && rd.act.owner.GetIncarnation() == owner.GetIncarnation(), res)
	}
	if err == nil && res[0].GetCode() == wire.Code_STALE_INCARNATION {
		m.w.fenceIfIncarnationEnded(owner.GetIncarnation())
	}
}

// handleMarkerResult sends a query's response if the leader has confirmed this worker's incarnation, and the activation
// on which the query ran still serves. Otherwise it tells the client to retry.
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
	s.act.noteOwnership(res[0])
	rd.sendResponse()
}

func newMarker(owner *wire.Owner) *wire.Command {
	return &wire.Command{Kind: &wire.Command_ReadMarker{ReadMarker: &wire.ReadMarker{Owner: owner}}}
}
