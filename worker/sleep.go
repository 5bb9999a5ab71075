package worker

import (
	"maps"
	"sync"
	"time"

	"github.com/cespare/xxhash/v2"

	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
)

const (
	// sleepChecks is how often within Config.SleepAfter a worker looks for idle sessions.
	sleepChecks   = 4
	sleepCheckMin = 10 * time.Millisecond
	// sleepCheckMax bounds the time until a worker notices a change of the setting.
	sleepCheckMax = time.Second
	// sleepHeadersMax is how many sessions the search for idle sessions reads in one call of Config.View. It is small,
	// because the replica cannot apply entries during that call.
	sleepHeadersMax = 64
	// recentReadsMax bounds the entries of recentReads, which then take about 5 MB.
	recentReadsMax = 200_000
)

// recentReads remembers when nodes last queried each session. A query leaves no trace in the log, so a session that is
// only read would otherwise sleep and wake again and again. It is safe for concurrent use.
type recentReads struct {
	mu     sync.Mutex
	byHash map[uint64]time.Duration // by the hash of the session's id; times of the worker's clock
}

// add records a query. If there is no space, the session may sleep early, which costs its next query a commit.
func (r *recentReads) add(session string, now time.Duration) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.byHash == nil {
		r.byHash = map[uint64]time.Duration{}
	}
	hash := xxhash.Sum64String(session)
	if _, ok := r.byHash[hash]; ok || len(r.byHash) < recentReadsMax {
		r.byHash[hash] = now
	}
}

func (r *recentReads) has(session string) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	_, ok := r.byHash[xxhash.Sum64String(session)]
	return ok
}

func (r *recentReads) forgetUntil(t time.Duration) {
	r.mu.Lock()
	defer r.mu.Unlock()
	maps.DeleteFunc(r.byHash, func(_ uint64, at time.Duration) bool { return at <= t })
}

// sleeper puts the worker's idle sessions to sleep, so that they have no owner (D6). It keeps no timestamp for each
// change. Instead it samples the log's position from time to time. A session is idle if the worker does not have it in
// memory, no node has queried it for Config.SleepAfter, and its last change precedes the sample from that long ago.
type sleeper struct {
	w     *Worker
	marks []positionMark // oldest first
}

// positionMark is one sample of how far the local replica had applied the log, with the time of the sample on the
// worker's clock.
type positionMark struct {
	at       time.Duration
	position uint64
}

// run samples the log's position and puts idle sessions to sleep, periodically, until the worker is closed.
func (z *sleeper) run() {
	cfg := &z.w.cfg
	var swept time.Duration
	for pause := sleepCheckMin; env.Sleep(z.w.ctx, cfg.Clock, pause) == nil; {
		sleepAfter := cfg.Tuning.SleepAfter(cfg.SleepAfter)
		if sleepAfter == 0 { // never, until the setting changes
			z.marks = nil
			pause = sleepCheckMax
			continue
		}
		every := max(sleepAfter/sleepChecks, sleepCheckMin)
		pause = min(every, sleepCheckMax)
		now := cfg.Clock.Now()
		cfg.View(func(st *state.Reader) { z.marks = append(z.marks, positionMark{now, st.Position()}) })
		for len(z.marks) > 1 && z.marks[1].at <= now-sleepAfter {
			z.marks = z.marks[1:]
		}
		if oldest := z.marks[0]; oldest.at <= now-sleepAfter && now >= swept+every && z.w.isServing() {
			swept = now
			z.sweep(oldest.position, sleepAfter)
		}
	}
}

// sweep goes through this worker's sessions, and puts those to sleep that have not changed since the given log
// position, and have neither a query nor a timer within the given time. It has one Sleep command in flight at a time.
func (z *sleeper) sweep(idleSince uint64, after time.Duration) {
	w, self := z.w, z.w.selfAsOwner()
	w.recentReads.forgetUntil(w.cfg.Clock.Now() - after)
	var idle []*wire.PlannedMove
	for cursor, more := "", true; more; {
		var ids []string
		w.cfg.View(func(st *state.Reader) {
			ids = st.SessionIDsOf(state.OwnerOf(self), state.Page{After: cursor, Limit: sleepHeadersMax})
		})
		if more = len(ids) == sleepHeadersMax; more {
			cursor = ids[len(ids)-1]
		}
		idle = z.appendIdle(idle, ids, idleSince, w.cfg.LogTime()+state.WakeAheadUS+microseconds(after))
		if more && len(idle)+sleepHeadersMax <= wire.IdleBatchMax {
			continue
		}
		if w.source.Sleep(&wire.Sleep{Owner: self, IdleSince: idleSince}, idle) != nil {
			return // the next sweep finds them again
		}
		idle = idle[:0]
	}
}

// appendIdle appends to the list those of the given sessions that may go to sleep, with their epochs. Such a session is
// neither in memory nor recently read, has not changed since the given log position, and has no timer before the given
// log time.
func (z *sleeper) appendIdle(idle []*wire.PlannedMove, ids []string, idleSince, untilUS uint64) []*wire.PlannedMove {
	inactive := ids[:0]
	for _, id := range ids {
		if z.w.findSession(id) == nil && !z.w.recentReads.has(id) {
			inactive = append(inactive, id)
		}
	}
	z.w.cfg.View(func(st *state.Reader) {
		for _, id := range inactive {
			if s := st.Header(id); s != nil && s.MaySleep(idleSince, untilUS) {
				idle = append(idle, &wire.PlannedMove{Session: id, Epoch: s.Epoch})
			}
		}
	})
	return idle
}
