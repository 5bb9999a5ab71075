package worker

import (
	"slices"
	"sync"
	"time"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/worker/handler"
	"github.com/baton-cluster/baton/worker/ingress"
)

// A join hook that fails refuses its member. The hook runs in the session's order, and commits together with the member
// (member_presence.go), so it can count seats. Until it has succeeded, the user can do nothing that a listener could not:
//
//   - No call and no hook of a stream runs for the user, whichever way the request has come.
//   - A client is attached in the log, but gets no frame, not even Attached, and is not in the room. So to the client,
//     a refusal of the hook is a refusal of its attach.
//   - The call of a user without an attachment, as over HTTP, waits at the head of its node's list, and makes the hook due.
//
// While the session's app is away, nobody knows whether it has a join hook, so clients attach at once. Their calls still
// wait for the hook, they are only pending in the room, and a refusal ends their streams.

const (
	// callerHold is how long the call of a user without an attachment keeps that user a member.
	callerHold = 10 * time.Second
	// callersMax is the number of members at which no further user joins without an attachment. The other places of
	// wire.MembersMax are for attached clients.
	callersMax = wire.MembersMax / 2
)

// joinGate is the Link of a client that may have to join. It keeps all frames back until it is opened, except for the last.
type joinGate struct {
	ingress.Link
	mu     sync.Mutex
	isOpen bool // changed only while the session's mutex is held too
	frames []*wire.ServerFrame
}

func (g *joinGate) Send(f *wire.ServerFrame) error {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.isOpen || f.GetBye() != nil {
		return g.Link.Send(f)
	}
	g.frames = append(g.frames, f) // the windows of pushes and requests bound them
	return nil
}

func (g *joinGate) open() {
	g.mu.Lock()
	defer g.mu.Unlock()
	for _, f := range g.frames {
		_ = g.Link.Send(f) // it fails only if the stream has ended
	}
	g.isOpen, g.frames = true, nil
}

// holdUntilJoined makes a new attachment send nothing until admitIfJoined lets it.
func (att *attachment) holdUntilJoined() {
	att.gate = &joinGate{Link: att.link}
	att.link = att.gate
}

// isJoining reports whether the client waits for the outcome of its join hook. The session's mutex is held.
func (att *attachment) isJoining() bool { return att.gate != nil && !att.gate.isOpen }

// isJoinPending reports whether a user must wait for a join hook that can run. No hook runs while the session's upgrade
// fails, and the user's calls get that error. s.mu is held.
func (s *session) isJoinPending(tab wire.Tab) bool {
	return s.rules().hasJoinHook && s.upgrade.refusal(s) == nil && !handler.HasJoined(s.act.RecordedMembers(), tab.MemberID())
}

// mayBeRefused reports whether a join hook may yet refuse a user. Unlike isJoinPending, it includes a hook that cannot run
// at present, and the unknown hook of an app that is away. s.mu is held.
func (s *session) mayBeRefused(tab wire.Tab) bool {
	hasHook := s.w.app.Hooks().Join || s.w.app.AppHooks(s.id).Takes(handler.FromJoin)
	return hasHook && !handler.HasJoined(s.act.RecordedMembers(), tab.MemberID())
}

// admitIfJoined completes the attach of a client that has waited for its join hook, if that wait is over. It also lets
// the signals of a client pass who can no longer be refused. s.mu is held.
func (s *session) admitIfJoined(att *attachment) {
	if att.peer != nil && att.peer.IsPending() && !s.mayBeRefused(att.authenticatedTab()) {
		att.peer.Admit()
	}
	if att.isJoining() && !att.isDisconnected && !s.isJoinPending(att.authenticatedTab()) {
		att.gate.open()
		s.joinRoom(att)
	}
}

// admitJoiners lets the clients and the calls go on whose wait for a join hook is over. s.mu is held.
func (s *session) admitJoiners() {
	for _, q := range s.members() {
		s.admitIfJoined(q.att)
	}
	for r := range s.joiningCalls {
		if !s.isJoinPending(r.tab) {
			r.external.awaitsJoin = false
			s.act.holdCaller(handler.MemberOfTab(r.tab), s.w.cfg.Clock.Now())
		}
	}
}

// refuseMember ends the streams and the waiting calls of a user whose join hook has failed with the given reply. s.mu is
// held.
func (s *session) refuseMember(m handler.Member, failure *wire.Reply) {
	why := &wire.Error{Code: failure.GetCode(), Message: failure.GetMessage()}
	if why.Code != wire.Code_APPLICATION_ERROR { // clients would retry after most other codes, and the text may be confidential
		why = wire.Errorf(
			wire.Code_PERMISSION_DENIED,
			"the onJoin of the session's type has failed with %s; the logs of node and app have the reason",
			why.Code.Label(),
		)
	}
	for _, q := range s.members() {
		if q.att.authenticatedTab().MemberID() == m.ID {
			s.expelClient(q.att, why)
		}
	}
	for r := range s.joiningCalls {
		if r.tab.MemberID() == m.ID {
			r.external.awaitsJoin, r.external.joinRefusal = false, why
		}
	}
}

// awaitsJoin reports whether a request is of a user who has yet to join the session.
func (b *batch) awaitsJoin(r *request) bool {
	isOfUser := r.origin == handler.FromClient || r.origin == handler.FromStream && r.event.stream.closed == nil
	return b.hasJoinHook && isOfUser && !handler.HasJoined(b.state.RecordedMembers(), r.tab.MemberID())
}

// postponeUntilJoined makes a request wait for the join hook of its user. s.mu is held.
func (s *session) postponeUntilJoined(r *request) {
	s.act.presence.changed = true
	if r.external != nil {
		r.external.awaitsJoin = true
	} else {
		s.backOff(r, workRetry)
	}
}

// joinRefusalOf returns why the user of a call from outside the cluster cannot join the session, or nil.
func (b *batch) joinRefusalOf(r *request) *wire.Error {
	switch {
	case r.external.joinRefusal != nil || !b.awaitsJoin(r):
		return r.external.joinRefusal
	case r.tab.MemberID() == "":
		return wire.Errorf(wire.Code_BAD_REQUEST, "a call joins this session, so an anonymous caller needs the header Baton-Tab")
	case len(b.state.members) >= callersMax:
		return wire.Errorf(wire.Code_TOO_MANY, "a call joins this session, which has %d members already: call again later", callersMax)
	}
	return nil
}

// joiningCalls iterates over the calls from outside the cluster that wait for the join hook of their user. s.mu is held.
func (s *session) joiningCalls(yield func(*request) bool) {
	for _, l := range s.calls {
		for _, r := range l.pending() {
			if r.external != nil && r.external.awaitsJoin && !yield(r) {
				return
			}
		}
	}
}

// withJoiningCallers returns the attached members, and the users whose calls wait for their join hook. It does not modify
// its argument. s.mu is held.
func (s *session) withJoiningCallers(attached []handler.Member) []handler.Member {
	members := slices.Clip(attached)
	for r := range s.joiningCalls {
		if m := handler.MemberOfTab(r.tab); !slices.Contains(members, m) {
			members = append(members, m)
		}
	}
	return members
}

// holdCaller keeps a member that has called without an attachment for callerHold. The session's mutex is held.
func (a *activation) holdCaller(m handler.Member, now time.Duration) {
	if _, isRecorded := a.findMember(m.ID); !isRecorded || slices.Contains(a.cachedMembers(), m) {
		return
	}
	if a.presence.callers == nil {
		a.presence.callers = map[handler.Member]time.Duration{}
	}
	a.presence.callers[m] = now + callerHold
}
