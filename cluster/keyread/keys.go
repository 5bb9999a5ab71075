package keyread

import (
	"context"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/baton-cluster/baton/cluster/group"
	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/rpcnet/peer"
	"github.com/baton-cluster/baton/store/state"
)

// methodKeys is the request with which a follower sends a batch of queries of Redis keys to the leader.
var methodKeys = peer.Method[*wire.KeyQueryReq, *wire.KeyQueryResp]{Name: "keys", ServedBy: peer.NodeOfOwnCell}

const (
	// keyQueriesMax and keyQueryBytesMax bound the number and the size of the queries in one request to the leader.
	// keyAnswerBytesMax bounds the size of the answers in the response, so that it fits into one frame. The first
	// answer is sent even if it is larger.
	keyQueriesMax     = 4096
	keyQueryBytesMax  = 4 << 20
	keyAnswerBytesMax = 8 << 20
	// keyRetry is how soon queries are retried if no leader responded.
	keyRetry = 10 * time.Millisecond
	// KeyPatience is how long reads and writes of Redis keys wait for a leader before they fail. It is longer than the
	// timeouts of clients, and only keeps abandoned requests from piling up.
	KeyPatience = 70 * time.Second
)

// keyReader sends this node's queries of Redis keys to the leader, with one request in flight at a time. Each request
// carries the queries that arrived during the previous request.
type keyReader struct {
	s       *Service
	mu      sync.Mutex
	pending []keyQuery
	flying  bool
}

type keyQuery struct {
	query *wire.KeyQuery
	done  func(*wire.KeyAnswer, error)
	since time.Duration
}

// QueryKeys has the leader answer a read-only query of Redis keys, and calls done once with the answer or an error.
// QueryKeys never blocks. The answer reflects all writes that were acknowledged before the call. The query also waits
// for unacknowledged writes of its keys that are pending on this node or on the leader. While there is no leader the
// query waits. Errors: SHUTTING_DOWN, and UNAVAILABLE after KeyPatience.
func (s *Service) QueryKeys(q *wire.KeyQuery, done func(*wire.KeyAnswer, error)) {
	now := s.cfg.Clock.Now()
	s.keyWrites.afterWrites([]*wire.KeyQuery{q}, func() { s.keys.enqueueQuery(keyQuery{q, done, now}) })
}

func (r *keyReader) enqueueQuery(q keyQuery) {
	r.mu.Lock()
	r.pending = append(r.pending, q)
	start := !r.flying
	r.flying = true
	r.mu.Unlock()
	if start && !r.s.group.GoUnlessClosing(r.sendBatches) {
		r.failPendingQueries()
	}
}

// sendBatches sends batches until no query is pending.
func (r *keyReader) sendBatches() {
	for {
		batch := r.takeBatch()
		if len(batch) == 0 {
			return
		}
		answers := r.queryLeader(batch)
		for i, a := range answers {
			batch[i].done(a, nil)
		}
		if len(answers) == len(batch) {
			continue
		}
		r.mu.Lock()
		r.pending = append(batch[len(answers):], r.pending...)
		r.mu.Unlock()
		if len(answers) > 0 {
			continue
		}
		// No leader has answered. Give up on the queries that have waited too long, and retry the others after a pause.
		r.failQueriesBefore(r.s.cfg.Clock.Now() - KeyPatience)
		if env.Sleep(r.s.group.Context(), r.s.cfg.Clock, keyRetry) != nil {
			r.failPendingQueries()
			return
		}
	}
}

// failQueriesBefore removes the pending queries that arrived before the given time, and fails them with UNAVAILABLE. It
// relies on r.pending being in order of arrival.
func (r *keyReader) failQueriesBefore(before time.Duration) {
	r.mu.Lock()
	n := 0
	for n < len(r.pending) && r.pending[n].since < before {
		n++
	}
	late := r.pending[:n]
	r.pending = r.pending[n:]
	r.mu.Unlock()
	for _, q := range late {
		q.done(nil, wire.Errorf(wire.Code_UNAVAILABLE, "no leader has answered in time"))
	}
}

// takeBatch removes and returns as many of the oldest pending queries as fit into one request. If no query is pending,
// it clears r.flying, so that the next query starts a new goroutine to send it.
func (r *keyReader) takeBatch() []keyQuery {
	r.mu.Lock()
	defer r.mu.Unlock()
	n, bytes := 0, 0
	for n < len(r.pending) && n < keyQueriesMax && bytes < keyQueryBytesMax {
		bytes += proto.Size(r.pending[n].query)
		n++
	}
	batch := r.pending[:n:n]
	r.pending = r.pending[n:]
	r.flying = n > 0
	return batch
}

