package cluster

import (
	"context"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/peer"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store"
)

// methodKeys asks the leader for answers from the key space.
const methodKeys = "keys"

const (
	// keyQueriesMax and keyQueryBytesMax bound what goes to the leader in one call,
	// keyAnswerBytesMax what comes back: less than a frame. At least one query is
	// answered, whatever its size.
	keyQueriesMax     = 4096
	keyQueryBytesMax  = 4 << 20
	keyAnswerBytesMax = 8 << 20
	// keyRetry is how soon queries are asked again where no leader answered.
	keyRetry = 10 * time.Millisecond
	// KeyPatience is how long queries and writes of the key space wait for a leader. No
	// client waits as long; what they asked for must not pile up while there is none.
	KeyPatience = 70 * time.Second
)

// keyReader brings queries of the key space to the leader: one call at a time, with
// all that came in while the one before was under way. A second call beside it would
// only make both smaller.
type keyReader struct {
	c       *Cluster
	mu      sync.Mutex
	pending []keyQuery
	flying  bool
}

type keyQuery struct {
	query *wire.KeyQuery
	done  func(*wire.KeyAnswer, error)
	since time.Duration
}

// QueryKeys calls done once, with what the query answers from a state that holds all
// that was acknowledged to anyone before this call, and also the writes of its keys that
// this node or the leader has. It never blocks. While there is
// no leader the query waits. Errors: SHUTTING_DOWN, at Close, and UNAVAILABLE after
// KeyPatience.
func (c *Cluster) QueryKeys(q *wire.KeyQuery, done func(*wire.KeyAnswer, error)) {
	now := c.cfg.Clock.Now()
	c.keyWrites.after([]*wire.KeyQuery{q}, func() { c.keys.add(keyQuery{q, done, now}) })
}

func (r *keyReader) add(q keyQuery) {
	r.mu.Lock()
	r.pending = append(r.pending, q)
	start := !r.flying
	r.flying = true
	r.mu.Unlock()
	if start && !r.c.spawn(r.run) {
		r.fail()
	}
}

// run asks until nothing is pending.
func (r *keyReader) run() {
	for {
		batch := r.next()
		if len(batch) == 0 {
			return
		}
		answers := r.ask(batch)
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
		r.giveUp(r.c.cfg.Clock.Now() - KeyPatience)
		if env.Sleep(r.c.ctx, r.c.cfg.Clock, keyRetry) != nil {
			r.fail()
			return
		}
	}
}

// giveUp ends the queries that came before a time. They are in the order in which they came.
func (r *keyReader) giveUp(before time.Duration) {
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

// next cuts a batch off the front. If there is none, the reader is idle.
func (r *keyReader) next() []keyQuery {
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

func (r *keyReader) fail() {
	r.mu.Lock()
	left := r.pending
	r.pending, r.flying = nil, false
	r.mu.Unlock()
	for _, q := range left {
		q.done(nil, errClosing())
	}
}

// ask returns answers to the first queries of the batch, none if no leader could be
// asked.
func (r *keyReader) ask(batch []keyQuery) []*wire.KeyAnswer {
	c := r.c
	queries := make([]*wire.KeyQuery, len(batch))
	for i := range batch {
		queries[i] = batch[i].query
	}
	to := c.prop.to()
	ctx, cancel := context.WithTimeout(to.ctx, c.cfg.Timings.Call)
	defer cancel()
	defer context.AfterFunc(c.ctx, cancel)()
	if to.local {
		return c.answerKeys(ctx, queries, "", 0)
	}
	if to.addr == "" {
		return nil
	}
	resp := &wire.KeyQueryResp{}
	req := &wire.KeyQueryReq{Queries: queries, Term: c.raft.CurrentTerm()}
	if err := peer.Invoke(ctx, c.cfg.Peers, to.addr, methodKeys, req, resp); err != nil || len(resp.GetAnswers()) > len(batch) {
		return nil
	}
	return resp.GetAnswers()
}

func (c *Cluster) serveKeys(ctx context.Context, from peer.Caller, req *wire.KeyQueryReq) (*wire.KeyQueryResp, error) {
	answers := c.answerKeys(ctx, req.GetQueries(), from.Node, req.GetTerm())
	if answers == nil {
		_, leader := c.Leader()
		return nil, errNotLeader(leader)
	}
	return &wire.KeyQueryResp{Answers: answers}, nil
}

// caughtUp waits until this node's state machine has all entries up to committed. Raft
// keeps some entries to itself, for example the first of a term. Where one of them is the
// last, an entry behind it shows that all before it are applied.
func (c *Cluster) caughtUp(ctx context.Context, committed uint64) bool {
	soon, cancel := context.WithTimeout(ctx, keyRetry)
	defer cancel()
	if c.waitApplied(soon, committed) == nil {
		return true
	}
	return c.Barrier(ctx) == nil
}

// confirmedKeys reports whether this node's state has all that was acknowledged before the
// call. Why is said at judge.
func (c *Cluster) confirmedKeys(ctx context.Context, r *leaderTerm, asker string, theirs uint64) bool {
	committed, begun := c.raft.CommitIndex(), env.Boot(c.cfg.Clock)
	if !c.undisputed(ctx, r.term, asker, theirs) || !c.caughtUp(ctx, committed) {
		return false
	}
	if asker == "" { // what another server said of its term may be older than begun
		c.extend(r, begun)
	}
	return true
}

// answerKeys answers from this node's state, if it leads.
func (c *Cluster) answerKeys(ctx context.Context, queries []*wire.KeyQuery, asker string, theirs uint64) []*wire.KeyAnswer {
	r := c.current()
	if r == nil || c.keyWrites.wait(ctx, queries) != nil {
		return nil
	}
	if !c.leased(r) && !c.confirmedKeys(ctx, r, asker, theirs) {
		return nil
	}
	answers := make([]*wire.KeyAnswer, 0, len(queries))
	clock, bytes := r.stampUS(c.cfg.Clock), 0
	for _, q := range queries {
		var a *wire.KeyAnswer
		// One at a time: a scan must not hold up the log for all of them.
		ask := func(s *store.Store) { a = s.QueryKeys(q, clock) }
		if c.fsm.View(ask); a == nil && c.Barrier(ctx) == nil { // a TTL has ended
			c.fsm.View(ask)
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
