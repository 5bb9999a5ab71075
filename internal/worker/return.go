package worker

import (
	"github.com/baton-cluster/baton/internal/wire"
)

// A stream that ends during a stall, or soon after it, has probably ended because of the stall. Its client has not left.
// A Detach and a new Attach would cost two commands while the log is behind, and the TTL would run in between. So the
// client stays attached, in the log and in the activation, like a client whose lost connection has not been noticed yet.
// When it returns, its new stream takes over the attachment. If it does not, absentees detaches it. See F4 in DESIGN.md.

// isAfterDelay reports whether the worker is delayed, or has been so recently that streams may still end because of it.
func (w *Worker) isAfterDelay() bool {
	return w.progress.wasDelayedWithin(w.cfg.Clock.Now(), aftermath)
}

// keepAttachment reports whether the client of a stream that has ended stays attached, and then begins the wait for it.
// s.mu is held.
func (s *session) keepAttachment(att *attachment) bool {
	q := s.queues[att.name]
	if q == nil || q.att != att || q.leaving || att.listens || !att.awaited && !s.w.isAfterDelay() {
		return false
	}
	att.awaited = true
	s.w.streams.DisconnectLinks(s.id, att.name, wire.Code_RETRY, "the client's connection was lost")
	s.w.absentees.expectClient(s.id, att)
	return true
}

// takeOverAttachment gives att the number of its client's former stream, and reports true, if the client may go on without
// an Attach (F4). It is called in the actor's turn, so no command of the session is in flight. s.mu is held.
func (s *session) takeOverAttachment(att *attachment, f *wire.AttachReq, loc *wire.Location) bool {
	q := s.queues[att.name]
	if q == nil || q.leaving || s.service() != serviceServing || !q.att.awaited && !s.w.isAfterDelay() {
		return false
	}
	former := q.att
	isCurrent := f.GetEpoch() == s.act.epoch && loc.GetEpoch() == s.act.epoch && s.act.numbers[att.name] == former.number
	if !isCurrent || att.fresh || !att.hasRoleOf(former) || !s.w.hasLease(s.act.owner.GetIncarnation()) {
		return false
	}
	if !s.w.access.isGrantValid(s.id, att.grant) || !s.act.admitsLogin(att.grant) {
		return false
	}
	if former.awaited {
		s.w.absentees.noteReturn()
	}
	att.setNumber(former.epoch, former.number)
	return true
}

// hasRoleOf reports whether the log would judge the Attach of a as it has judged that of former.
func (a *attachment) hasRoleOf(former *attachment) bool {
	return a.authenticatedTab() == former.authenticatedTab() && a.guest == former.guest &&
		(a.grant.GetLogin() == nil) == (former.grant.GetLogin() == nil)
}

// detachAwaitedIfFull detaches the awaited clients of a session that has no place for a new client. s.mu is held.
func (s *session) detachAwaitedIfFull() {
	if s.act == nil || len(s.act.numbers) < wire.ClientWindowsMax {
		return
	}
	for _, q := range s.members() {
		if q.att.awaited {
			s.enqueueOp(detachOp(q.att, false))
		}
	}
}
