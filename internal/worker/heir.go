package worker

import (
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cespare/xxhash/v2"

	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/migrate"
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
	if res == nil || w.cfg.Lease == nil {
		return nil
	}
	if _, holds := w.cfg.Lease(c.GetOwner().GetIncarnation()); !holds {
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

const (
	// absenteesPage is the number of sessions whose absent clients are detached at once, and absenteesPause the time
	// between two pages that have some.
	absenteesPage  = 256
	absenteesPause = 50 * time.Millisecond
)

// absentees detaches the clients of inherited sessions that have not returned (F3).
type absentees struct {
	w *Worker
	// givenUp is the last epoch whose clients have had their time to return.
	givenUp atomic.Uint64

	mu      sync.Mutex
	waiting bool // a goroutine runs await
	again   bool // more sessions were inherited since it began its wait
}

// areAwaited reports whether the clients that an epoch has inherited may still return.
func (a *absentees) areAwaited(epoch uint64) bool { return epoch > a.givenUp.Load() }

// expect begins the wait for the clients of the sessions that the local replica shows as inherited. It does not block.
func (a *absentees) expect() {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.again = true
	if !a.waiting {
		a.waiting = true
		a.w.spawn(a.await)
	}
}

func (a *absentees) await() {
	for a.beginWait() {
		var epoch uint64
		var wait time.Duration
		a.w.cfg.View(func(st *store.Reader) {
			counts := st.Counts()
			epoch, wait = st.Epochs(), migrate.ReconnectTime(counts.Sessions-counts.Asleep, migrate.Candidates(st.Workers()))
		})
		if env.Sleep(a.w.ctx, a.w.cfg.Clock, wait) != nil {
			return
		}
		a.givenUp.Store(epoch)
		a.detachAll()
	}
}

// beginWait reports whether await must wait once more.
func (a *absentees) beginWait() bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.waiting, a.again = a.again, false
	return a.waiting
}

// detachAll detaches the absent clients that are no longer awaited.
func (a *absentees) detachAll() {
	w, self := a.w, a.w.selfAsOwner()
	sessions := 0
	defer func() {
		if sessions > 0 {
			w.cfg.Logger.Info("clients have not returned after a failover, and are detached", "sessions", sessions)
		}
	}()
	for page := (store.Page{Limit: absenteesPage}); ; {
		var inherited []state.Inheritance
		w.cfg.View(func(st *store.Reader) { inherited, page.After = st.Inheritances(self, page) })
		before := sessions
		for _, in := range inherited {
			if a.areAwaited(in.Epoch) {
				continue
			}
			w.withSession(in.Session, func(s *session) {
				if len(s.absentOf(in)) > 0 {
					sessions++
					s.enqueueOp(detachAbsentOp())
				}
			})
		}
		if page.After == "" || sessions > before && env.Sleep(w.ctx, w.cfg.Clock, absenteesPause) != nil {
			return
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
				cmds = append(cmds, &wire.Command{Kind: &wire.Command_Detach{Detach: &wire.Detach{Session: s.id, Epoch: in.Epoch, Owner: self, Number: a.Number}}})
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
