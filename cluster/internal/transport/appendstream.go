package transport

import (
	"net"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/env/scratch"
)

// An append stream is a connection that carries only the pipelined AppendEntries of a leader. It
// replaces raft's own pipeline, whose encoding by reflection takes a tenth of the processor time of a
// small entry. The preamble announces it.

// slowDivisor derives from the timeout of a request how long a follower may take before it counts as slow. That is
// longer than a round trip.
const slowDivisor = 30

// streamTransport opens pipelines as append streams.
type streamTransport struct {
	raftNetwork
	layer *streamLayer

	mu      sync.Mutex
	dials   map[raft.ServerID]chan net.Conn // each receives its connection, or nil after a failure
	dialing sync.WaitGroup
}

// AppendEntriesPipeline dials in the background, so that a new leader's first entries do not wait
// for a handshake. Until a dial succeeds, raft sends single requests, and calls this method again after each.
func (t *streamTransport) AppendEntriesPipeline(to raft.ServerID, _ raft.ServerAddress) (raft.AppendPipeline, error) {
	conn := t.pollDial(to)
	if conn == nil {
		return nil, raft.ErrPipelineReplicationNotSupported
	}
	return newStreamPipeline(conn, t.layer.timeout), nil
}

// pollDial returns the connection to a server if its dial has succeeded, and otherwise nil. It starts a
// dial if there is none.
func (t *streamTransport) pollDial(to raft.ServerID) net.Conn {
	t.mu.Lock()
	defer t.mu.Unlock()
	result := t.dials[to]
	if result == nil && t.layer.ctx.Err() == nil {
		result = make(chan net.Conn, 1)
		t.dials[to] = result
		t.dialing.Go(func() {
			conn, _ := t.layer.dialByID(string(to), t.layer.timeout, true) // raft reports the errors of its single requests
			result <- conn
		})
	}
	select {
	case conn := <-result:
		delete(t.dials, to)
		return conn
	default:
		return nil
	}
}

func (t *streamTransport) Close() error {
	err := t.raftNetwork.Close() // also closes the layer, which cancels the dials
	t.mu.Lock()
	defer t.mu.Unlock()
	t.dialing.Wait()
	return err
}

// streamPipeline is the leader's end of an append stream.
type streamPipeline struct {
	conn    net.Conn
	timeout time.Duration
	buffer  scratch.Buffer
	pending chan *streamFuture // requests without a response, oldest first
	done    chan raft.AppendFuture
	closed  chan struct{}
	reader  sync.WaitGroup
	sample  *streamFuture // the request by which isFollowerSlow measures, or nil
}

func newStreamPipeline(conn net.Conn, timeout time.Duration) *streamPipeline {
	p := &streamPipeline{
		conn: conn, timeout: timeout,
		pending: make(chan *streamFuture, inFlight), done: make(chan raft.AppendFuture, inFlight), closed: make(chan struct{}),
	}
	p.reader.Go(p.readResponses)
	return p
}

func (p *streamPipeline) AppendEntries(req *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) (raft.AppendFuture, error) {
	f := &streamFuture{start: time.Now(), req: req, resp: resp, resolved: make(chan struct{})}
	b := appendRequest(p.buffer.Take(), req)
	p.buffer.Keep(b)
	_ = p.conn.SetWriteDeadline(env.DeadlineAfter(p.timeout)) // fails only if Write does
	if _, err := p.conn.Write(b); err != nil {
		return nil, err
	}
	select {
	case p.pending <- f:
		p.awaitSlowFollower(f)
		return f, nil
	case <-p.closed:
		return nil, raft.ErrPipelineShutdown
	}
}

// awaitSlowFollower waits for the response to f if the follower is slow, so that raft gathers the next entries in one
// request. A follower syncs each request, and would otherwise fall behind by inFlight syncs. After a full request there is
// nothing to gather.
func (p *streamPipeline) awaitSlowFollower(f *streamFuture) {
	entries := len(f.req.Entries)
	if entries == 0 || !p.isFollowerSlow(f) || entries == MaxAppendEntries || entryBytes(f.req) >= appendBytesMax/2 {
		return
	}
	select {
	case <-f.resolved:
	case <-time.After(p.timeout): // raft may have stopped reading responses
	}
}

// isFollowerSlow reports whether the sample has taken long, or does so now. If it has its response, next replaces it.
func (p *streamPipeline) isFollowerSlow(next *streamFuture) bool {
	if p.sample == nil {
		p.sample = next
	}
	took := next.start.Sub(p.sample.start)
	select {
	case <-p.sample.resolved:
		took = p.sample.took
		p.sample = next
	default:
	}
	return took > p.timeout/slowDivisor
}

// readResponses resolves the pending requests in order. After an error all of them fail. An idle
// pipeline does not time out, because raft sends a request after each commit timeout.
func (p *streamPipeline) readResponses() {
	var err error
	for {
		var resp raft.AppendEntriesResponse
		if err == nil {
			_ = p.conn.SetReadDeadline(env.DeadlineAfter(p.timeout)) // fails only if Read does
			if resp, err = readResponse(p.conn); err != nil {
				_ = p.conn.Close()
			}
		}
		var f *streamFuture
		select {
		case f = <-p.pending:
		case <-p.closed:
			return
		}
		*f.resp, f.err = resp, err
		f.took = time.Since(f.start)
		close(f.resolved)
		select {
		case p.done <- f:
		case <-p.closed:
			return
		}
	}
}

func (p *streamPipeline) Consumer() <-chan raft.AppendFuture { return p.done }

func (p *streamPipeline) Close() error {
	close(p.closed)
	_ = p.conn.Close()
	p.reader.Wait()
	return nil
}

// streamFuture is a request of a streamPipeline.
type streamFuture struct {
	start    time.Time
	req      *raft.AppendEntriesRequest
	resp     *raft.AppendEntriesResponse
	err      error
	took     time.Duration
	resolved chan struct{} // closed when resp, err and took are set
}

func (f *streamFuture) Start() time.Time                      { return f.start }
func (f *streamFuture) Request() *raft.AppendEntriesRequest   { return f.req }
func (f *streamFuture) Response() *raft.AppendEntriesResponse { return f.resp }

func (f *streamFuture) Error() error {
	<-f.resolved
	return f.err
}

// serveAppendStream is the follower's end of an append stream. It passes each request to raft and
// sends raft's response, until an error occurs or the layer is closed.
func (s *streamLayer) serveAppendStream(conn net.Conn) error {
	responses := make(chan raft.RPCResponse, 1)
	for {
		req, err := readRequest(conn)
		if err != nil {
			return err
		}
		select {
		case s.appends <- raft.RPC{Command: req, RespChan: responses}:
		case <-s.ctx.Done():
			return nil
		}
		select {
		case r := <-responses:
			resp, ok := r.Response.(*raft.AppendEntriesResponse)
			if !ok || r.Error != nil {
				return r.Error
			}
			if err := writeResponse(conn, resp); err != nil {
				return err
			}
		case <-s.ctx.Done():
			return nil
		}
	}
}
