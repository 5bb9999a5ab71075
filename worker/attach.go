package worker

import (
	"encoding/hex"
	"fmt"
	"slices"
	"time"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/worker/handler"
	"github.com/baton-cluster/baton/worker/ingress"
	"github.com/baton-cluster/baton/worker/internal/live"
)

func endWithError(link ingress.Link, err error) {
	link.Bye(wire.CodeOf(err), errorMessage(err))
}

func errorMessage(err error) string { return wire.AsError(err).Message }

func (a actors) CheckServing() error {
	switch {
	case a.w.closed.Load():
		return wire.Errorf(wire.Code_SHUTTING_DOWN, shutdownMessage)
	case a.w.Stalled():
		return errStalled
	case a.w.Incarnation() == 0:
		return wire.Errorf(wire.Code_UNAVAILABLE, "this node is not registered yet: try another node")
	}
	return nil
}

func (a actors) CheckIncarnation() { a.w.fenceIfIncarnationEnded(a.w.Incarnation()) }

func (a actors) NewClient(link ingress.Link, f *wire.AttachReq) ingress.Client {
	att := newAttachmentFromRequest(link, f)
	if !att.listens && a.w.hasJoinHook(f.GetSession()) {
		att.holdUntilJoined()
	}
	return &localClient{a.w, f.GetSession(), att}
}

// localClient implements ingress.Client.
type localClient struct {
	w       *Worker
	session string
	att     *attachment
}

func (c *localClient) Name() string { return c.att.name }
func (c *localClient) ServeFrames() { c.w.serveFrames(c.att, c.session) }
func (c *localClient) Detach()      { c.w.detachClient(c.att, c.session) }

func (c *localClient) Attach(f *wire.AttachReq, loc *wire.Location) bool {
	att := c.att
	if err := c.w.recheckPass(c.session, att); err != nil {
		endWithError(att.link, err)
		return false
	}
	attached := make(chan bool, 1)
	o := c.newOp(f, loc, attached)
	o.att = att
	c.w.withSession(c.session, func(s *session) {
		if att.fresh && !att.listens {
			s.detachDisconnectedFor(att)
		}
		s.enqueueOp(o)
	})
	return c.w.awaitAttached(att, c.session, attached)
}

func (c *localClient) QueueAttach(f *wire.AttachReq, loc *wire.Location, grant *wire.Grant) {
	c.w.withSession(c.session, func(s *session) {
		c.att.grant = grant
		s.enqueueOp(c.newOp(f, loc, make(chan bool, 1)))
	})
}

func (c *localClient) newOp(f *wire.AttachReq, loc *wire.Location, attached chan<- bool) op {
	if c.att.listens {
		return listenOp(c.att, f, loc, attached)
	}
	return attachOp(c.att, f, loc, attached)
}

// attachQueueTimeout is how long an attach waits behind a running handler. It
// is longer than the clients' own timeout: it keeps clients that have left from
// piling up behind a handler that never returns.
const attachQueueTimeout = 10 * time.Second

// awaitAttached waits until the actor reports on the channel whether it has attached the client, and returns that
// answer. If the operation is still queued after attachQueueTimeout, or the worker stops, awaitAttached ends the stream
// and returns false.
func (w *Worker) awaitAttached(att *attachment, id string, attached <-chan bool) bool {
	late, stallBegan := make(chan struct{}), w.stallBegan.nextWake()
	defer w.cfg.Clock.AfterFunc(attachQueueTimeout, func() { close(late) }).Stop()
	if w.Stalled() { // the stall has begun since the client was admitted, and the operation may wait behind a commit
		stallBegan = nil
		endWithError(att.link, errStalled)
	}
	for {
		select {
		case ok := <-attached:
			return ok
		case <-w.ctx.Done():
			att.link.Bye(wire.Code_SHUTTING_DOWN, shutdownMessage)
			return false
		case <-stallBegan: // the operation may still succeed, and the caller must then clean up
			stallBegan = nil
			endWithError(att.link, errStalled)
			continue
		case <-late:
			late = nil
		}
		if s := w.findSession(id); s != nil && s.withdrawAttach(att) {
			att.link.Bye(wire.Code_RETRY, "a handler of the session takes long: retry")
			return false
		}
	}
}

