package worker

import (
	"cmp"
	"encoding/hex"
	"slices"
	"time"

	"github.com/baton-cluster/baton/internal/wire"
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

// Member is a user that is attached to a session, with one or several clients.
type Member struct {
	ID       string // Identity, or for an anonymous client its instance in hexadecimal
	Identity string
}

func compareMembers(a, b Member) int { return cmp.Compare(a.ID, b.ID) }

// presence is an activation's progress in running join and leave hooks.
type presence struct {
	changed  bool     // the record may differ from the attached clients
	attached []Member // caches activation.attachedMembers
	// missing holds the recorded members that have not attached in this epoch. It is nil before the
	// first comparison.
	missing *missingMembers
	// refusal is the outcome of the hook with the cause refused, whose writes the log will not accept.
	refused uint64
	refusal *wire.Reply
	room    roomWait
	retryAt time.Duration // by the worker's clock
}

func memberOf(m *wire.Member) Member { return Member{ID: m.GetId(), Identity: m.GetIdentity()} }

type missingMembers struct {
	members []Member
	until   time.Duration // by the worker's clock
}

// invalidate notes that a client has detached.
func (p *presence) invalidate() { p.changed, p.attached = true, nil }

// attachedMembers returns the members that have an attachment, sorted by ID. The result is immutable.
// The session's mutex is held, or the caller runs the session's batch.
func (a *activation) attachedMembers() []Member {
	if a.presence.attached == nil {
		a.presence.attached = a.listAttachedMembers()
	}
	return a.presence.attached
}

func (a *activation) listAttachedMembers() []Member {
	members := make([]Member, 0, len(a.numbers))
	for client := range a.numbers {
		m := Member{Identity: a.clientIdentity(client)}
		if m.ID = m.Identity; m.ID == "" {
			m.ID = hex.EncodeToString([]byte(client))
		}
		members = append(members, m)
	}
	slices.SortFunc(members, compareMembers)
	return slices.Compact(members)
}

// Members returns the session's members, sorted by ID: the recorded members if the application has
// a join or leave hook, and otherwise the attached members.
func (v *View) Members() []Member {
	tracks, tx := v.w.app.Hooks().tracksMembers(), v.tx
	switch {
	case tx == nil && tracks:
		return joinedMembers(v.recorded)
	case tx == nil:
		return slices.Clone(v.members)
	}
	tx.mu.Lock()
	defer tx.mu.Unlock()
	switch {
	case tx.ended:
		return nil
	case !tracks:
		return tx.over.act.listAttachedMembers() // not cached: a query may fill the cache meanwhile
	case tx.over.member != nil:
		return joinedMembers(withMemberChange(slices.Clone(tx.over.act.members), tx.over.member, 0))
	}
	return joinedMembers(tx.over.act.members)
}

func (h Hooks) tracksMembers() bool { return h.Join || h.Leave }

// joinedMembers returns the members whose join hook has run, and whose leave hook has not.
func joinedMembers(recorded []*wire.Member) (members []Member) {
	for _, m := range recorded {
		if !m.GetJoining() {
			members = append(members, memberOf(m))
		}
	}
	return members
}

func findMember(members []*wire.Member, id string) (int, bool) {
	return slices.BinarySearchFunc(members, id, func(m *wire.Member, id string) int { return cmp.Compare(m.GetId(), id) })
}

// withMemberChange applies the change of a Write at a position to members, in place.
func withMemberChange(members []*wire.Member, c *wire.MemberChange, position uint64) []*wire.Member {
	i, found := findMember(members, c.GetMember().GetId())
	if found {
		members = slices.Delete(members, i, i+1)
	}
	if m := store.MemberAfter(c, position); m != nil {
		members = slices.Insert(members, i, m)
	}
	return members
}

// applyMemberChanges applies the member changes of a committed Write.
func (a *activation) applyMemberChanges(changes []*wire.MemberChange, position uint64) {
	if len(changes) > 0 {
		a.members = slices.Clone(a.members)
	}
	for _, c := range changes {
		a.members = withMemberChange(a.members, c, position)
	}
}

// takePresenceBatch returns a batch that runs the next pending hook or marks hooks as pending, or nil. s.mu is held.
func (s *session) takePresenceBatch() *batch {
	if s.act == nil || !s.act.presence.changed {
		return nil
	}
	p, hooks, now := &s.act.presence, s.w.app.Hooks(), s.w.cfg.Clock.Now()
	entries := s.act.members
	if p.changed = false; !hooks.tracksMembers() && len(entries) == 0 {
		return nil
	}
	var attached []Member
	if hooks.tracksMembers() { // otherwise an earlier build has left a record, which is emptied
		attached = s.act.attachedMembers()
	}
	if p.missing == nil {
		p.missing = &missingMembers{until: now + ReturnGrace}
		for _, e := range entries {
			p.missing.members = append(p.missing.members, memberOf(e))
		}
		if len(entries) > 0 {
			s.comparePresenceAfter(ReturnGrace)
		}
	}
	p.missing.members = slices.DeleteFunc(p.missing.members, func(m Member) bool { return now >= p.missing.until || slices.Contains(attached, m) })
	for _, joining := range [...]bool{false, true} {
		for _, e := range entries {
			// Nothing waits while its member is attached, because the member's calls must follow the join.
			if mayWait := !joining && !slices.Contains(attached, memberOf(e)); e.Cause != 0 && e.Joining == joining && (!mayWait || now >= p.retryAt) {
				return s.newHookBatch(e, mayWait)
			}
		}
	}
	if changes := p.markPendingHooks(entries, attached, now); len(changes) > 0 {
		return s.newPresenceBatch(&request{origin: FromJoin, method: "members", outcome: &wire.Reply{}, event: &event{}}, &presenceChange{changes: changes})
	}
	return nil
}

// markPendingHooks returns the changes that give a cause to each leave and join that the recorded members lack.
func (p *presence) markPendingHooks(recorded []*wire.Member, attached []Member, now time.Duration) (changes []*wire.MemberChange) {
	mark := func(m Member, joining bool) {
		changes = append(changes, &wire.MemberChange{Member: &wire.Member{Id: m.ID, Identity: m.Identity, Cause: newCause(), Joining: joining}})
	}
	for _, e := range recorded {
		if m := memberOf(e); e.Cause == 0 && !slices.Contains(attached, m) && !slices.Contains(p.missing.members, m) && now >= p.retryAt {
			mark(m, false)
		}
	}
	for _, m := range attached {
		if _, found := findMember(recorded, m.ID); !found {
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
	r := &request{origin: FromJoin, method: "OnJoin", cause: e.Cause, event: &event{member: memberOf(e)}}
	r.again, r.old = e.Set < s.act.first, s.act.guard.precedesIndex(e.Set>>store.PositionBits)
	if !e.Joining {
		r.origin, r.method = FromLeave, "OnLeave"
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
	r, over := b.reqs[0], newOverlay(b.act, 1)
	over.member = c.changes[0]
	w := b.invokeHandler(r, over, "member "+r.event.member.ID, r.event.member.Identity)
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
		if code = res[0].GetCode(); !b.applyResult(b.cmds[0], res[0]) {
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