func (r *keyReader) failPendingQueries() {
	r.mu.Lock()
	left := r.pending
	r.pending, r.flying = nil, false
	r.mu.Unlock()
	for _, q := range left {
		q.done(nil, group.ErrClosing())
	}
}

// queryLeader sends the batch to the leader. It returns the answers to a prefix of the
// batch, or nil if no leader responded.
func (r *keyReader) queryLeader(batch []keyQuery) []*wire.KeyAnswer {
	s := r.s
	queries := make([]*wire.KeyQuery, len(batch))
	for i := range batch {
		queries[i] = batch[i].query
	}
	route, local, addr := s.group.LeaderRoute()
	ctx, cancel := context.WithTimeout(route, s.cfg.CallTimeout)
	defer cancel()
	defer context.AfterFunc(s.group.Context(), cancel)()
	if local {
		return s.AnswerQueriesAsLeader(ctx, queries, "", 0)
	}
	if addr == "" {
		return nil
	}
	req := &wire.KeyQueryReq{Queries: queries, Term: s.group.Raft().CurrentTerm()}
	resp, err := methodKeys.Call(ctx, s.cfg.Peers, addr, req)
	if err != nil || len(resp.GetAnswers()) > len(batch) {
		return nil
	}
	return resp.GetAnswers()
}

func (s *Service) serveKeyQueries(ctx context.Context, req *wire.KeyQueryReq) (*wire.KeyQueryResp, error) {
	answers := s.AnswerQueriesAsLeader(ctx, req.GetQueries(), peer.CallerOf(ctx).Node, req.GetTerm())
	if answers == nil {
		_, leader := s.group.Leader()
		return nil, group.ErrNotLeader(leader)
	}
	return &wire.KeyQueryResp{Answers: answers}, nil
}

// AnswerQueriesAsLeader answers queries of Redis keys from this node's replica, after it has made sure that this node
// still leads. It may answer only a prefix of the queries, for example if the answers are large; the caller sends the
// rest again. It returns nil if this node does not lead or cannot confirm that, or if its cell was just recovered and
// does not serve yet.
//
// If a follower has sent the queries, asker is the follower's id and theirs is its Raft term; see
// group.Group.ConfirmRead. For this node's own queries, pass "" and 0.
func (s *Service) AnswerQueriesAsLeader(ctx context.Context, queries []*wire.KeyQuery, asker string, theirs uint64) []*wire.KeyAnswer {
	r := s.group.LeaderTerm()
	var recovering bool
	s.cfg.View(func(st *state.Reader) { recovering = st.Cells().Recovering() })
	if r == nil || recovering || s.keyWrites.waitForWrites(ctx, queries) != nil {
		return nil
	}
	if !s.group.CheckAndRenewLease(r) && !s.group.ConfirmRead(ctx, r, asker, theirs) {
		return nil
	}
	answers := make([]*wire.KeyAnswer, 0, len(queries))
	clock, bytes := r.LogTimeUS(s.cfg.Clock), 0
	for _, q := range queries {
		var a *wire.KeyAnswer
		// Lock the state for one query at a time, so that a batch of scans does not
		// block the log.
		ask := func(st *state.Reader) { a = st.QueryKeys(q, clock+st.JumpedUS()) }
		s.cfg.View(ask)
		if a == nil && s.group.Barrier(ctx) == nil { // a key has expired: a new entry deletes it
			s.cfg.View(ask)
		}
		if a == nil {
			break
		}
		if bytes += proto.Size(a); bytes > keyAnswerBytesMax && len(answers) > 0 {
			break
		}
		answers = append(answers, a)
	}
	return answers
}

// ReadIfLeased is the fast path for a read on the leader. If this node leads and holds the leader lease, ReadIfLeased
// calls fn before it returns, with a state that has all writes acknowledged before the call, and with the current log
// time in microseconds. Otherwise, or if the cell does not serve yet after a recovery, it does not call fn, and the
// caller must use QueryKeys.
func (s *Service) ReadIfLeased(fn func(s *state.Reader, clockUS uint64)) {
	r := s.group.LeaderTerm()
	if r == nil || !s.group.CheckAndRenewLease(r) {
		return
	}
	// The leader applies an entry before it responds, so the state has all writes
	// acknowledged before the lease was checked.
	clock := r.LogTimeUS(s.cfg.Clock)
	s.cfg.View(func(st *state.Reader) {
		if !st.Cells().Recovering() {
			fn(st, clock+st.JumpedUS())
		}
	})
}
