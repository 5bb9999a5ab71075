package worker

import (
	"cmp"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
	"github.com/baton-cluster/baton/worker/handler"
)

// If the application has a join or a leave hook, a session records its members. The owner compares them with the
// attached clients, and commits each hook together with the member's change. So joins and leaves alternate for each
// member, whatever crashes. An earlier commit marks the hook as pending, so that all runs of the hook have one cause.
// A session with members is activated by every new owner, and does not expire before their leave hooks have run.
//
// A join hook that fails refuses its member; see member_join.go. A leave hook that fails is retried until its member returns.
//
// An app's hooks are known only while it is connected. While it is away nobody joins and leaves stay pending. When it returns, or a
// deploy adds or drops the hooks, the owner compares again.

const (
	// ReturnGrace is how long a member has to attach again, after a reload or at a new owner, before it counts as having left.
	ReturnGrace = 15 * time.Second
	// ReconnectGrace is how long a client keeps its presence after it has lost its connection, as when it changes its node.
	ReconnectGrace = 3 * time.Second
	// RenewalGrace is the same for a client whose credentials have expired, and that must first get new ones.
	RenewalGrace = 15 * time.Second
	// appAwayPoll is how often a session with members checks again whether to run join and leave hooks, while the app
	// that has those hooks is disconnected.
	appAwayPoll = 10 * time.Second
	// savePoll is how often a session whose last member has left checks whether its app has committed the state that it
	// kept in memory. The leave hooks wait for that.
	savePoll = 10 * time.Millisecond
)

// reconnectGrace returns how long a client whose stream has ended keeps its presence. The session's mutex is held.
func (att *attachment) reconnectGrace() time.Duration {
	if att.hasExpired {
		return RenewalGrace
	}
	return ReconnectGrace
}

func compareMembers(a, b handler.Member) int { return cmp.Compare(a.ID, b.ID) }

// presence tracks which join and leave hooks an activation may still have to run. It has nothing to do with the
// presence values that clients share through package room.
type presence struct {
	changed     bool             // join or leave hooks may be due
	attached    []handler.Member // caches activation.cachedMembers; nil after an attach or a detach
	appsVersion uint64           // the value of Hooks.AppsVersion when hooks were last looked for
	// missing holds the members that have joined, are not connected, and may still reconnect without a leave hook. The
	// value is the deadline for that, on the worker's clock. The map is nil until the activation first looks for due
	// hooks.
	missing map[handler.Member]time.Duration
	// callers holds the members that have called without an attachment, with the time until which that keeps them members.
	callers map[handler.Member]time.Duration
	// isHeldByStream is set if some member stays only because it has an open stream.
	isHeldByStream bool
	// expelled holds the members that a handler has expelled, until their leave is pending.
	expelled map[string]bool
}

// invalidate notes that a client has attached or detached, so that the actor checks whether a join or leave hook is
// due.
func (p *presence) invalidate() { p.changed, p.attached = true, nil }

// cachedMembers returns the attached members, sorted by id. The result is immutable. The session's mutex is held.
func (a *activation) cachedMembers() []handler.Member {
	if a.presence.attached == nil {
		a.presence.attached = a.listAttachedMembers()
	}
	return a.presence.attached
}

func (a *activation) listAttachedMembers() []handler.Member {
	members := make([]handler.Member, 0, len(a.numbers))
	for client := range a.numbers {
		if win := a.windows[client]; win != nil {
			members = append(members, handler.MemberOfTab(wire.Tab{ID: win.tab, Identity: win.identity}))
		}
	}
	slices.SortFunc(members, compareMembers)
	return slices.Compact(members)
}

// awaitReturn delays the leave hook of a member that has lost its connection, until the given time on the worker's
// clock. Only a bounded number of members is awaited, so that they do not fill the session's list of members. The
// session's mutex is held.
func (a *activation) awaitReturn(m handler.Member, until time.Duration) {
	if _, isRecorded := a.findMember(m.ID); isRecorded && a.presence.missing != nil && len(a.presence.missing) < 2*wire.ClientWindowsMax {
		a.presence.missing[m] = until
	}
}

// noteExpelled stops waiting for the return of the given users. The session's mutex is held.
func (a *activation) noteExpelled(users []string) {
	p := &a.presence
	for _, user := range users {
		m := handler.MemberOfTab(wire.Tab{Identity: user})
		if _, isRecorded := a.findMember(m.ID); !isRecorded {
			continue
		}
		if p.expelled == nil {
			p.expelled = map[string]bool{}
		}
		p.expelled[m.ID], p.changed = true, true
		delete(p.missing, m)
	}
}

// presenceSource is the workSource for join and leave hooks. It compares the attached clients with the members that the
// session has recorded. It first offers a Write that marks the due hooks as pending, and then the hooks one by one.
type presenceSource struct{}

