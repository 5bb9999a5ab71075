package worker

import (
	"cmp"
	"encoding/hex"
	"slices"
	"time"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/internal/worker/handler"
	"github.com/baton-cluster/baton/store"
)

// If the application has a join or a leave hook, a session records its members. The owner compares them with the
// attached clients, and commits each hook together with the member's change. So joins and leaves alternate for each
// member, whatever crashes. An earlier commit marks the hook as pending, so that all runs of the hook have one cause.
// A session with members is activated by every new owner, and does not expire before their leave hooks have run.

const (
	// ReturnGrace is how long a member has to attach to a session's new owner before it counts as
	// having left.
	ReturnGrace = 15 * time.Second
)

func compareMembers(a, b handler.Member) int { return cmp.Compare(a.ID, b.ID) }

// presence is an activation's progress in running join and leave hooks.
type presence struct {
	changed  bool             // the record may differ from the attached clients
	attached []handler.Member // caches activation.cachedMembers
	// missing holds the recorded members that have not attached in this epoch. It is nil before the
	// first comparison.
	missing *missingMembers
	// refusal is the outcome of the hook with the cause refused, whose writes the log will not accept.
	refused uint64
	refusal *wire.Reply
	room    roomWait
	retryAt time.Duration // by the worker's clock
}

type missingMembers struct {
	members []handler.Member
	until   time.Duration // by the worker's clock
}

// invalidate notes that a client has detached.
func (p *presence) invalidate() { p.changed, p.attached = true, nil }

// cachedMembers is AttachedMembers with a cache. The result is immutable. The session's mutex is held.
func (a *activation) cachedMembers() []handler.Member {
	if a.presence.attached == nil {
		a.presence.attached = a.AttachedMembers()
	}
	return a.presence.attached
}

// AttachedMembers implements handler.State. It does not use the cache, which a query may fill while a handler runs.
func (a *activation) AttachedMembers() []handler.Member {
	members := make([]handler.Member, 0, len(a.numbers))
	for client := range a.numbers {
		m := handler.Member{Identity: a.clientIdentity(client)}
		if m.ID = m.Identity; m.ID == "" {
			m.ID = hex.EncodeToString([]byte(client))
		}
		members = append(members, m)
	}
	slices.SortFunc(members, compareMembers)
	return slices.Compact(members)
}

// takePresenceBatch returns a batch that runs the next pending hook or marks hooks as pending, or nil. s.mu is held.
func (s *session) takePresenceBatch() *batch {
	if s.act == nil || !s.act.presence.changed {
		return nil
	}
	p, hooks, now := &s.act.presence, s.w.app.Hooks(), s.w.cfg.Clock.Now()
	entries := s.act.members
	if p.changed = false; !hooks.TracksMembers() && len(entries) == 0 {
		return nil
	}
	var attached []handler.Member
	if hooks.TracksMembers() { // otherwise an earlier build has left a record, which is emptied
		attached = s.act.cachedMembers()
	}
	if p.missing == nil {
		p.missing = &missingMembers{until: now + ReturnGrace}
		for _, e := range entries {
			p.missing.members = append(p.missing.members, handler.MemberOf(e))
		}
		if len(entries) > 0 {
			s.comparePresenceAfter(ReturnGrace)
		}
	}
	p.missing.members = slices.DeleteFunc(p.missing.members, func(m handler.Member) bool { return now >= p.missing.until || slices.Contains(attached, m) })
	for _, joining := range [...]bool{false, true} {
		for _, e := range entries {
			// Nothing waits while its member is attached, because the member's calls must follow the join.
			if mayWait := !joining && !slices.Contains(attached, handler.MemberOf(e)); e.Cause != 0 && e.Joining == joining && (!mayWait || now >= p.retryAt) {
				return s.newHookBatch(e, mayWait)
			}
		}
	}
	if changes := p.markPendingHooks(&s.act.committed, attached, now); len(changes) > 0 {
		return s.newPresenceBatch(&request{origin: handler.FromJoin, method: "members", outcome: &wire.Reply{}, event: &event{}}, &presenceChange{changes: changes})
	}
	return nil
}

