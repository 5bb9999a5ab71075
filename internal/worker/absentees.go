package worker

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/migrate"
	"github.com/baton-cluster/baton/store"
	"github.com/baton-cluster/baton/store/state"
)

const (
	// absenteesPage is the number of sessions whose absent clients are detached at once, and absenteesPause the time
	// between two pages that have some.
	absenteesPage  = 256
	absenteesPause = 50 * time.Millisecond
	// absenteesPoll is how often a wait for absent clients checks whether it is over.
	absenteesPoll = time.Second
	// returnsOverAfter is the time without a returning client after which no more are on their way. It is the longest pause
	// between two attempts of a client.
	returnsOverAfter = 5 * time.Second
	// absenteesWaitMax bounds a wait that delays or returns keep extending. The delays themselves do not count.
	absenteesWaitMax = 10 * time.Minute
)

// absentees detaches the clients that are attached without a stream, once they have had their time to return (F3). They are
// those of inherited sessions (heir.go), and those whose stream a stall has ended (return.go).
type absentees struct {
	w *Worker
	// givenUp is the last epoch whose clients have had their time to return.
	givenUp atomic.Uint64
	// returningUntil is returnsOverAfter after the last return of an absent client, by the worker's clock.
	returningUntil atomic.Int64

	mu        sync.Mutex
	waiting   bool // a goroutine runs await
	inherited bool // more sessions were inherited since it began its wait
	// ended holds the streams that have ended since it began its wait.
	ended map[sessionClient]*attachment
}

// sessionClient names a client instance of a session.
type sessionClient struct{ session, client string }

// areAwaited reports whether the clients that an epoch has inherited may still return.
func (a *absentees) areAwaited(epoch uint64) bool { return epoch > a.givenUp.Load() }

// expect begins the wait for the clients of the sessions that the local replica shows as inherited. It does not block.
func (a *absentees) expect() {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.inherited = true
	a.startWaiting()
}

// expectClient begins the wait for a client whose stream has ended. It does not block.
func (a *absentees) expectClient(session string, att *attachment) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.ended == nil {
		a.ended = map[sessionClient]*attachment{}
	}
	a.ended[sessionClient{session, att.name}] = att
	a.startWaiting()
}

// startWaiting starts await, unless it runs. a.mu is held.
func (a *absentees) startWaiting() {
	if !a.waiting {
		a.waiting = true
		a.w.spawn(a.await)
	}
}

// noteReturn records that an absent client has returned, so that others may be behind it.
func (a *absentees) noteReturn() {
	a.returningUntil.Store(int64(a.w.cfg.Clock.Now() + returnsOverAfter))
}

func (a *absentees) await() {
	for {
		inherited, ended := a.beginWait()
		if !inherited && ended == nil {
			return
		}
		var epoch uint64
		var wait time.Duration
		a.w.cfg.View(func(st *store.Reader) {
			counts := st.Counts()
			epoch, wait = st.Epochs(), migrate.ReconnectTime(counts.Sessions-counts.Asleep, migrate.Candidates(st.Workers()))
		})
		if a.awaitReturns(wait) != nil {
			return
		}
		a.detachEnded(ended)
		if inherited {
			a.givenUp.Store(epoch)
			a.detachAll()
		}
	}
}

// beginWait returns what the next wait is for. If that is nothing, await must return.
func (a *absentees) beginWait() (inherited bool, ended map[sessionClient]*attachment) {
	a.mu.Lock()
	defer a.mu.Unlock()
	inherited, ended = a.inherited, a.ended
	a.inherited, a.ended = false, nil
	a.waiting = inherited || ended != nil
	return inherited, ended
}

// awaitReturns returns when the worker has been able to take clients back for a whole period, and clients have stopped
// returning. It fails if the worker is closed.
func (a *absentees) awaitReturns(period time.Duration) error {
	w := a.w
	began := w.cfg.Clock.Now()
	for undelayed := time.Duration(0); undelayed < absenteesWaitMax; {
		if err := env.Sleep(w.ctx, w.cfg.Clock, absenteesPoll); err != nil {
			return err
		}
		now := w.cfg.Clock.Now()
		if now-began >= period && !w.progress.wasDelayedWithin(now, period) && int64(now) >= a.returningUntil.Load() {
			break
		}
		if !w.progress.wasDelayedWithin(now, absenteesPoll) {
			undelayed += absenteesPoll
		}
	}
	return nil
}

// detachEnded detaches the clients of ended streams, unless they have returned.
func (a *absentees) detachEnded(ended map[sessionClient]*attachment) {
	w, clients := a.w, 0
	for key, att := range ended {
		s := w.findSession(key.session)
		if s == nil || !s.detachUnlessReturned(att) {
			continue
		}
		clients++
		if clients%absenteesPage == 0 && env.Sleep(w.ctx, w.cfg.Clock, absenteesPause) != nil {
			return
		}
	}
	if clients > 0 {
		w.cfg.Logger.Info("clients have not returned after a stall, and are detached", "clients", clients)
	}
}

// detachUnlessReturned detaches the client of an ended stream, and reports true, if it has no newer stream.
func (s *session) detachUnlessReturned(att *attachment) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if q := s.queues[att.name]; q == nil || q.att != att {
		return false
	}
	s.enqueueOp(detachOp(att, false))
	return true
}

// detachAll detaches the clients of inherited sessions that are no longer awaited.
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
