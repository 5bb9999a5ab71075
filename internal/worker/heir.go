package worker

import (
	"slices"
	"sync/atomic"

	"github.com/cespare/xxhash/v2"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store"
	"github.com/baton-cluster/baton/store/state"
)

// A session that has lost its owner comes to its heir with its attachments. A client that returns goes on with its
// attachment, and the session is activated from the local replica, so an idle session costs no command. Until a client
// has returned, the activation does not count it as attached. Clients that stay away are detached when the time for
// reconnects has passed, or when a new client may need their places. See F1 to F3 in DESIGN.md.

// lastResults holds, for each session, a log index at or above that of the last result which this worker has got for it.
// Sessions share places, so it needs no cleaning.
type lastResults [4096]atomic.Uint64

func (l *lastResults) of(session string) *atomic.Uint64 {
	return &l[xxhash.Sum64String(session)%uint64(len(l))]
}

// record notes the results of commands, which are all of one session, or of none.
func (l *lastResults) record(cmds []*wire.Command, res []*wire.Result) {
	session := cmds[0].GetWrite().GetSession()
	if session == "" {
		session = cmds[0].Session()
	}
	last, index := l.of(session), res[len(res)-1].GetPosition()>>store.PositionBits
	for old := last.Load(); old < index && !last.CompareAndSwap(old, index); {
		old = last.Load()
	}
}

// resumeInherited returns a result that stands for that of an Attach, if the client has an inherited attachment, and the
// replica shows the session as the log has it (F2). Otherwise it returns nil. It is called in the actor's turn, so no command
// of the session is in flight. s.mu is held.
func (s *session) resumeInherited(att *attachment, c *wire.Attach) (res *wire.Result) {
	w := s.w
	if s.queues[att.name] != nil || s.act != nil && s.act.epoch != c.GetEpoch() || !w.absentees.areAwaited(c.GetEpoch()) {
		return nil
	}
	var number uint64
	w.cfg.View(func(st *store.Reader) {
		if st.Index() >= w.lastResults.of(s.id).Load() {
			res, number = store.ResumeInherited(st, c)
		}
	})
	if res == nil {
		return nil
	}
	w.absentees.noteReturn()
	if !w.hasLease(c.GetOwner().GetIncarnation()) {
		return nil
	}
	att.setNumber(c.GetEpoch(), number)
	return res
}

// omitAbsentClients removes from the activation the inherited attachments whose clients may still return. s.mu is held.
func (s *session) omitAbsentClients() {
	if !s.w.absentees.areAwaited(s.act.epoch) {
		return
	}
	for client, number := range s.act.numbers {
		if wire.IsInherited(number) && s.queues[client] == nil {
			delete(s.act.numbers, client)
		}
	}
}

// absentOf returns the inherited attachments whose clients have no stream. s.mu is held.
func (s *session) absentOf(in state.Inheritance) []state.Attachment {
	return slices.DeleteFunc(slices.Clone(in.Attachments), func(a state.Attachment) bool { return s.queues[a.Client] != nil })
}

// inheritance returns the session's inherited attachments, as the local replica shows them.
func (s *session) inheritance(self *wire.Owner) (in state.Inheritance) {
	s.w.cfg.View(func(st *store.Reader) { in = st.Inheritance(self, s.id) })
	return in
}

// makeRoomFor detaches the absent clients before a new client attaches. The log would take them for present ones, and
// refuse the new client or evict a present one. s.mu is held.
func (s *session) makeRoomFor(att *attachment) {
	s.detachAwaitedIfFull()
	if len(s.absentOf(s.inheritance(s.w.selfAsOwner()))) > 0 {
		o := detachAbsentOp()
		o.att = att
		s.enqueueOp(o)
	}
}

// detachAbsentOp returns the operation that ends the inherited attachments whose clients have not returned. It needs no
// activation.
func detachAbsentOp() op {
	var in state.Inheritance
	var absent []state.Attachment
	return op{
		park:  true,
		retry: true,
		build: func(s *session) (cmds []*wire.Command) {
			self := s.w.selfAsOwner()
			in = s.inheritance(self)
			absent = s.absentOf(in)
			for _, a := range absent {
				cmds = append(
					cmds,
					&wire.Command{
						Kind: &wire.Command_Detach{Detach: &wire.Detach{Session: s.id, Epoch: in.Epoch, Owner: self, Number: a.Number}},
					},
				)
			}
			return cmds
		},
		done: func(s *session, results []*wire.Result, _ error) {
			for i, res := range results {
				if res.GetCode() == wire.Code_OK && !res.GetDuplicate() && s.act != nil && s.act.epoch == in.Epoch {
					s.followDetach(res, absent[i].Client)
				}
			}
		},
	}
}