// withdrawAttach removes the queued operations that would attach a client. It reports false if there are none, because
// the actor has already begun the attach.
func (s *session) withdrawAttach(att *attachment) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	n := len(s.ops)
	s.ops = slices.DeleteFunc(s.ops, func(o op) bool { return o.att == att })
	return len(s.ops) < n
}

// attachOp returns the operation with which the actor attaches a client. The operation commits an Attach command,
// unless the log still has an attachment that the client can resume. The channel receives whether the client was
// attached.
func attachOp(att *attachment, f *wire.AttachReq, loc *wire.Location, attached chan<- bool) op {
	no := func(code wire.Code, msg string) {
		att.link.Bye(code, msg)
		attached <- false
	}
	var gap bool
	return op{
		refuse: func() { no(wire.Code_FROZEN, "the session is moving: retry") },
		build: func(s *session) []*wire.Command {
			if s.w.Stalled() {
				no(errStalled.Code, errStalled.Message)
				return nil
			}
			if s.act.awaitsCloseHooks() {
				no(errDestroyed.Code, errDestroyed.Message)
				return nil
			}
			if s.takeOverAttachment(att, f, loc) {
				attached <- s.completeAttach(att, nil, false)
				return nil
			}
			att.setNumber(loc.GetEpoch(), s.w.numbers.Add(1))
			return []*wire.Command{{Kind: &wire.Command_Attach{Attach: &wire.Attach{
				Session:       s.id,
				Epoch:         loc.GetEpoch(),
				Owner:         loc.GetOwner(),
				Number:        att.number,
				Client:        att.client,
				Fresh:         f.GetFresh(),
				Returns:       !f.GetFresh(),
				Guest:         att.guest,
				Tab:           att.tab,
				Identity:      att.grant.GetIdentity(),
				IssuedUs:      att.grant.GetIssuedUs(),
				SecretVersion: att.grant.GetSecretVersion(),
				Login:         att.grant.GetLogin(),
			}}}}
		},
		local: func(s *session, c *wire.Command) *wire.Result { return s.resumeInherited(att, c.GetAttach()) },
		before: func(s *session, res []*wire.Result) {
			if res[0].GetCode() == wire.Code_OK {
				s.beginEpoch(res[0], live.State{})
				gap = s.w.live.WasLostSince(res[0].GetRow(), f.GetEpoch())
			}
		},
		done: func(s *session, res []*wire.Result, err error) {
			if err != nil {
				no(wire.CodeOf(err), errorMessage(err))
				return
			}
			switch code := res[0].GetCode(); {
			case code != wire.Code_OK:
				s.handleAttachRefusal(no, code, loc)
			case loc.GetOwner().GetIncarnation() != s.w.Incarnation():
				no(wire.Code_RETRY, "the node was fenced: retry")
			case s.freeze != nil:
				// Nothing is activated under a freeze (H1). The row has changed, so the
				// capture must claim it again. The client's existing stream takes over
				// the new attachment number.
				s.freeze.attachedAt = max(s.freeze.attachedAt, res[0].GetPosition())
				if q := s.queues[att.name]; q != nil {
					q.att.setNumber(att.epoch, att.number)
					att.setNumber(0, 0)
				}
				s.handleUnusableRow()
				no(wire.Code_FROZEN, "the session is moving: retry")
			default:
				attached <- s.completeAttach(att, res[0], gap)
			}
		},
	}
}

func (s *session) handleAttachRefusal(no func(wire.Code, string), code wire.Code, loc *wire.Location) {
	switch code {
	case wire.Code_STALE_INCARNATION:
		inc := loc.GetOwner().GetIncarnation()
		s.w.spawn(func() { s.w.fenceIfIncarnationEnded(inc) })
		no(wire.Code_RETRY, "the session has another owner: retry")
	case wire.Code_STALE_EPOCH, wire.Code_OTHER_CELL:
		no(wire.Code_RETRY, "the session has another owner: retry")
	case wire.Code_RETRY:
		no(code, ingress.ErrExpelled.Message)
	case wire.Code_DISPLACED:
		no(code, "another client attached to the session while this one was away; resume the session to take it back")
	case wire.Code_NOT_AUTHORISED:
		no(code, "the session belongs to another user: present the credentials of that user")
	case wire.Code_BAD_SECRET, wire.Code_REVOKED:
		no(code, handler.RefusalMessage(code))
	case wire.Code_TOO_MANY:
		no(code, fmt.Sprintf("%d clients are attached to this session, which is the most: detach one, then retry", wire.ClientWindowsMax))
	case wire.Code_CLIENT_GONE:
		no(code, "too many other clients attached since: the outcome of unanswered requests is not known any more")
	default:
		no(code, "there is no such session")
	}
}

