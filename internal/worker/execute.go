package worker

import (
	"fmt"

	"github.com/baton-cluster/baton/internal/wire"
)

// groupRequestsMax bounds a group: one client's requests that are executed on
// top of each other and go to the log together. Larger groups amortise more and
// throw more away when one is refused.
const groupRequestsMax = 32

// group is the requests of one client instance that travel together. They are
// of one instance only, so that when one is refused, all that could have seen
// its writes are refused with it: their previous seq is not on record.
type group struct {
	s    *session
	act  *activation
	att  *attachment
	reqs []*request
	cmds []*wire.Command
	// alarm or call is set where the group is the handler of an alarm, or of another node's
	// call. There is one request then, of no client.
	alarm *wire.Alarm
	call  *call
	// outcome, where set, is that of the alarm: the handler does not run.
	outcome *wire.Reply
}

// nextGroup picks a client whose next write in order is here. s.mu is held.
func (s *session) nextGroup() *group {
	if s.act == nil {
		return nil
	}
	for client := range s.act.numbers { // there may be thousands of listeners beside them
		q, win := s.queues[client], s.act.windows[client]
		if q == nil || win == nil {
			continue
		}
		g := &group{s: s, act: s.act, att: q.att}
		for prev := win.last; len(g.reqs) < groupRequestsMax; {
			r := q.waiting[prev]
			if r == nil {
				break
			}
			room := s.roomFor(q, g, r)
			if !room && len(g.reqs) > 0 {
				break // it is looked at again when these have been answered
			}
			delete(q.waiting, prev)
			if !room {
				s.noRoom(q, r)
				break
			}
			r.running = true
			r.pushAck = max(r.pushAck, q.received)
			g.reqs = append(g.reqs, r)
			prev = r.seq
		}
		if len(g.reqs) > 0 {
			return g
		}
	}
	return nil
}

// execute runs the handlers in order, each on top of the buffered writes of the
// ones before, and makes their commands. It ends early when the node stops serving the
// session: the client asks the next owner for the rest.
func (g *group) execute() {
	switch {
	case g.alarm != nil:
		g.runAlarm()
		return
	case g.call != nil:
		g.runCall()
		return
	}
	over := newOverlay(g.act, len(g.reqs))
	identity := g.act.identity(g.att.name)
	for _, r := range g.reqs {
		if r.cancel {
			g.cmds = append(g.cmds, &wire.Command{Kind: &wire.Command_Cancel{Cancel: &wire.Cancel{
				Session: g.s.id, Epoch: g.act.epoch, Owner: g.act.owner,
				Client: r.client, Seq: r.seq, Prev: r.prev, Ack: r.ack,
			}}})
			continue
		}
		w := g.invoke(r, over, string(r.client), identity)
		if w == nil {
			return
		}
		w.Client, w.Seq, w.Prev, w.Ack, w.PushAck = r.client, r.seq, r.prev, r.ack, r.pushAck
		g.addWrite(w)
	}
}

// commitGroup is commit for a group of requests, by way of the executor of answers.
func (s *session) commitGroup(g *group) {
	s.w.propose(g.cmds, func(res []*wire.Result, err error) {
		s.w.answers.add(s.w.spawn, func() {
			s.mu.Lock()
			defer s.mu.Unlock()
			g.resolve(s, res, err)
			if !s.quiet() {
				s.w.spawn(s.run)
				return
			}
			s.busy = false
			s.retire()
		})
	})
}

// propose gives commands to the log and keeps the stall detector informed.
func (w *Worker) propose(cmds []*wire.Command, done func([]*wire.Result, error)) {
	w.progress.begin(w.cfg.Clock.Now())
	w.cfg.Log.Propose(cmds, func(res []*wire.Result, err error) {
		w.progress.end(w.cfg.Clock.Now(), err == nil)
		done(res, err)
	})
}

// resolve takes the log's answers to the group. s.mu is held.
func (g *group) resolve(s *session, res []*wire.Result, err error) {
	switch {
	case g.alarm != nil:
		g.resolveAlarm(res, err)
		return
	case g.call != nil:
		g.resolveCall(res, err)
		return
	}
	g.tellCommits(res)
	if s.act != g.act {
		return // the activation is over, and its streams were notified
	}
	if err != nil {
		g.unproposed(err)
		return
	}
	q := s.queues[g.att.name]
	for i, r := range g.reqs {
		if q != nil {
			delete(q.bySeq, r.seq)
		}
		if !g.resolveOne(q, r, g.cmds[i], res[i]) {
			return
		}
	}
	if s.stale {
		return
	}
	s.sendAllPushes()
	if q != nil {
		s.requestAckOfLargeReplies(q)
		s.runReads(q)
	}
}

