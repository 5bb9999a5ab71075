package worker

import (
	"cmp"
	"encoding/hex"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store"
)

// If the application has a join or a leave hook, a session records its members in the payload of
// presenceAlarm. The owner compares that record with the attached clients, and commits each hook
// together with the record's change. So joins and leaves alternate for each member, whatever crashes.
// An earlier commit marks the hook as pending in the record, so that all runs of the hook have one cause.
// The alarm never runs, but it is always due: a session with members is activated by every new owner,
// and does not expire before their leave hooks have run.

const (
	presenceAlarm = wire.MembersAlarm
	presenceDueUS = 1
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

// memberEntry is a wire.Presence_Member.
type memberEntry struct {
	Member
	cause   uint64
	joining bool
}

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
	switch tx := v.tx; {
	case v.w.app.Hooks().tracksMembers() && tx != nil:
		return decodeMembers(tx.findAlarm(presenceAlarm))
	case v.w.app.Hooks().tracksMembers():
		return decodeMembers(findAlarm(v.alarms, presenceAlarm))
	case tx == nil:
		return slices.Clone(v.members)
	default:
		tx.mu.Lock()
		defer tx.mu.Unlock()
		if tx.ended {
			return nil
		}
		return tx.over.act.listAttachedMembers() // not cached: a query may fill the cache meanwhile
	}
}

func (h Hooks) tracksMembers() bool { return h.Join || h.Leave }

// decodeMembers returns the members whose join hook has run, and whose leave hook has not.
func decodeMembers(a *wire.Alarm) (members []Member) {
	for _, e := range decodeMemberEntries(a) {
		if !e.joining {
			members = append(members, e.Member)
		}
	}
	return members
}

// decodeMemberEntries cannot fail: only recordMembers writes the payload.
func decodeMemberEntries(a *wire.Alarm) (entries []memberEntry) {
	record := &wire.Presence{}
	_ = proto.Unmarshal(a.GetPayload(), record)
	for _, m := range record.GetMembers() {
		entries = append(entries, memberEntry{Member{ID: m.GetId(), Identity: m.GetIdentity()}, m.GetCause(), m.GetJoining()})
	}
	return entries
}

// recordMembers returns the change that replaces the session's record of its members.
func recordMembers(entries []memberEntry) *wire.AlarmChange {
	record := &wire.Presence{}
	for _, e := range entries {
		record.Members = append(record.Members, &wire.Presence_Member{Id: e.ID, Identity: e.Identity, Cause: e.cause, Joining: e.joining})
	}
	payload, _ := proto.Marshal(record) // identities are valid UTF-8
	return &wire.AlarmChange{Name: presenceAlarm, DueUs: presenceDueUS, Payload: payload, Cancel: len(entries) == 0}
}

// takePresenceBatch returns a batch that runs the next pending hook or marks hooks as pending, or nil. s.mu is held.
func (s *session) takePresenceBatch() *batch {
	if s.act == nil || !s.act.presence.changed {
		return nil
	}
	p, hooks, now := &s.act.presence, s.w.app.Hooks(), s.w.cfg.Clock.Now()
	record := findAlarm(s.act.alarms, presenceAlarm)
	entries := decodeMemberEntries(record)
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
			p.missing.members = append(p.missing.members, e.Member)
		}
		if len(entries) > 0 {
			s.comparePresenceAfter(ReturnGrace)
		}
	}
	p.missing.members = slices.DeleteFunc(p.missing.members, func(m Member) bool { return now >= p.missing.until || slices.Contains(attached, m) })
	for _, joining := range [...]bool{false, true} {
		for i, e := range entries {
			// Nothing waits while its member is attached, because the member's calls must follow the join.
			if mayWait := !joining && !slices.Contains(attached, e.Member); e.cause != 0 && e.joining == joining && (!mayWait || now >= p.retryAt) {
				return s.newHookBatch(entries, i, mayWait, record.GetSet())
			}
		}
	}
	if entries, changed := p.markPendingHooks(entries, attached, now); changed {
		return s.newPresenceBatch(&request{origin: FromJoin, method: "members", outcome: &wire.Reply{}, event: &event{}}, &presenceChange{record: recordMembers(entries)})
	}
	return nil
}

// markPendingHooks gives a cause to each leave and join that the record lacks, and reports whether there was any.
func (p *presence) markPendingHooks(entries []memberEntry, attached []Member, now time.Duration) (_ []memberEntry, changed bool) {
	for i, e := range entries {
		if e.cause == 0 && !slices.Contains(attached, e.Member) && !slices.Contains(p.missing.members, e.Member) && now >= p.retryAt {
			entries[i].cause, changed = newCause(), true
		}
	}
	for _, m := range attached {
		if i, found := slices.BinarySearchFunc(entries, m, func(e memberEntry, m Member) int { return compareMembers(e.Member, m) }); !found {
			entries, changed = slices.Insert(entries, i, memberEntry{m, newCause(), true}), true
		}
	}
	return entries, changed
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
	record  *wire.AlarmChange // after the change
	mayWait bool              // the hook may wait until the log has room for its writes
	reply   *wire.Reply
}

// newHookBatch returns the batch of the pending hook of entries[i]. recorded is the position of the record's last change.
func (s *session) newHookBatch(entries []memberEntry, i int, mayWait bool, recorded uint64) *batch {
	e, hooks := entries[i], s.w.app.Hooks()
	r := &request{origin: FromJoin, method: "OnJoin", cause: e.cause, event: &event{member: e.Member}}
	r.again, r.old = recorded < s.act.first, s.act.guard.precedesIndex(recorded>>store.PositionBits)
	if entries[i] = (memberEntry{Member: e.Member}); !e.joining {
		r.origin, r.method, entries = FromLeave, "OnLeave", slices.Delete(entries, i, i+1)
	}
	switch p := &s.act.presence; {
	case e.joining && !hooks.Join, !e.joining && !hooks.Leave:
		r.outcome = &wire.Reply{}
	case p.refused == e.cause:
		r.outcome = p.refusal
	}
	return s.newPresenceBatch(r, &presenceChange{record: recordMembers(entries), mayWait: mayWait})
}

func (s *session) newPresenceBatch(r *request, c *presenceChange) *batch {
	r.seq, s.act.presence.changed = s.act.change, true
	return &batch{s: s, act: s.act, reqs: []*request{r}, source: c}
}

func (c *presenceChange) runHandlers(b *batch) {
	r, over := b.reqs[0], newOverlay(b.act, 1)
	over.alarms = []*wire.AlarmChange{c.record}
	w := b.invokeHandler(r, over, "member "+r.event.member.ID, r.event.member.Identity)
	if w == nil {
		return
	}
	c.reply, w.Reply, w.Base, w.Alarms = w.GetReply(), nil, r.seq, append(w.Alarms, c.record)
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
