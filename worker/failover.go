package worker

import (
	"slices"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store"
	"github.com/baton-cluster/baton/store/state"
)

// A session that has lost its owner comes to its new owner with its attachments. A client that returns goes on with its
// attachment, and the session is activated from the local replica, so an idle session costs no command. Until a client
// has returned, the activation does not count it as attached. Clients that stay away are detached when the time for
// reconnects has passed, or when a new client may need their places. See F1 to F3 in DESIGN.md.

// resumeInherited lets a client continue after a failover without a commit. If the client is still attached in the log,
// it checks the Attach command against the local replica, and returns the result that the log would give. It returns
// nil if the command must go through the log, for example because the replica may be out of date or the worker has no
// lease (F2). Only the actor calls it, so no command of the session is in flight. s.mu is held.
func (s *session) resumeInherited(att *attachment, c *wire.Attach) (res *wire.Result) {
	w := s.w
	hasOtherEpoch := s.act != nil && s.act.epoch != c.GetEpoch()
	if s.queues[att.name] != nil || hasOtherEpoch || !w.disconnected.areAwaited(c.GetEpoch()) {
		return nil
	}
	var number uint64
	w.cfg.View(func(st *state.Reader) {
		if w.lastResults.areIn(st, s.id) {
			res, number = store.ResumeInherited(st, c)
		}
	})
	if res == nil {
		return nil
	}
	w.disconnected.noteReturn()
	if !w.hasLease(c.GetOwner().GetIncarnation()) {
		return nil
	}
	att.setNumber(c.GetEpoch(), number)
	return res
}

// absentOf returns the attachments that the session kept in a failover and whose clients have not reconnected to this
// node. s.mu is held.
func (s *session) absentOf(in state.Inheritance) []state.Attachment {
	return slices.DeleteFunc(slices.Clone(in.Attachments), func(a state.Attachment) bool { return s.queues[a.Client] != nil })
}

// inheritance returns the attachments that the session kept when a failover gave it to this worker, as the local
// replica shows them.
func (s *session) inheritance(self *wire.Owner) (in state.Inheritance) {
	s.w.cfg.View(func(st *state.Reader) { in = st.Inheritance(self, s.id) })
	return in
}

// detachDisconnectedFor queues the Detach of clients that have not reconnected after a failover or an outage, ahead of a new
// client's Attach. The log cannot tell absent clients from connected ones. So it might otherwise refuse the new client,
// or evict a connected one. s.mu is held.
func (s *session) detachDisconnectedFor(att *attachment) {
	s.detachAwaitedIfFull()
	if len(s.absentOf(s.inheritance(s.w.selfAsOwner()))) > 0 {
		o := detachAbsentOp()
		o.att = att
		s.enqueueOp(o)
	}
}

// detachAbsentOp returns the operation with which the actor detaches the clients that have not reconnected after a
// failover. The session need not be active.
func detachAbsentOp() op {
	var in state.Inheritance
	var cmds []*wire.Command
	return op{
		park:  true,
		retry: true,
		build: func(s *session) []*wire.Command {
			self := s.w.selfAsOwner()
			in = s.inheritance(self)
			for _, a := range s.absentOf(in) {
				detach := &wire.Detach{Session: s.id, Epoch: in.Epoch, Owner: self, Number: a.Number}
				cmds = append(cmds, &wire.Command{Kind: &wire.Command_Detach{Detach: detach}})
			}
			return cmds
		},
		done: func(s *session, results []*wire.Result, _ error) {
			for i, res := range results {
				if s.act != nil && s.act.epoch == in.Epoch && s.applyResult(cmds[i], res) {
					s.deactivateIfIdle()
				}
			}
		},
	}
}