// resolveOne reports whether the session is still this owner's.
func (g *group) resolveOne(q *queue, r *request, cmd *wire.Command, res *wire.Result) bool {
	s := g.s
	if !g.record(cmd, res) {
		return false
	}
	switch code := res.GetCode(); code {
	case wire.Code_OK:
		s.answer(q, r, res)
	case wire.Code_SEQ_MISMATCH, wire.Code_REPLY_GONE:
		// One before it was refused, or the row is ahead of the activation: look
		// again once that is remade.
		s.stale = true
		if q != nil {
			s.requeue(q, r)
		}
	case wire.Code_NOT_ATTACHED, wire.Code_DISPLACED:
		s.stale = true
		if q != nil {
			s.displace(q.att.name, q)
		}
	default:
		if q != nil && (code == wire.Code_REPLY_CACHE_FULL || code == wire.Code_OUTBOX_FULL) {
			s.requestAck(q)
		}
		s.reply(q, r, &wire.Response{Code: code, Message: refusal(code)})
	}
	return true
}

// requeue puts a request that had no effect back in its place.
func (s *session) requeue(q *queue, r *request) {
	if q.waiting[r.prev] != nil {
		s.reply(q, r, &wire.Response{Code: wire.Code_BAD_REQUEST, Message: "another request has the same previous write"})
		return
	}
	r.running, r.cancel = false, r.cancel || r.giveUp
	r.caller.again()
	q.bySeq[r.seq], q.waiting[r.prev] = r, r
}

// answer sends a committed reply, or holds it until the activation is good.
func (s *session) answer(q *queue, r *request, res *wire.Result) {
	if q == nil {
		return
	}
	f := resultFrame(s.act.epoch, r.attempt, res.GetReply(), res.GetAfter())
	if s.stale {
		s.held = append(s.held, held{q.att, f})
		return
	}
	s.w.respond(q.att, f)
}

func resultFrame(epoch uint64, attempt uint32, rep *wire.Reply, change uint64) *wire.ServerFrame {
	return &wire.ServerFrame{Kind: &wire.ServerFrame_Response{Response: &wire.Response{
		Seq: rep.GetSeq(), Attempt: attempt, Epoch: epoch, Code: rep.GetCode(), Message: rep.GetMessage(),
		Payload: rep.GetPayload(), Settled: true, Change: change,
	}}}
}

// reply sends an answer that consumed nothing, unless it says otherwise.
func (s *session) reply(q *queue, r *request, resp *wire.Response) {
	if q == nil {
		return
	}
	resp.Seq, resp.Attempt = r.seq, r.attempt
	if s.act != nil {
		resp.Epoch = s.act.epoch
	}
	s.w.respond(q.att, &wire.ServerFrame{Kind: &wire.ServerFrame_Response{Response: resp}})
}

// unproposed answers a group that did not get into the log.
func (g *group) unproposed(err error) {
	s, code := g.s, wire.CodeOf(err)
	if code == wire.Code_SHUTTING_DOWN {
		s.drop(code, "the node stops: ask another one")
		return
	}
	q := s.queues[g.att.name]
	for _, r := range g.reqs {
		if q != nil {
			delete(q.bySeq, r.seq)
		}
		s.reply(q, r, &wire.Response{Code: code, Message: message(err)})
	}
	if q != nil && !s.stale {
		s.runReads(q)
	}
}

// refusal says what to do about a command that the state machine refused.
func refusal(code wire.Code) string {
	switch code {
	case wire.Code_STATE_TOO_LARGE:
		return fmt.Sprintf("a session's state has at most %d bytes: delete keys first", wire.StateBytesMax)
	case wire.Code_VALUE_TOO_LARGE:
		return fmt.Sprintf("a value has at most %d bytes", wire.ValueBytesMax)
	case wire.Code_BAD_KEY:
		return fmt.Sprintf("a key has 1 to %d bytes of UTF-8", wire.KeyBytesMax)
	case wire.Code_BUDGET_EXCEEDED:
		return "the cluster's byte budget is used up: close sessions or raise it"
	case wire.Code_REPLY_CACHE_FULL:
		return "too many replies are not acknowledged: read them, then ask again"
	case wire.Code_OUTBOX_FULL:
		return "too many pushes are not received: let the client catch up, then ask again"
	case wire.Code_QUOTA_EXCEEDED:
		return "this user, or this address, has as many sessions or bytes as it may: close sessions or delete keys first"
	case wire.Code_BAD_SECRET:
		return "the session's secret was replaced: get a new ticket"
	case wire.Code_REVOKED:
		return "this client's access was revoked: its credentials are not accepted any more"
	case wire.Code_TOKEN_USED:
		return "the open token was used already, and is valid for one session: get another one"
	case wire.Code_TOKEN_EXPIRED:
		return "the open token has expired: get another one"
	}
	return "refused by the cluster"
}
