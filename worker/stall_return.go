package worker

import (
	"github.com/baton-cluster/baton/internal/wire"
)

// A stream that ends during a stall, or soon after it, has probably ended because of the stall. Its client has not left.
// A Detach and a new Attach would cost two commands while the log is behind, and the TTL would run in between. So the
// client stays attached, in the log and in the activation, like a client whose lost connection has not been noticed yet.
// When it returns, its new stream takes over the attachment. If it does not, disconnectedClients detaches it. See F4 in DESIGN.md.

// isAfterDelay reports whether results from the log are overdue, or were overdue or the process was paused within the
// time aftermath. A stream that ends now has then probably ended for that reason, and not because its client left.
func (w *Worker) isAfterDelay() bool {
	return w.progress.wasDelayedWithin(w.cfg.Clock.Now(), aftermath)
}

// keepAttachment decides whether a client whose stream has ended stays attached. It does if the stream probably ended
// because the log did not answer. keepAttachment then starts the wait for the client's return, and reports true. s.mu
// is held.
func (s *session) keepAttachment(att *attachment) bool {
	q := s.queueOf(att)
	if q == nil || q.leaving || att.listens || !s.mayHaveStalled(att) {
		return false
	}
	att.awaited = true
	s.w.disconnected.expectClient(s.id, att)
	return true
}

// mayHaveStalled reports whether a stall of the log may be the reason why an attachment's stream has ended. s.mu is held.
func (s *session) mayHaveStalled(att *attachment) bool { return att.awaited || s.w.isAfterDelay() }

// takeOverAttachment lets a client's new stream continue the attachment of its former stream without an Attach command,
// after an outage of the log (F4). It reports false if that is not safe, and the client must attach through the log.
// Only the actor calls it, so no command of the session is in flight. s.mu is held.
func (s *session) takeOverAttachment(att *attachment, f *wire.AttachReq, loc *wire.Location) bool {
	q := s.queues[att.name]
	if q == nil || q.leaving || s.service() != serviceServing || !s.mayHaveStalled(q.att) {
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
		s.w.disconnected.noteReturn()
	}
	att.setNumber(former.epoch, former.number)
	return true
}

// hasRoleOf reports whether two attachments have the same user and tab, the same guest flag and the same kind of
// credentials. The log's approval of the former attachment then holds for the new one too.
func (a *attachment) hasRoleOf(former *attachment) bool {
	return a.authenticatedTab() == former.authenticatedTab() && a.guest == former.guest &&
		(a.grant.GetLogin() == nil) == (former.grant.GetLogin() == nil)
}

// detachAwaitedIfFull frees places for a new client if the session has as many attachments as it may. It detaches the
// clients whose streams ended in an outage of the log, and that have not reconnected. s.mu is held.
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