// completeAttach starts to serve a client on a new stream, in place of any former stream, and sends the Attached frame
// and the pending replies and pushes. The result is that of the Attach command, or nil if the stream has taken over an
// existing attachment. The boolean tells the client that live state was lost. completeAttach reports false if the
// client's access has been revoked meanwhile. s.mu is held.
func (s *session) completeAttach(att *attachment, res *wire.Result, gap bool) bool {
	old := s.queues[att.name]
	if old != nil {
		old.att.link.Bye(wire.Code_RETRY, "the client attached again")
	}
	s.addClient(att)
	if res != nil {
		s.rebuildActivation(res)
	}
	valid := s.w.access.isGrantValid(s.id, att.grant)
	if valid {
		s.sendAttached(att, false, gap)
		s.admitIfJoined(att)
	} else {
		s.expelClient(att, ingress.ErrCheckAgain)
	}
	s.sendHeldReplies()
	s.recheckQueues()
	return valid
}

// sendAttached sends a client the Attached frame, which completes its attach. The frame's two flags say whether the
// client has come with a move, and whether live state was lost since it was last attached. s.mu is held.
func (s *session) sendAttached(att *attachment, pivoted, gap bool) {
	win := s.act.windows[att.name]
	if win == nil { // a listener has no window
		win = &window{}
	}
	successor, spreadUS := s.recordSuccessorHint(att)
	att.permission = PermissionOf(att.grant, s.act.opener)
	firstPush := att.pushes.Start(&s.act.outbox, pastPushes{s})
	var pass []byte
	if sign := s.w.cfg.SignPass; sign != nil {
		pass = sign(s.id, att.client, withoutClaims(att.grant))
	}
	if !att.listens && !att.isJoining() {
		s.joinRoom(att)
	}
	attached := &wire.Attached{
		Session:      s.id,
		Epoch:        s.act.epoch,
		Number:       att.number,
		Node:         s.w.cfg.Self(),
		Last:         win.last,
		PushNext:     s.act.outbox.Last() + 1,
		PushFirst:    firstPush,
		TtlUs:        s.act.clientTTLUS(),
		Pivoted:      pivoted,
		FrameLimit:   wire.FrameBytesMax,
		ClusterId:    s.w.cfg.ClusterID(),
		Gap:          gap,
		Successor:    successor,
		SpreadUs:     spreadUS,
		Pass:         pass,
		Permission:   att.permission,
		Tab:          att.tab,
		StandBySoon:  s.w.successors.mayStandBySoon(att),
		IdentityTag:  wire.IdentityTag(att.grant.GetIdentity()),
		Recovery:     s.act.life.Recovery,
		LastPush:     wire.PushCursor{Life: s.act.life, Seq: s.act.outbox.Last()}.String(),
		RefusesClose: s.warnsOfClose(att),
	}
	_ = att.link.Send(&wire.ServerFrame{Kind: &wire.ServerFrame_Attached{Attached: attached}})
}

