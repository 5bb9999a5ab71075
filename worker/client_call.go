package worker

import (
	"cmp"
	"slices"
	"time"

	"github.com/baton-cluster/baton/internal/wire"
)

// clientPolicy is the retry policy for the calls of clients. If the log refuses a call, the client gets the error at
// once. The worker need not commit the refusal, because the client makes it final with a Cancel (R2).
var clientPolicy = policy{hasCaller: true, pauseMin: 5 * time.Millisecond, pauseMax: 200 * time.Millisecond}

// clientSource is the workSource for the calls and cancellations of attached clients. After a failure, each client
// backs off by itself.
type clientSource struct{}

// hasWork reports whether any attached client has a pending call. Like offer, it ranges over the attachments and not
// over s.queues, which may also hold thousands of listeners.
func (clientSource) hasWork(s *session) bool {
	for client := range s.act.numbers {
		if q := s.queues[client]; q != nil && len(q.waiting) > 0 {
			return true
		}
	}
	return false
}

// offer adds the clients' pending calls to the batch, fairly. It begins with the user whose last call was answered
// longest ago, and orders the clients of one user in the same way.
func (clientSource) offer(b *batch) {
	waiting := make([]*queue, 0, 8)
	for client := range b.act.numbers {
		if q := b.s.queues[client]; q != nil && len(q.waiting) > 0 && b.act.windows[client] != nil {
			waiting = append(waiting, q)
		}
	}
	slices.SortFunc(waiting, func(x, y *queue) int {
		return cmp.Or(cmp.Compare(b.s.callerTurns[x.att.grant.Key()], b.s.callerTurns[y.att.grant.Key()]), cmp.Compare(x.turn, y.turn))
	})
	for _, q := range waiting {
		q.offer(b, b.act.windows[q.att.name].last)
	}
}

// offer adds the client's pending calls to the batch in order, beginning with the call that follows the given seq. It
// stops at a missing call, or when the batch or the client's deduplication window is full. s.mu is held.
func (q *queue) offer(b *batch, prev uint64) {
	others := len(b.reqs)
	for r := q.waiting[prev]; r != nil; r = q.waiting[r.seq] {
		if r.cancel = r.cancel || r.giveUp; r.cancel && others > 0 { // a Cancel cannot set Follows
			return
		}
		if !b.s.hasSpaceForReply(q, b.reqs[others:], r) {
			if len(b.reqs) == others { // otherwise r stays queued: this batch may free space in the reply cache
				q.remove(r)
				b.s.refuseCacheFull(q, r)
			}
			return
		}
		b.s.prepareStreamOpen(r)
		r.work, r.lane, r.policy = q, q, &clientPolicy
		r.att, r.pushAck = q.att, max(r.pushAck, q.received)
		if !b.add(r) {
			return
		}
	}
}

// callerTurnsMax is the number of users at which session.callerTurns is emptied. It is higher than the number of
// clients that can be attached to a session.
const callerTurnsMax = 256

// recordTurn notes that a client's call was answered, which moves the client and its user to the back of the order in
// which calls are served. s.mu is held.
func (s *session) recordTurn(q *queue) {
	s.writesAnswered++
	q.turn = s.writesAnswered
	if s.act == nil || len(s.act.numbers) < 2 {
		return
	}
	if s.callerTurns == nil || len(s.callerTurns) == callerTurnsMax {
		s.callerTurns = map[wire.CallerKey]uint64{}
	}
	s.callerTurns[q.att.grant.Key()] = q.turn
}

// remove drops an answered write.
func (q *queue) remove(r *request) {
	delete(q.waiting, r.prev)
	delete(q.bySeq, r.seq)
	q.att.release(r)
}

// hasQueuedWrite reports whether a write waits for a later batch.
func (q *queue) hasQueuedWrite() bool {
	for _, r := range q.waiting {
		if !r.running {
			return true
		}
	}
	return false
}

func (q *queue) run(b *batch, r *request) (*wire.Write, error) {
	w, err := b.invokeHandler(r, string(r.client), b.act.clientIdentity(r.att.name))
	if err == nil {
		from := &struct { // one allocation
			origin wire.Write_Client
			client wire.ClientOrigin
		}{client: wire.ClientOrigin{Instance: r.client, Seq: r.seq, Prev: r.prev, Ack: r.ack, PushAck: r.pushAck}}
		from.origin.Client, w.Origin = &from.client, &from.origin
	}
	return w, err
}

func (q *queue) finish(b *batch, r *request, res *wire.Result, err error) {
	s, code := b.s, wire.CodeOf(err)
	q.remove(r)
	s.recordTurn(q)
	switch {
	case s.queues[q.att.name] != q: // the client was disconnected, and sends the request again
	case err == nil:
		s.sendCommittedReply(q, r, res)
	default:
		if code == wire.Code_REPLY_CACHE_FULL || code == wire.Code_OUTBOX_FULL {
			s.requestAck(q)
		}
		s.refuseRequest(q, r, code, errorMessage(err))
	}
}

// queues is an iterator over the request queues of the clients that have a call in the batch and are still connected.
// s.mu is held.
func (b *batch) queues(yield func(*queue) bool) {
	for i, r := range b.reqs {
		if r.att == nil || i > 0 && r.att == b.reqs[i-1].att {
			continue
		}
		if q := b.s.queues[r.att.name]; q != nil && !yield(q) {
			return
		}
	}
}

// sendCommittedReply sends a client the reply to a committed call. While the activation may lack a committed change,
// the reply is held back until the activation has been rebuilt. s.mu is held.
func (s *session) sendCommittedReply(q *queue, r *request, res *wire.Result) {
	f := resultFrame(s.act.epoch, r.attempt, res.GetReply(), res.GetAfter())
	if s.stale {
		s.held = append(s.held, held{q.att, f})
		return
	}
	s.w.sendAndCountResponse(q.att, f)
}

func resultFrame(epoch uint64, attempt uint32, rep *wire.Reply, change uint64) *wire.ServerFrame {
	return &wire.ServerFrame{Kind: &wire.ServerFrame_Response{Response: &wire.Response{
		Seq: rep.GetSeq(), Attempt: attempt, Epoch: epoch, Code: rep.GetCode(), Message: rep.GetMessage(),
		Payload: rep.GetPayload(), Settled: true, Change: change,
	}}}
}

// sendResponse sends a response that does not come from a committed command. Unless
// resp.Settled is set, the request's seq remains unused.
func (s *session) sendResponse(q *queue, r *request, resp *wire.Response) {
	resp.Seq, resp.Attempt = r.seq, r.attempt
	if s.act != nil {
		resp.Epoch = s.act.epoch
	}
	s.w.sendAndCountResponse(q.att, &wire.ServerFrame{Kind: &wire.ServerFrame_Response{Response: resp}})
}

// refuseRequest answers a request with an error that leaves its seq unused. s.mu is held.
func (s *session) refuseRequest(q *queue, r *request, code wire.Code, message string) {
	s.sendResponse(q, r, &wire.Response{Code: code, Message: message})
}
