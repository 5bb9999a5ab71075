package streams

import (
	"errors"

	"google.golang.org/protobuf/proto"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/internal/worker/handler"
)

// A byte stream's handler changes the session's state through an ordinary call of its client. The call has a seq, so
// the change takes effect once, in this epoch or not at all. Run.Commit sends the client a StreamCommit frame, the
// client responds with the call, and the call's handler runs the function that was passed to Commit.

// streamCommit is one pending call of Run.Commit: the function that changes the session's state, and its outcome.
type streamCommit struct {
	number  uint64
	fn      func(*handler.Tx) error
	running bool
	done    bool
	err     error
}

// Commit runs fn on the session's state and commits its writes, once, and only
// during this owner's epoch. fn runs in order with the session's calls. It must
// be quick, must not keep tx, and may run several times; the last run counts.
// Commit returns nil if the writes are committed. If fn fails, or the log
// refuses the writes, nothing is changed and Commit returns the error as a call
// would.
//
// If the Context ends before the outcome is known, Commit returns its cause,
// and the change either was made or never will be. A move waits for a Commit
// that has begun, as long as the client is connected. To continue after a crash
// or an unknown outcome, commit the stream's offset together with its data, and
// have the next handler read that offset with Commit first.
func (r *Run) Commit(fn func(*handler.Tx) error) error {
	st := r.st
	st.mu.Lock()
	defer st.mu.Unlock()
	if st.run != r || r.ctx.Err() != nil {
		return r.stopCause()
	}
	st.commits++
	c := &streamCommit{number: st.commits, fn: fn}
	st.commit = c
	defer func() { st.commit = nil }()
	st.requestCommit()
	over := r.ctx.Done()
	for {
		moving := errors.Is(r.stopCause(), errStreamMoved) && st.link != nil
		switch {
		case c.done:
			return c.err
		case r.ctx.Err() != nil && !moving && !c.running:
			return r.stopCause()
		}
		changed := st.changed
		st.mu.Unlock()
		select {
		case <-changed:
		case <-over:
			over = nil
		}
		st.mu.Lock()
	}
}

// requestCommit sends the client the StreamCommit frame for the pending commit.
// st.mu is held.
func (st *Stream) requestCommit() {
	if st.commit == nil || st.commit.done || st.link == nil {
		return
	}
	_ = st.link.Send(&wire.ServerFrame{Kind: &wire.ServerFrame_StreamCommit{StreamCommit: &wire.StreamCommit{
		Stream: st.key.id, Epoch: st.epoch, Number: st.commit.number,
	}}})
}

// findCommit decodes the payload of a client's call of wire.StreamCommitMethod. It returns the byte stream that the
// payload names, and the decoded payload. The stream is nil if the payload is invalid, or if the stream does not exist
// in the payload's epoch.
func (t *Table) findCommit(session, client string, payload []byte) (*Stream, *wire.StreamCommit) {
	m := &wire.StreamCommit{}
	if proto.Unmarshal(payload, m) != nil {
		return nil, nil
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	e := t.of[session]
	if e == nil || e.epoch != m.GetEpoch() {
		return nil, nil
	}
	return e.byKey[streamKey{client, m.GetStream()}], m
}

// RunCommit handles a client's call of wire.StreamCommitMethod: it runs, in the call's transaction, the function that a
// byte stream's handler has passed to Run.Commit. It fails with STREAM_ENDED if no handler waits for that commit any
// more.
func (t *Table) RunCommit(tx *handler.Tx, payload []byte) ([]byte, error) {
	gone := wire.Errorf(wire.Code_STREAM_ENDED, "no handler waits for this commit")
	st, m := t.findCommit(tx.Fence().Session, tx.Fence().Client, payload)
	if st == nil {
		return nil, gone
	}
	st.mu.Lock()
	c := st.commit
	if c == nil || c.number != m.GetNumber() || c.done || st.epoch != tx.Fence().Epoch {
		st.mu.Unlock()
		return nil, gone
	}
	c.running = true
	st.mu.Unlock()
	defer func() {
		st.mu.Lock()
		defer st.mu.Unlock()
		c.running = false
		st.notify()
	}()
	return nil, c.fn(tx)
}

// DeliverCommit passes the outcome of a client's call of wire.StreamCommitMethod to the stream handler that waits in
// Run.Commit. The payload is the call's payload, and code and message are the call's outcome.
func (t *Table) DeliverCommit(session, client string, payload []byte, code wire.Code, message string) {
	st, m := t.findCommit(session, client, payload)
	if st == nil {
		return
	}
	st.mu.Lock()
	defer st.mu.Unlock()
	c := st.commit
	if c == nil || c.number != m.GetNumber() || c.done {
		return
	}
	c.done = true
	if code != wire.Code_OK {
		c.err = wire.Errorf(code, "%s", message)
	}
	st.notify()
}