// markPendingHooks returns the changes that give a cause to each leave and join that the recorded members lack.
func (p *presence) markPendingHooks(recorded *committed, attached []handler.Member, now time.Duration) (changes []*wire.MemberChange) {
	mark := func(m handler.Member, joining bool) {
		changes = append(changes, &wire.MemberChange{Member: &wire.Member{Id: m.ID, Identity: m.Identity, Cause: handler.NewCause(), Joining: joining}})
	}
	for _, e := range recorded.members {
		if m := handler.MemberOf(e); e.Cause == 0 && !slices.Contains(attached, m) && !slices.Contains(p.missing.members, m) && now >= p.retryAt {
			mark(m, false)
		}
	}
	for _, m := range attached {
		if _, found := recorded.findMember(m.ID); !found {
			mark(m, true)
		}
	}
	return changes
}

// comparePresenceAfter has the session compare its members with the record again after d.
func (s *session) comparePresenceAfter(d time.Duration) {
	s.w.cfg.Clock.AfterFunc(d, func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		if s.act != nil {
			s.act.presence.changed = true
			s.wakeActor()
		}
	})
}

// presenceChange is one change of the record, with its hook if it has one. It implements batchSource.
type presenceChange struct {
	changes []*wire.MemberChange
	mayWait bool // the hook may wait until the log has room for its writes
	reply   *wire.Reply
}

// newHookBatch returns the batch of the pending hook of a member.
func (s *session) newHookBatch(e *wire.Member, mayWait bool) *batch {
	hooks := s.w.app.Hooks()
	r := &request{origin: handler.FromJoin, method: "OnJoin", cause: e.Cause, event: &event{member: handler.MemberOf(e)}}
	r.again, r.old = e.Set < s.act.first, s.act.guard.precedesIndex(e.Set>>store.PositionBits)
	if !e.Joining {
		r.origin, r.method = handler.FromLeave, "OnLeave"
	}
	switch p := &s.act.presence; {
	case e.Joining && !hooks.Join, !e.Joining && !hooks.Leave:
		r.outcome = &wire.Reply{}
	case p.refused == e.Cause:
		r.outcome = p.refusal
	}
	change := &wire.MemberChange{Member: &wire.Member{Id: e.Id, Identity: e.Identity}, Delete: !e.Joining}
	return s.newPresenceBatch(r, &presenceChange{changes: []*wire.MemberChange{change}, mayWait: mayWait})
}

func (s *session) newPresenceBatch(r *request, c *presenceChange) *batch {
	r.seq, s.act.presence.changed = s.act.change, true
	return &batch{s: s, act: s.act, reqs: []*request{r}, source: c}
}

func (c *presenceChange) runHandlers(b *batch) {
	r := b.reqs[0]
	b.over.ChangeMember(c.changes[0])
	w := b.invokeHandler(r, "member "+r.event.member.ID, r.event.member.Identity)
	if w == nil {
		return
	}
	c.reply, w.Reply, w.Origin, w.Members = w.GetReply(), nil, &wire.Write_Hook{Hook: &wire.HookOrigin{}}, c.changes
	b.addWrite(w)
}

func (c *presenceChange) handleResults(b *batch, res []*wire.Result, err error) {
	s, p, r := b.s, &b.act.presence, b.reqs[0]
	code := wire.CodeOf(err)
	if err == nil {
		if code = res[0].GetCode(); !b.applyResult(b.reqs[0], b.cmds[0], res[0]) {
			return
		}
	}
	switch {
	case s.act != b.act:
	case code == wire.Code_SHUTTING_DOWN:
		s.deactivate(code, shutdownMessage)
	case code == wire.Code_OK:
		if p.refusal, p.room = nil, (roomWait{}); c.reply.GetCode() != wire.Code_OK {
			s.w.counters.add(HookFailed)
			s.w.cfg.Logger.Error("a hook failed", "hook", r.method, "session", s.id, "member", r.event.member.ID, "code", c.reply.GetCode().Label(), "err", c.reply.GetMessage())
		}
		if !s.stale {
			s.sendAllPushes()
		}
	case code == wire.Code_SEQ_MISMATCH: // the activation is rebuilt, and the hook runs again
	case err == nil && r.outcome == nil && (!c.mayWait || !p.room.shouldWait(code, s.w.cfg.Clock.Now())):
		p.refused, p.refusal = r.cause, &wire.Reply{Code: code, Message: refusalMessage(code)}
	default: // the session's other work continues meanwhile
		p.retryAt, p.changed = s.w.cfg.Clock.Now()+alarmRetry, c.mayWait
		s.comparePresenceAfter(alarmRetry)
	}
}