// presenceLane is the key under which join and leave hooks back off after a failure. Each leave hook has
// its own key, so that it delays no other hook.
type presenceLane struct{ leavingMember string }

func (presenceSource) hasWork(s *session) bool {
	p := &s.act.presence
	return p.changed || len(p.missing)+len(p.callers) > 0
}

func (src presenceSource) offer(b *batch) {
	s, p := b.s, &b.act.presence
	if version := s.w.app.Hooks().AppsVersion; version != p.appsVersion {
		p.changed, p.appsVersion = true, version
	}
	if !src.hasWork(s) {
		return
	}
	if p.changed {
		s.admitJoiners()
	}
	var attached []handler.Member
	apps := s.w.app.AppHooks(s.id)
	if apps.Away || s.w.app.TracksMembers(s.id) { // otherwise an earlier build may have left members, which leave
		attached = b.act.cachedMembers()
	} else if len(b.act.members) == 0 {
		p.changed, p.missing, p.callers = false, nil, nil
		return
	}
	s.updateMissingMembers(attached)
	if !p.changed {
		return
	}
	changes := p.markPendingHooks(&b.act.committed, s.withJoiningCallers(attached), !apps.Away, apps.Leave || s.w.app.Hooks().Leave)
	if len(changes) > 0 {
		isAdded := b.add(&request{
			work: memberChanges(changes), lane: presenceLane{}, policy: &joinPolicy,
			origin: handler.FromJoin, method: "members", seq: b.act.change, outcome: &wire.Reply{}, event: &event{},
		})
		if !isAdded { // a leave may make the space that the changes need
			b.offerPendingHook(apps)
		}
		return
	}
	p.changed = b.offerPendingHook(apps)
	if apps.Away && len(b.act.members)+len(attached) > 0 { // the app's return changes the version, but the end of its token does not
		p.changed = true
		s.wakeAfter(appAwayPoll)
	}
}

// offerPendingHook offers the first join or leave hook that can run, leaves first. It reports whether any hook is pending that
// has no retry timer. s.mu is held.
func (b *batch) offerPendingHook(apps handler.AppHooks) (isPending bool) {
	leaveAwaitsApp := false // it may free the seat that a join needs
	for _, joining := range [...]bool{false, true} {
		for _, m := range b.act.members {
			if m.Cause == 0 || m.Joining != joining {
				continue
			}
			if retry := b.act.Timer(wire.RetryTimer(wire.RetryOfLeave, m.Id)); retry != nil {
				leaveAwaitsApp = leaveAwaitsApp || b.s.awaitsApp(laneOfTimer(retry))
				continue
			}
			leaveAwaitsApp = leaveAwaitsApp || b.s.awaitsApp(presenceLane{m.Id})
			isPending = true
			switch {
			case joining && (apps.Away || leaveAwaitsApp):
			case !joining && b.s.isSavingMemory():
				b.s.wakeAfter(savePoll)
			case b.add(b.s.newHookRequest(m, apps)):
				return true
			}
		}
	}
	return isPending
}

// updateMissingMembers stops waiting for the members without a connection that have got one, or whose time is
// over, and sets the actor's timer for the others. Its first call gives all recorded members ReturnGrace to reach this
// owner. s.mu is held.
func (s *session) updateMissingMembers(attached []handler.Member) {
	p, now := &s.act.presence, s.w.cfg.Clock.Now()
	if p.missing == nil {
		p.missing = map[handler.Member]time.Duration{}
		for _, m := range s.act.members {
			p.missing[handler.MemberOf(m)] = now + ReturnGrace
		}
	}
	for _, awaited := range [...]map[handler.Member]time.Duration{p.missing, p.callers} {
		for m, until := range awaited {
			switch {
			case now >= until:
				delete(awaited, m)
				p.changed = true
			case p.changed && slices.Contains(attached, m):
				delete(awaited, m)
			default:
				s.wakeAfter(until - now)
			}
		}
	}
}