// detachClient cleans up after a client's stream has ended, and queues a Detach. If the stream probably ended because
// the log did not answer, the client stays attached instead; see stall_return.go.
func (w *Worker) detachClient(att *attachment, id string) {
	s := w.findSession(id)
	if s == nil {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.leaveRoom(att, att.reconnectGrace())
	s.endSubscriptions(att)
	// Cancel the client's running queries: their responses cannot be delivered.
	for _, r := range att.queries {
		r.caller.abandon(errGaveUp)
	}
	if q := s.queueOf(att); q != nil && !att.listens && !q.leaving && s.act != nil {
		grace := ReturnGrace
		if att.isExpelled {
			grace = att.reconnectGrace()
		}
		s.act.awaitReturn(handler.MemberOfTab(att.authenticatedTab()), w.cfg.Clock.Now()+grace)
	}
	if !s.keepAttachment(att) {
		s.enqueueOp(detachOp(att, false))
	}
	if q := s.queueOf(att); q != nil {
		q.dropUnstarted()
	}
}

// expelClient ends a client's stream with an error, and queues its Detach. If the error is not retryable, the client's
// presence ends too. s.mu is held.
func (s *session) expelClient(att *attachment, why *wire.Error) {
	att.isExpelled = true
	if !why.Code.Retryable() {
		if q := s.queueOf(att); q != nil {
			q.leaving = true
		}
		s.leaveRoom(att, 0)
	}
	s.disconnectClient(att, why)
	s.enqueueOp(detachOp(att, false))
}

// disconnectClient ends a client's stream at once, whereas a Detach waits for the handler that is running. s.mu is held.
func (s *session) disconnectClient(att *attachment, why *wire.Error) {
	att.link.Bye(why.Code, why.Message)
	s.leaveRoom(att, att.reconnectGrace())
	s.endSubscriptions(att)
}

// detachOp returns the operation with which the actor ends an attachment. From its start no new request of the client
// is served, and the Detach command is retried until it has a result (S7). The boolean is true if the client has asked
// to detach, and waits for a Bye frame as confirmation.
func detachOp(att *attachment, requested bool) op {
	forget := requested && att.guest // guests come and go, and no later client displaces their windows
	var cmd *wire.Command
	bye := func(code wire.Code, msg string) {
		if requested {
			att.link.Bye(code, msg)
		}
	}
	return op{
		park:  true,
		retry: true,
		build: func(s *session) []*wire.Command {
			if q := s.queueOf(att); q != nil {
				s.removeClient(att.name)
			}
			replaced := s.queues[att.name] != nil // two streams may have had the same inherited number
			if s.act == nil || att.number == 0 || s.act.epoch != att.epoch || s.act.numbers[att.name] != att.number || replaced {
				bye(wire.Code_OK, "detached")
				return nil
			}
			cmd = &wire.Command{Kind: &wire.Command_Detach{Detach: &wire.Detach{
				Session: s.id, Epoch: s.act.epoch, Owner: s.act.owner, Number: att.number, Forget: forget,
			}}}
			return []*wire.Command{cmd}
		},
		done: func(s *session, res []*wire.Result, err error) {
			switch {
			case err != nil:
				bye(wire.CodeOf(err), errorMessage(err))
				return
			case res[0].GetCode() != wire.Code_OK:
				bye(wire.Code_RETRY, "the session has another owner: retry")
			default:
				bye(wire.Code_OK, "detached")
			}
			if s.applyResult(cmd, res[0]) {
				s.deactivateIfIdle()
			}
		},
	}
}

// closeOp returns the operation that deletes the session, if the client is
// still attached when it runs, and may close the session.
func closeOp(att *attachment) op {
	link := att.link
	return op{
		park: true,
		build: func(s *session) []*wire.Command {
			if s.act == nil || s.queueOf(att) == nil {
				link.Bye(wire.Code_RETRY, "retry")
				return nil
			}
			if s.refusesClose(att) {
				s.expelClient(att, wire.ErrClosesTyped)
				return nil
			}
			return []*wire.Command{{Kind: &wire.Command_Close{Close: &wire.CloseSession{
				Session: s.id, Epoch: s.act.epoch, Owner: s.act.owner,
			}}}}
		},
		done: func(s *session, res []*wire.Result, err error) {
			if err != nil {
				link.Bye(wire.CodeOf(err), errorMessage(err))
				return
			}
			switch code := res[0].GetCode(); code {
			case wire.Code_OK, wire.Code_SESSION_CLOSED, wire.Code_UNKNOWN_SESSION:
				if code == wire.Code_OK {
					s.w.cfg.Logger.Info("a client has closed its session", "session", s.id,
						"identity", att.grant.GetIdentity(), "client", hex.EncodeToString(att.client))
				}
				s.deactivate(wire.Code_SESSION_CLOSED, "the session is closed")
			case wire.Code_SESSION_EXPIRED:
				s.deactivate(code, "the session has expired")
			default:
				if s.act != nil {
					s.deactivateAfterRefusal(code)
				}
			}
		},
	}
}
