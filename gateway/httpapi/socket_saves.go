package httpapi

import (
	"context"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"
	"unicode/utf8"

	"github.com/baton-cluster/baton/internal/loginop"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/worker/admission"
)

const (
	// togetherBytesMax bounds the body of a save that shares its proposal. A larger one would take the others into the log's lane
	// of large commands.
	togetherBytesMax = 16 << 10
	// togetherTimeoutSpread bounds how far the timeout of a save is from that of its group's first, because all wait as long as
	// the most patient.
	togetherTimeoutSpread = 100 * time.Millisecond
	// togetherSavesMax bounds a group, of which the leader admits all saves before any counts in the wait for the log.
	togetherSavesMax = 256
)

var errSaveTimedOut = wire.Errorf(wire.Code_DEADLINE_EXCEEDED, "the save was not committed in time; it may still take effect")

// saveGroup has the saves of one message for one cell. They share a goroutine, a proposal and a message of responses.
type saveGroup struct {
	cell     *foreignCell // nil for this node's cell
	requests []*socketRequest
	ops      []loginop.Op
}

// takeSave adds a valid save to the group of its cell. It leaves out a save with a sequel, which needs two commits.
func (c *shortcut) takeSave(q *socketRequest) bool {
	isPlain := len(q.body) <= togetherBytesMax && utf8.Valid(q.body) && !strings.Contains(q.target, "?")
	if !isPlain || q.key != "" && !isIdempotencyKey(q.key) {
		return false
	}
	api := c.socket.api
	op, err := api.prepareLoginOp(&q.request, c.caller, q.body)
	if err != nil || op.Sequel != nil {
		return false
	}
	cell := api.cells.find(op.Req.GetSession())
	i := slices.IndexFunc(c.saves, func(g *saveGroup) bool {
		return g.cell == cell && len(g.ops) < togetherSavesMax && (q.timeout-g.requests[0].timeout).Abs() <= togetherTimeoutSpread
	})
	if i < 0 {
		i, c.saves = len(c.saves), append(c.saves, &saveGroup{cell: cell})
	}
	g := c.saves[i]
	g.requests, g.ops = append(g.requests, q), append(g.ops, op)
	return true
}

// startSaves commits a group on a goroutine. The group keeps a copy of its bodies, for the saves that must go the ordinary way.
func (s *socket) startSaves(g *saveGroup) {
	u, bodyBytes := admission.Usage{Count: len(g.requests)}, 0
	for _, q := range g.requests {
		u.Bytes += len(q.target) + 2*len(q.body) // as it came, and decoded
		bodyBytes += len(q.body)
	}
	bodies := takeBuffer()
	bodies.Grow(bodyBytes)
	for _, q := range g.requests {
		bodies.Write(q.body)
		q.body = bodies.Bytes()[bodies.Len()-len(q.body):]
	}
	if s.spawn(u, func() { defer returnBuffer(bodies); s.commitSaves(g) }) {
		return
	}
	returnBuffer(bodies)
	for _, q := range g.requests {
		s.queue(useHTTP(q.id))
	}
}

// commitSaves answers a group. A save that gets no result may still take effect, so it must not be sent back to HTTP as
// unserved. It goes the ordinary way within the group's share, under the same idempotency key, and so takes effect once (P3).
func (s *socket) commitSaves(g *saveGroup) {
	var singly sync.WaitGroup
	defer singly.Wait()
	defer s.flush()
	for i, res := range s.trySaves(g) {
		switch q := g.requests[i]; {
		case res.Outcome != "":
			s.answerLogin(q, res)
		case res.Err != nil:
			s.refuseSave(q, g.cell, res)
		case time.Since(q.arrived) >= q.timeout || s.ctx.Err() != nil:
			s.refuseSave(q, g.cell, loginop.Result{Err: errSaveTimedOut})
		default:
			singly.Go(func() { s.send(s.serve(s.ctx, q)) })
		}
	}
}

// trySaves makes one attempt, during which the saves count among the token's pending requests. If they do not all fit, none has a
// result, so that each meets that limit by itself.
func (s *socket) trySaves(g *saveGroup) []loginop.Result {
	u, timeout := admission.Usage{Count: len(g.requests)}, time.Duration(0)
	for _, q := range g.requests {
		u.Bytes += len(q.body)
		timeout = max(timeout, q.timeout)
	}
	if s.api.pending.Reserve(s.token.Key(), u) != nil {
		return make([]loginop.Result, len(g.ops))
	}
	defer s.api.pending.Release(s.token.Key(), u)
	ctx, cancel := context.WithTimeout(s.ctx, timeout)
	defer cancel()
	return s.api.cfg.Logins.SaveTogether(ctx, g.ops)
}

// refuseSave queues an error, with the status and the headers that it has over HTTP.
func (s *socket) refuseSave(q *socketRequest, cell *foreignCell, res loginop.Result) {
	w := &recordWriter{header: http.Header{}}
	x := exchange{api: s.api, w: w, request: q.request, cell: cell}
	x.nameLeader(res.Leader) // a record omits an empty name
	x.setRetryAfter(res.Err)
	x.finish(ending{began: q.arrived, isAdmitted: true}, res.Err)
	s.queue(s.recordOf(q, w))
}
