package worker

import (
	"context"
	"sync"
	"time"

	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
)

// Each use of a session restarts its TTL. A Write does that by itself. Queries and listeners leave no trace in the log, so
// the node that serves them proposes a RenewSession when less than a whole TTL is left. That command grants an eighth of the
// TTL more, so a session needs at most eight in one TTL. A query waits for it, so that no crash shortens the TTL. A request
// that is refused for the trouble of the cluster or of an app is a use too (P12).

const (
	// renewalSlackDivisor and renewalSlackMax give the time for which a TTL counts as just restarted. So a query that
	// follows a call costs no commit.
	renewalSlackDivisor = 64
	renewalSlackMax     = time.Minute
	// renewalPause is how long after a renewal the worker proposes no other for the session. The local replica needs a
	// moment to show the first.
	renewalPause = 100 * time.Millisecond
)

// renewals restarts the TTL of the sessions that are read at this node. It does not depend on who owns them.
type renewals struct {
	w       *Worker
	pending sync.Map // from a renewalKey to its *renewal
}

// renewal is a RenewSession that is under way, or has just ended.
type renewal struct {
	done chan struct{}
	// hasFailed is set before done is closed, if the log has not responded, or the session is expiring or has left this cell.
	hasFailed bool
}

type renewalKey struct {
	session    string
	firstEpoch uint64
	postpones  bool
}

// noteUse restarts the TTL of a session that is being read, if that is necessary. It does not block. It returns the time
// after which a reader that stays must call it again.
func (r *renewals) noteUse(sum state.Summary) time.Duration { return r.renewIfDue(sum, false) }

// noteRefusedUser is noteUseOf for a logged-in user about whom the authorization hook has given no answer. Unless she is the
// opener, she may be a stranger, and so only postpones the expiry, within the bound that the log sets.
func (r *renewals) noteRefusedUser(id, user string) {
	sum, mayPostpone := r.w.readSummary(id), false
	r.w.cfg.View(func(st *state.Reader) { mayPostpone = st.IsFinal(7) && sum.PostponedUS < state.PostponedMaxUS })
	if isOpener := user == sum.Identity; isOpener || mayPostpone {
		r.renewIfDue(sum, !isOpener)
	}
}

// renewalSlack returns the time for which a session's TTL counts as just restarted.
func renewalSlack(sum state.Summary) time.Duration {
	return min(time.Duration(sum.TTLUS)*time.Microsecond/renewalSlackDivisor, renewalSlackMax)
}

// spareTime returns how long a running TTL needs no renewal. It is negative if one is due.
func (r *renewals) spareTime(sum state.Summary) time.Duration {
	return time.Duration(int64(sum.ExpiresUS-sum.TTLUS-r.w.cfg.LogTime()))*time.Microsecond + renewalSlack(sum)
}

func (r *renewals) renewIfDue(sum state.Summary, postpones bool) time.Duration {
	if sum.TTLUS == 0 || sum.TTLUS == wire.TTLNeverUS { // the session is not in this cell, or only a migration can make it expire
		return renewalSlackMax
	}
	pause := max(renewalSlack(sum), renewalPause)
	if sum.ExpiresUS == 0 {
		return pause
	}
	if spare := r.spareTime(sum); spare > 0 {
		return spare
	}
	r.propose(sum, postpones)
	return pause
}

// noteUseOf is noteUse for the session that the local replica has under an id.
func (r *renewals) noteUseOf(id string) time.Duration {
	return r.noteUse(r.w.readSummary(id))
}

// awaitIfOverdue returns when a read of a session may be answered: at once if the whole TTL is left, and otherwise
// after a renewal. If the log refuses that, the session's TTL is over already. After an error the reader may retry.
func (r *renewals) awaitIfOverdue(ctx context.Context, sum state.Summary) error {
	if sum.IsExpiring {
		return errExpiring
	}
	isRunning := sum.ExpiresUS != 0 && sum.TTLUS != wire.TTLNeverUS
	if !isRunning || r.spareTime(sum) > 0 {
		return nil
	}
	pending := r.propose(sum, false)
	if err := r.w.NodeCalls().await(ctx, pending.done); err != nil {
		return err
	}
	if pending.hasFailed {
		return errRetry
	}
	return nil
}

// propose proposes a RenewSession, unless another is under way, and returns that renewal. If it fails, a later use proposes
// another.
func (r *renewals) propose(sum state.Summary, postpones bool) *renewal {
	key, next := renewalKey{sum.ID, sum.FirstEpoch, postpones}, &renewal{done: make(chan struct{})}
	if other, isPending := r.pending.LoadOrStore(key, next); isPending {
		return other.(*renewal)
	}
	renew := &wire.RenewSession{Session: sum.ID, FirstEpoch: sum.FirstEpoch, TtlUs: r.w.app.TypeOf(sum.ID).TTLUS(), Postpones: postpones}
	r.w.propose([]*wire.Command{{Kind: &wire.Command_RenewSession{RenewSession: renew}}}, func(res []*wire.Result, err error) {
		next.hasFailed = err != nil || res[0].GetCode() == wire.Code_OTHER_CELL || res[0].GetCode() == wire.Code_RETRY
		r.w.cfg.Clock.AfterFunc(renewalPause, func() { r.pending.Delete(key) })
		close(next.done)
	})
	return next
}

// renewForListeners keeps a session that has listeners from expiring. The worker's sweep calls it at least once a
// second. s.mu is held.
func (s *session) renewForListeners() {
	if nowUS := s.w.cfg.LogTime(); nowUS >= s.act.renewAtUS {
		s.act.renewAtUS = nowUS + microseconds(s.w.renewals.noteUseOf(s.id))
	}
}

// KeepAlive keeps a session of this cell from expiring until the returned function is called. It is for a listener that
// reads the local replica, and of which the session's owner does not know.
func (w *Worker) KeepAlive(session string) (stop func()) {
	var mu sync.Mutex
	var timer env.Timer
	var renew func()
	isStopped := false
	renew = func() {
		mu.Lock()
		defer mu.Unlock()
		if !isStopped && w.ctx.Err() == nil {
			timer = w.cfg.Clock.AfterFunc(w.renewals.noteUseOf(session), renew)
		}
	}
	renew()
	return func() {
		mu.Lock()
		defer mu.Unlock()
		isStopped = true
		if timer != nil {
			timer.Stop()
		}
	}
}
