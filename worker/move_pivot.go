package worker

import (
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/worker/ingress"
	"github.com/baton-cluster/baton/worker/internal/move"
)

// What a session's actor does for the target of a move. move.Actors and move.Handover document the steps.

// ServeWarm implements ingress.Sessions.
func (a actors) ServeWarm(link ingress.Link, f *wire.AttachReq) {
	w := a.w
	entrance, err := w.target.CheckToken(f)
	if err != nil {
		endWithError(link, err)
		return
	}
	if ingress.CheckMayCall(f.GetGrant()) != nil {
		// All members get the same token, so it does not prove which of them this is.
		link.Bye(wire.Code_NOT_AUTHORISED, "a client follows a move with the pass of its latest attachment")
		return
	}
	if link.AwaitHandshake() != nil {
		// A 0-RTT request may be a replay, which does not prove that the client can
		// reach this node. So the client must not count as warm.
		return
	}
	f.Listen = false
	entrance.Serve(&warmClient{link, localClient{w, f.GetSession(), newAttachmentFromRequest(link, f)}})
}

// warmClient is a client's stream to the target of a move. It implements move.Client.
type warmClient struct {
	ingress.Link
	localClient
}

func (c *warmClient) Instance() string { return c.att.name }
func (c *warmClient) User() string     { return c.att.grant.GetIdentity() }

// Deliver cannot overtake the buffered frames, because the actor holds s.mu from Handover.TakeClients until it has
// dispatched them.
func (c *warmClient) Deliver(f *wire.ClientFrame) bool {
	s := c.w.findSession(c.session)
	return s != nil && s.handleFrame(c.att, f)
}

func attachmentOf(c move.WarmClient) *attachment { return c.Client.(*warmClient).att }

func (a actors) CommitPivot(id string, command func() *wire.Command, h move.Handover) {
	o := handoverOp(h)
	o.park = true // wait out a freeze: this node may still be the source of an earlier move
	o.build = func(*session) []*wire.Command {
		if cmd := command(); cmd != nil {
			return []*wire.Command{cmd}
		}
		return nil
	}
	a.w.withSession(id, func(s *session) { s.enqueueOp(o) })
}

// handoverOp returns an operation without commands, whose callbacks complete a handover with the result of a pivot.
func handoverOp(h move.Handover) op {
	var gap bool
	return op{
		before: func(s *session, res []*wire.Result) {
			state := h.LiveState(res[0])
			if hasMovedHere(res[0]) {
				gap = s.beginEpoch(res[0], state)
			}
		},
		done: func(s *session, res []*wire.Result, err error) {
			if err != nil {
				h.Finish(nil, err, false)
				return
			}
			// Nothing is activated under a freeze for the next move (H1), nor for an incarnation that is over.
			accepted := hasMovedHere(res[0]) && s.freeze == nil && res[0].GetRow().GetOwner().GetIncarnation() == s.w.Incarnation()
			if accepted {
				if clients, ok := h.TakeClients(); ok {
					s.activateAfterPivot(res[0], clients, gap)
				}
			}
			h.Finish(res[0], nil, accepted)
		},
	}
}

func hasMovedHere(pivot *wire.Result) bool {
	return pivot.GetCode() == wire.Code_OK && pivot.GetRow() != nil
}

// activateAfterPivot builds the session's activation from the pivot's result, attaches the clients that have already
// connected here, and handles their buffered requests ("Life of a move", step 8). The parameter gap says whether live
// state was lost. s.mu is held.
func (s *session) activateAfterPivot(res *wire.Result, clients []move.WarmClient, gap bool) {
	epoch := res.GetRow().GetEpoch()
	if s.act == nil || s.act.epoch < epoch {
		s.disconnectAllClients(wire.Code_RETRY, "the session was moved here again")
		s.rebuildActivation(res)
	}
	if s.act.epoch == epoch {
		for _, c := range clients {
			s.attachWarmClient(attachmentOf(c), gap)
		}
		s.detachClientsWithoutStream()
	}
	for _, c := range clients {
		att := attachmentOf(c)
		q := s.queueOf(att)
		if q == nil {
			att.link.Bye(wire.Code_RETRY, "the session has moved here without this client: attach with its secret")
			continue
		}
		for _, run := range s.dispatchParkedFrames(q, c.Frames) {
			s.w.spawn(run)
		}
	}
	if len(s.act.numbers) == 0 {
		s.deactivateIfIdle()
	}
}

// attachWarmClient starts to serve a client that connected here during a move, if the pivot has attached it. A client
// that has attached on another stream meanwhile keeps that stream. s.mu is held.
func (s *session) attachWarmClient(att *attachment, gap bool) {
	client := att.name
	number, attached := s.act.numbers[client]
	if !attached || s.queues[client] != nil {
		return
	}
	s.addClient(att)
	if g := att.grant; !s.act.matchesGrant(client, g) || s.act.windows[client].tab != att.tab || !s.w.access.isGrantValid(s.id, g) {
		s.removeClient(client) // the client attaches again, and then gets the reason for the refusal
		return
	}
	att.setNumber(s.act.epoch, number)
	s.sendAttached(att, true, gap)
	s.sendPushes(att)
}

// dispatchParkedFrames dispatches, in order, the frames that the client sent before the
// pivot. It returns the queries among them, to be run without the mutex.
func (s *session) dispatchParkedFrames(q *queue, frames []*wire.ClientFrame) (queries []func()) {
	for _, f := range frames {
		if rd := s.dispatchFrame(q, f); rd != nil {
			queries = append(queries, rd.runAndRespond)
		}
	}
	return queries
}
