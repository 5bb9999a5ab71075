package worker

import (
	"cmp"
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
//
// A member whose join hook has failed stays in the record as joining, without a cause. Handlers do not see it as a member, and it
// gets no leave hook.
//
// An app's hooks are known only while it is connected. While it is away the record stays as it is, and when it returns, or a
// deploy adds or drops the hooks, the owner compares again.

const (
	// ReturnGrace is how long a member has to attach to a session's new owner before it counts as having left.
	ReturnGrace = 15 * time.Second
	// ReconnectGrace is how long a member has to return after it has lost its connection, as a page does when it changes its node.
	ReconnectGrace = 3 * time.Second
	// RenewalGrace replaces ReconnectGrace for a member whose credentials have expired, and who must first ask their issuer.
	RenewalGrace = 15 * time.Second
	// appAwayPoll is how often a session with members checks whether its app is still expected to return.
	appAwayPoll = 10 * time.Second
	// savePoll is how often the leave hooks of an empty room check whether its app has saved the memory.
	savePoll = 10 * time.Millisecond
)

// reconnectGrace returns how long a client whose stream has ended keeps its presence and its membership. The session's
// mutex is held.
func (att *attachment) reconnectGrace() time.Duration {
	if att.hasExpired {
		return RenewalGrace
	}
	return ReconnectGrace
}

func compareMembers(a, b handler.Member) int { return cmp.Compare(a.ID, b.ID) }

// presence is an activation's progress in running join and leave hooks.
type presence struct {
	changed     bool             // the record may differ from the attached clients
	attached    []handler.Member // caches activation.cachedMembers
	appsVersion uint64           // as in handler.Hooks, at the last comparison
	// missing holds the recorded members that may still return, each with the end of its grace by the worker's clock. It is
	// nil before the first comparison.
	missing map[handler.Member]time.Duration
}

// invalidate notes that a client has attached or detached.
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

// awaitReturn keeps a recorded member from leaving until a time. The number of such members is bounded, so that they leave room
// for others in the record. The session's mutex is held.
func (a *activation) awaitReturn(m handler.Member, until time.Duration) {
	if _, isRecorded := a.findMember(m.ID); isRecorded && a.presence.missing != nil && len(a.presence.missing) < 2*wire.ClientWindowsMax {
		a.presence.missing[m] = until
	}
}

// presenceSource offers the next pending join or leave hook, or the Write that marks hooks as pending.
type presenceSource struct{}

// presenceLane separates the hooks that may wait for room from the others.
type presenceLane struct{ mayWait bool }

func (presenceSource) hasWork(s *session) bool {
	p := &s.act.presence
	return p.changed || len(p.missing) > 0
}

func (src presenceSource) offer(b *batch) {
	s, p := b.s, &b.act.presence
	if version := s.w.app.Hooks().AppsVersion; version != p.appsVersion {
		p.changed, p.appsVersion = true, version
	}
	if !src.hasWork(s) {
		return
	}
	var attached []handler.Member
	apps := s.w.app.AppHooks(s.id)
	if apps.Away || s.w.app.TracksMembers(s.id) { // otherwise an earlier build may have left members, which leave
		attached = b.act.cachedMembers()
	} else if len(b.act.members) == 0 {
		p.changed, p.missing = false, nil
		return
	}
	s.updateMissingMembers(attached)
	if !p.changed {
		return
	}
	if apps.Away { // the app's return changes the version, but the end of its token does not
		if p.changed = len(b.act.members) > 0; p.changed {
			s.wakeAfter(appAwayPoll)
		}
		return
	}
	paused := false
	for _, joining := range [...]bool{false, true} {
		for _, m := range b.act.members {
			if m.Cause == 0 || m.Joining != joining {
				continue
			}
			// Nothing waits while its member is attached, because the member's calls must follow the join.
			l := presenceLane{mayWait: !joining && !slices.Contains(attached, handler.MemberOf(m))}
			if !joining && s.isSavingMemory() {
				s.wakeAfter(savePoll)
			} else if s.isReady(l) {
				b.add(s.newHookRequest(m, l, apps))
				return
			}
			paused = true
		}
	}
	changes := p.markPendingHooks(&b.act.committed, attached)
	p.changed = paused || len(changes) > 0
	if len(changes) > 0 {
		b.add(&request{
			work: memberChanges(changes), lane: presenceLane{}, policy: &joinPolicy,
			origin: handler.FromJoin, method: "members", seq: b.act.change, outcome: &wire.Reply{}, event: &event{},
		})
	}
}

// updateMissingMembers drops the missing members that have returned, or whose grace has ended. s.mu is held.
func (s *session) updateMissingMembers(attached []handler.Member) {
	p, now := &s.act.presence, s.w.cfg.Clock.Now()
	if p.missing == nil {
		p.missing = map[handler.Member]time.Duration{}
		for _, m := range s.act.members {
			p.missing[handler.MemberOf(m)] = now + ReturnGrace
		}
	}
	for m, until := range p.missing {
		switch {
		case now >= until:
			delete(p.missing, m)
			p.changed = true
		case p.changed && slices.Contains(attached, m):
			delete(p.missing, m)
		default:
			s.wakeAfter(until - now)
		}
	}
}

// markPendingHooks returns the changes that give a cause to each leave and join that the recorded members lack. A member whose
// join has failed is removed without a hook.
func (p *presence) markPendingHooks(recorded *committed, attached []handler.Member) (changes []*wire.MemberChange) {
	mark := func(m handler.Member, joining bool) {
		changes = append(
			changes,
			&wire.MemberChange{Member: &wire.Member{Id: m.ID, Identity: m.Identity, Cause: handler.NewCause(), Joining: joining}},
		)
	}
	for _, e := range recorded.members {
		switch m := handler.MemberOf(e); {
		case e.Cause != 0 || slices.Contains(attached, m) || p.missing[m] != 0:
		case e.Joining:
			changes = append(changes, &wire.MemberChange{Member: &wire.Member{Id: m.ID}, Delete: true})
		default:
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

// newHookRequest returns the request for the pending hook of a member.
func (s *session) newHookRequest(m *wire.Member, l presenceLane, apps handler.AppHooks) *request {
	r := &request{
		work: memberChanges{{Member: &wire.Member{Id: m.Id, Identity: m.Identity}, Delete: !m.Joining}}, lane: l, policy: &joinPolicy,
		origin: handler.FromJoin, method: "OnJoin", seq: m.Cause, event: &event{member: handler.MemberOf(m)},
		again: m.Set < s.act.first, old: s.act.guard.precedesIndex(m.Set >> store.PositionBits),
	}
	if !m.Joining {
		r.origin, r.method = handler.FromLeave, "OnLeave"
	}
	if l.mayWait {
		r.policy = &hookPolicy
	}
	r.event.inApp = apps.Takes(r.origin)
	if hooks := s.w.app.Hooks(); !r.event.inApp && (m.Joining && !hooks.Join || !m.Joining && !hooks.Leave) {
		r.outcome = &wire.Reply{}
	}
	return r
}

// memberChanges commit together with the request's hook, if it has one. It implements work.
type memberChanges []*wire.MemberChange

func (c memberChanges) run(b *batch, r *request) (*wire.Write, error) {
	b.over.ChangeMember(c[0])
	w, err := b.invokeHandler(r, "member "+r.event.member.ID, r.event.member.Identity)
	if err != nil {
		return nil, err
	}
	w.Members = c
	if r.origin == handler.FromJoin && r.outcome == nil && w.GetReply().GetCode() != wire.Code_OK && b.s.w.recordsFailedJoins() {
		w.Members = memberChanges{{Member: &wire.Member{Id: r.event.member.ID, Identity: r.event.member.Identity, Joining: true}}}
	}
	return w, nil
}

// recordsFailedJoins reports whether all owners understand the record of a failed join. For an owner of feature level 1, the
// member's calls would wait for ever.
func (w *Worker) recordsFailedJoins() (ok bool) {
	w.cfg.View(func(st *store.Reader) { ok = st.FeatureLevel() >= 2 })
	return ok
}

func (memberChanges) finish(b *batch, r *request, _ *wire.Result, err error) {
	w := b.s.w
	if err == nil && r.reply.GetCode() != wire.Code_OK {
		w.counters.add(HookFailed)
		w.cfg.Logger.Error(
			"a hook failed",
			"hook",
			r.method,
			"session",
			b.s.id,
			"member",
			r.event.member.ID,
			"code",
			r.reply.GetCode().Label(),
			"err",
			r.reply.GetMessage(),
		)
	}
}