// markPendingHooks compares a session's recorded members with its attached members, and returns the changes that mark a
// join or leave hook as pending for each difference. Each change has a random number from which the hook's idempotency
// key derives. A member stays without an attachment while it is awaited, or has an open stream. A member's return
// cancels its pending leave, unless it was expelled: then the join hook must decide anew.
func (p *presence) markPendingHooks(
	recorded *committed,
	attached []handler.Member,
	mayJoin, hasLeaveHook bool,
) (changes []*wire.MemberChange) {
	mark := func(m handler.Member, joining bool) {
		member := &wire.Member{Id: m.ID, Identity: m.Identity, Cause: handler.NewCause(), Joining: joining}
		if !joining {
			member.WasExpelled, member.NeedsHook = p.expelled[m.ID], hasLeaveHook
		}
		changes = append(changes, &wire.MemberChange{Member: member})
	}
	p.isHeldByStream = false
	for _, e := range recorded.members {
		switch m := handler.MemberOf(e); {
		case e.WasExpelled:
			delete(p.expelled, m.ID)
		case e.Joining:
		case e.Cause != 0 && p.expelled[m.ID]:
			expelled := proto.CloneOf(e)
			expelled.WasExpelled = true
			changes = append(changes, &wire.MemberChange{Member: expelled})
		case e.Cause != 0 && slices.Contains(attached, m):
			changes = append(changes, &wire.MemberChange{Member: &wire.Member{Id: m.ID, Identity: m.Identity}})
		case e.Cause != 0:
		case slices.Contains(attached, m) || p.missing[m] != 0 || p.callers[m] != 0:
		case recorded.hasOpenStream(m):
			p.isHeldByStream = true
		default:
			mark(m, false)
		}
	}
	for _, m := range attached {
		if _, found := recorded.findMember(m.ID); !found && mayJoin {
			mark(m, true)
		}
	}
	return changes
}

// hasOpenStream reports whether a tab of the member has a stream that is not closed.
func (c *committed) hasOpenStream(m handler.Member) bool {
	return slices.ContainsFunc(c.timers, func(t *wire.Timer) bool {
		stream := t.GetState().GetStream()
		return stream != nil && stream.GetEnd() == nil && stream.Client().MemberID() == m.ID
	})
}

// newHookRequest returns the request that runs a member's pending join or leave hook.
func (s *session) newHookRequest(m *wire.Member, apps handler.AppHooks) *request {
	r := &request{
		work: memberChanges{
			{Member: &wire.Member{Id: m.Id, Identity: m.Identity}, Delete: !m.Joining},
		},
		lane:     presenceLane{},
		policy:   &joinPolicy,
		origin:   handler.FromJoin,
		method:   "OnJoin",
		seq:      m.Cause,
		event:    &event{member: handler.MemberOf(m)},
		again:    m.Set < s.act.first,
		old:      s.act.guard.precedesIndex(m.Set >> state.PositionBits),
		causedBy: wire.UserKey(m.Identity),
	}
	if !m.Joining {
		r.origin, r.method = handler.FromLeave, "OnLeave"
		r.lane, r.policy = presenceLane{m.Id}, &workPolicy
	}
	r.event.inApp = apps.Takes(r.origin)
	hooks := s.w.app.Hooks()
	hasLocalHook := hooks.Leave
	if m.Joining {
		hasLocalHook = hooks.Join
	}
	switch {
	case r.event.inApp, hasLocalHook:
	case m.NeedsHook:
		r.outcome = replyHookRemoved
	default:
		r.outcome = &wire.Reply{}
	}
	return r
}

// memberChanges holds changes to a session's recorded members. It implements work: the changes are committed in the
// same Write as the effects of the join or leave hook, if the request has one.
type memberChanges []*wire.MemberChange

func (c memberChanges) run(b *batch, r *request) (*wire.Write, error) {
	b.over.ChangeMember(c[0])
	w, err := b.invokeHandler(r, "member "+r.event.member.ID, r.event.member.Identity)
	if err != nil {
		return nil, err
	}
	if r.origin == handler.FromLeave && !r.hasEnded(w.GetReply()) {
		return w, b.updateRetryTimer(r, w, wire.RetryTimer(wire.RetryOfLeave, r.event.member.ID), false)
	}
	w.Members = c
	for _, change := range c {
		if m := change.GetMember(); m.GetCause() == 0 { // it has left, or has returned
			_ = b.updateRetryTimer(r, w, wire.RetryTimer(wire.RetryOfLeave, m.GetId()), true)
		}
	}
	if r.origin == handler.FromJoin && r.outcome == nil && w.GetReply().GetCode() != wire.Code_OK {
		w.Members = memberChanges{{Member: &wire.Member{Id: r.event.member.ID}, Delete: true}}
	}
	return w, nil
}

func (memberChanges) finish(b *batch, r *request, _ *wire.Result, err error) {
	w, code := b.s.w, r.reply.GetCode()
	b.act.presence.changed = true
	if err == errTooManyRetries {
		b.s.pauseFor(r.lane, workRetryMax)
	}
	if err != nil || code == wire.Code_OK {
		return
	}
	if r.origin == handler.FromLeave {
		w.counters.add(HookFailed)
		return
	}
	b.s.refuseMember(r.event.member, r.reply)
	if code == wire.Code_APPLICATION_ERROR {
		return
	}
	w.counters.add(HookFailed)
	w.cfg.Logger.Error(
		"a hook failed",
		"hook", r.method,
		"session", b.s.id,
		"member", r.event.member.ID,
		"code", code.Label(),
		"err", r.reply.GetMessage(),
	)
}
