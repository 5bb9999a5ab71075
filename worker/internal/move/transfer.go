package move

import (
	"context"
	"time"

	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/migrate"
	"github.com/baton-cluster/baton/store/state"
)

// The source's side of a transfer ("Life of a move", step 6): the calls, and
// when to give up.

const (
	// transferTimeout bounds each call to the target, including the call that
	// commits the pivot, and the time that a transfer may make no progress. After
	// it the source gets the migration's outcome from the log.
	transferTimeout = 5 * time.Second
	// resumePause is the pause before the source of a move repeats a failed call to the target. It is long enough to
	// dial the target again.
	resumePause = 50 * time.Millisecond
	// watchLogAfter is how long the source of a move waits only for the target's response. After that it also looks for
	// the move's outcome in the local replica. Nearly all transfers finish sooner.
	watchLogAfter = 100 * time.Millisecond
)

// outgoingTransfer is the source's state while it sends a move's snapshot to the target in chunks. Only the goroutine
// that runs sendSnapshot uses it.
type outgoingTransfer struct {
	src        *Source
	ctx        context.Context
	m          *wire.Migration
	addr       string
	out        *migrate.Outgoing
	answers    chan transferResult // the responses to calls; its buffer holds one for each call in flight
	underway   int                 // the number of calls in flight
	progressAt time.Duration       // when the target last acknowledged new bytes
	cut        error               // error of a failed call; while it is set, no further chunk is sent
	// late is closed once the transfer has taken watchLogAfter. From then on the source also watches the local replica
	// for the move's outcome: changed is closed when the replica advances.
	late, changed <-chan struct{}
}

type transferResult struct {
	resp *wire.TransferResp
	err  error
}

// sendSnapshot sends a move's encrypted snapshot to the target, and returns the outcome of the target's pivot. After a
// broken call it resumes from the last acknowledged byte. It gives up when the target has received nothing new for
// transferTimeout, or the migration has ended or missed its deadline. A snapshot that fits into one message is not sent
// again after a broken call, because the log has the outcome.
func (src *Source) sendSnapshot(m *wire.Migration, addr string, out *migrate.Outgoing) (*wire.TransferResp, error) {
	ctx, cancel := context.WithCancel(src.ctx)
	defer cancel()
	t := &outgoingTransfer{
		src: src, ctx: ctx, m: m, addr: addr, out: out,
		answers: make(chan transferResult, migrate.TransferWindow), progressAt: src.cfg.Clock.Now(),
	}
	late := make(chan struct{})
	defer src.cfg.Clock.AfterFunc(watchLogAfter, func() { close(late) }).Stop()
	t.late = late
	for {
		t.fillWindow()
		if t.underway == 0 {
			if err := t.prepareRetry(); err != nil {
				return nil, err
			}
			continue
		}
		a, err := t.awaitResponse()
		if err != nil {
			return nil, err
		}
		t.underway--
		switch {
		case a.err == nil && hasOutcome(a.resp):
			return a.resp, nil
		case a.err == nil:
			if out.Ack(a.resp.GetReceived()) {
				t.progressAt = src.cfg.Clock.Now()
			}
		case !t.isResumable(a.err):
			return nil, a.err
		default:
			t.cut = a.err
		}
	}
}

// awaitResponse returns the next response, or the log's outcome if that comes first,
// because a target may stop responding. It fails if the log has cancelled the
// migration.
func (t *outgoingTransfer) awaitResponse() (transferResult, error) {
	for {
		select {
		case a := <-t.answers:
			return a, nil
		case <-t.late:
			t.late = nil
		case <-t.changed:
		}
		t.changed = t.src.cfg.Changed()
		m, err := t.src.checkMigrationPending(t.m.GetId())
		switch {
		case hasPivoted(m):
			return transferResult{resp: &wire.TransferResp{Migration: m}}, nil
		case err != nil:
			return transferResult{}, err
		}
	}
}

func hasPivoted(m *wire.Migration) bool {
	return m.GetPhase() == wire.Phase_PHASE_PIVOTED || m.GetPhase() == wire.Phase_PHASE_COMPLETED
}

// fillWindow sends further chunks of the snapshot, each on its own goroutine, until migrate.TransferWindow calls are in
// flight.
func (t *outgoingTransfer) fillWindow() {
	for t.cut == nil && t.underway < migrate.TransferWindow {
		req := t.out.NextMessage()
		if req == nil {
			return
		}
		req.Session = t.m.GetSession()
		t.underway++
		t.src.cfg.Spawn(func() {
			ctx, cancel := context.WithTimeout(t.ctx, transferTimeout)
			defer cancel()
			resp, err := t.src.cfg.Transfer(ctx, t.addr, req)
			t.answers <- transferResult{resp, err}
		})
	}
}

// hasOutcome reports whether a response holds the pivot's outcome.
func hasOutcome(r *wire.TransferResp) bool {
	return r.GetCode() != wire.Code_OK || r.GetMigration() != nil
}

// isResumable reports whether the transfer can continue after a call has failed with the given error. It can after
// OVERLOADED, which means that the target lacks memory at present and has kept nothing. After a broken call it can if
// the snapshot has several chunks.
func (t *outgoingTransfer) isResumable(err error) bool {
	switch wire.CodeOf(err) {
	case wire.Code_OVERLOADED:
		return true
	case wire.Code_UNAVAILABLE, wire.Code_DEADLINE_EXCEEDED:
		return !t.out.FitsOneMessage()
	}
	return false
}

// prepareRetry waits a moment after a failed call, and fails if the transfer cannot
// continue.
func (t *outgoingTransfer) prepareRetry() error {
	if t.cut == nil {
		t.cut = wire.Errorf(wire.Code_UNAVAILABLE, "the target does not keep what it is sent")
	}
	if t.src.cfg.Clock.Now()-t.progressAt >= transferTimeout {
		return t.cut
	}
	if _, err := t.src.checkMigrationPending(t.m.GetId()); err != nil {
		return err
	}
	if env.Sleep(t.ctx, t.src.cfg.Clock, resumePause) != nil {
		return wire.Errorf(wire.Code_SHUTTING_DOWN, "the node is shutting down")
	}
	t.cut = nil
	t.out.RewindToAcked()
	return nil
}

// checkMigrationPending returns the migration from the local replica. It fails if the migration has been decided or its
// deadline has passed.
func (src *Source) checkMigrationPending(id uint64) (m *wire.Migration, err error) {
	var now uint64
	src.cfg.View(func(st *state.Reader) { m, now = st.Migration(id), st.TimeUS() })
	switch {
	case m.GetPhase() != wire.Phase_PHASE_BEGUN:
		return m, wire.Errorf(wire.Code_MIGRATION_ENDED, "the migration is over: %s", m.GetWhy())
	case now >= m.GetDeadlineUs():
		return m, wire.Errorf(wire.Code_DEADLINE_PASSED, "the snapshot was not at the target before the migration's deadline")
	}
	return m, nil
}
