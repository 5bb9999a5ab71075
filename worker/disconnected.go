package worker

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/migrate"
	"github.com/baton-cluster/baton/store/state"
)

const (
	// disconnectedPage is the number of sessions whose disconnected clients are detached in one go. disconnectedPause is the pause
	// before the next such group, which keeps the Detach commands from flooding the log.
	disconnectedPage  = 256
	disconnectedPause = 50 * time.Millisecond
	// disconnectedPoll is how often the worker checks whether it has waited long enough for disconnected clients to reconnect.
	disconnectedPoll = time.Second
	// returnsOverAfter is how long no absent client must have reconnected before the worker assumes that no more will.
	// It equals a client's longest pause between two attempts to connect.
	returnsOverAfter = 5 * time.Second
	// disconnectedWaitMax is the longest wait for disconnected clients, however often the wait is extended. Time in which the
	// log does not answer, or the process is paused, does not count.
	disconnectedWaitMax = 10 * time.Minute
)

// disconnectedClients waits for clients that are attached in the log but have no stream, and detaches those that do not reconnect
// in time (F3). There are two kinds: the clients of sessions that this worker got in a failover (failover.go), and clients
// whose stream ended while the log did not answer (stall_return.go).
type disconnectedClients struct {
	w *Worker
	// givenUp is the highest epoch for which the wait is over. The disconnected clients of sessions that were inherited in
	// this epoch or earlier are no longer expected.
	givenUp atomic.Uint64
	// returningUntil is the time on the worker's clock until which more clients are expected. Each absent client that
	// reconnects sets it to returnsOverAfter from then.
	returningUntil atomic.Int64

	mu        sync.Mutex
	waiting   bool // the goroutine of the method await is running
	inherited bool // this worker has inherited more sessions since the current wait began
	// ended holds the attachments whose streams have ended since the current wait began. The next wait covers them.
	ended map[sessionClient]*attachment
}

// sessionClient names a client instance of a session.
type sessionClient struct{ session, client string }

// areAwaited reports whether the worker still waits for the clients of a session that it inherited in the given epoch.
func (d *disconnectedClients) areAwaited(epoch uint64) bool { return epoch > d.givenUp.Load() }

// expect schedules a wait for the clients of the sessions that this worker has got in a failover. Clients that have not
// reconnected after the wait are detached. expect does not block.
func (d *disconnectedClients) expect() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.inherited = true
	d.startWaiting()
}

// expectClient schedules a wait for one client whose stream has ended. The client is detached if it has not reconnected
// after the wait. expectClient does not block.
func (d *disconnectedClients) expectClient(session string, att *attachment) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.ended == nil {
		d.ended = map[sessionClient]*attachment{}
	}
	d.ended[sessionClient{session, att.name}] = att
	d.startWaiting()
}

// startWaiting starts the goroutine that waits for disconnected clients and then detaches them, unless it is running. d.mu is
// held.
func (d *disconnectedClients) startWaiting() {
	if !d.waiting {
		d.waiting = true
		d.w.spawn(d.await)
	}
}

// noteReturn records that an absent client has reconnected. That extends the wait, because more clients may follow.
func (d *disconnectedClients) noteReturn() {
	d.returningUntil.Store(int64(d.w.cfg.Clock.Now() + returnsOverAfter))
}

func (d *disconnectedClients) await() {
	for {
		inherited, ended := d.beginWait()
		if !inherited && ended == nil {
			return
		}
		var epoch uint64
		var wait time.Duration
		d.w.cfg.View(func(st *state.Reader) {
			counts := st.Counts()
			epoch, wait = st.Epochs(), migrate.ReconnectTime(counts.Sessions-counts.Asleep, migrate.Candidates(st.Workers()))
		})
		if d.awaitReturns(wait) != nil {
			return
		}
		d.detachEnded(ended)
		if inherited {
			d.givenUp.Store(epoch)
			d.detachAll()
		}
	}
}

// beginWait takes the work that has piled up for the next wait: whether sessions were inherited, and which streams have
// ended. If there is none, it records that the waiting goroutine ends, and the caller must return.
func (d *disconnectedClients) beginWait() (inherited bool, ended map[sessionClient]*attachment) {
	d.mu.Lock()
	defer d.mu.Unlock()
	inherited, ended = d.inherited, d.ended
	d.inherited, d.ended = false, nil
	d.waiting = inherited || ended != nil
	return inherited, ended
}

// awaitReturns blocks until disconnected clients have had a fair chance to reconnect: the worker has run for the given period
// without a delay of the log or a pause of the process, and no client has reconnected lately. disconnectedWaitMax bounds
// the wait. It fails if the worker is closed.
func (d *disconnectedClients) awaitReturns(period time.Duration) error {
	w := d.w
	began := w.cfg.Clock.Now()
	for undelayed := time.Duration(0); undelayed < disconnectedWaitMax; {
		if err := env.Sleep(w.ctx, w.cfg.Clock, disconnectedPoll); err != nil {
			return err
		}
		now := w.cfg.Clock.Now()
		if now-began >= period && !w.progress.wasDelayedWithin(now, period) && int64(now) >= d.returningUntil.Load() {
			break
		}
		if !w.progress.wasDelayedWithin(now, disconnectedPoll) {
			undelayed += disconnectedPoll
		}
	}
	return nil
}

// detachEnded detaches the clients of the given ended streams, except those that have reconnected.
func (d *disconnectedClients) detachEnded(ended map[sessionClient]*attachment) {
	w, clients := d.w, 0
	for key, att := range ended {
		s := w.findSession(key.session)
		if s == nil || !s.detachUnlessReturned(att) {
			continue
		}
		clients++
		if clients%disconnectedPage == 0 && env.Sleep(w.ctx, w.cfg.Clock, disconnectedPause) != nil {
			return
		}
	}
	if clients > 0 {
		w.cfg.Logger.Info("clients have not returned after a stall, and are detached", "clients", clients)
	}
}

// detachUnlessReturned queues a Detach for the client of an ended stream, and reports true. It does nothing and reports
// false if the client has a newer stream or is gone already.
func (s *session) detachUnlessReturned(att *attachment) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.queueOf(att) == nil {
		return false
	}
	s.enqueueOp(detachOp(att, false))
	return true
}

// detachAll goes through the sessions that this worker got in failovers. In each session whose wait is over, it
// detaches the clients that have not reconnected.
func (d *disconnectedClients) detachAll() {
	w, self := d.w, d.w.selfAsOwner()
	sessions := 0
	defer func() {
		if sessions > 0 {
			w.cfg.Logger.Info("clients have not returned after a failover, and are detached", "sessions", sessions)
		}
	}()
	for page := (state.Page{Limit: disconnectedPage}); ; {
		var inherited []state.Inheritance
		w.cfg.View(func(st *state.Reader) { inherited, page.After = st.Inheritances(self, page) })
		before := sessions
		for _, in := range inherited {
			if d.areAwaited(in.Epoch) {
				continue
			}
			w.withSession(in.Session, func(s *session) {
				if len(s.absentOf(in)) > 0 {
					sessions++
					s.enqueueOp(detachAbsentOp())
				}
			})
		}
		if page.After == "" || sessions > before && env.Sleep(w.ctx, w.cfg.Clock, disconnectedPause) != nil {
			return
		}
	}
}
