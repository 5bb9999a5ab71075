package worker

import (
	"time"

	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store"
	"github.com/baton-cluster/baton/store/state"
)

const (
	// sleepChecks is how often within Config.SleepAfter a worker looks for idle sessions.
	sleepChecks   = 4
	sleepCheckMin = 10 * time.Millisecond
	// sleepEarlyAfter replaces Config.SleepAfter while more than sleepEarlyPercent of the byte budget is used.
	sleepEarlyAfter   = time.Second
	sleepEarlyPercent = 75
	// sleepHeadersMax bounds the headers that are read under one hold of the state's lock.
	sleepHeadersMax = 64
)

// sleeper puts the worker's idle sessions to sleep (D6). It keeps nothing for any session: a session is idle if it is not
// in the worker's table, and its change position is older than the position that the log had some time ago.
type sleeper struct {
	w     *Worker
	marks []positionMark // oldest first
}

// positionMark is the position of the local replica at a time of the worker's clock.
type positionMark struct {
	at       time.Duration
	position uint64
}

// run runs until the worker is closed.
func (z *sleeper) run() {
	cfg := &z.w.cfg
	every := max(cfg.SleepAfter/sleepChecks, sleepCheckMin)
	var next time.Duration
	for env.Sleep(z.w.ctx, cfg.Clock, min(every, sleepEarlyAfter)) == nil {
		now, after := cfg.Clock.Now(), cfg.SleepAfter
		cfg.View(func(st *store.Reader) {
			z.marks = append(z.marks, positionMark{now, st.Position()})
			if used, limit := st.ByteBudget(); used > limit/100*sleepEarlyPercent {
				after, next = min(after, sleepEarlyAfter), now
			}
		})
		for len(z.marks) > 1 && z.marks[1].at <= now-cfg.SleepAfter {
			z.marks = z.marks[1:]
		}
		if idleSince := z.positionAt(now - after); now >= next && idleSince != 0 && z.w.isServing() {
			next = now + every
			z.sweep(idleSince, after)
		}
	}
}

// positionAt returns a position that the log had reached at a time, or 0.
func (z *sleeper) positionAt(at time.Duration) (position uint64) {
	for _, m := range z.marks {
		if m.at <= at {
			position = m.position
		}
	}
	return position
}

// sweep puts the sessions to sleep that are unchanged since a position, and have no timer within the time after. One
// command is in flight at a time.
func (z *sleeper) sweep(idleSince uint64, after time.Duration) {
	w, self := z.w, z.w.selfAsOwner()
	var idle []*wire.PlannedMove
	for cursor, more := "", true; more; {
		var ids []string
		w.cfg.View(func(st *store.Reader) {
			ids = st.SessionIDsOf(state.OwnerOf(self), store.Page{After: cursor, Limit: sleepHeadersMax})
		})
		if more = len(ids) == sleepHeadersMax; more {
			cursor = ids[len(ids)-1]
		}
		idle = z.appendIdle(idle, ids, idleSince, w.cfg.LogTime()+state.WakeAheadUS+microseconds(after))
		if more && len(idle)+sleepHeadersMax <= wire.IdleBatchMax {
			continue
		}
		if z.commit(&wire.Sleep{Owner: self, IdleSince: idleSince}, idle) != nil {
			return // the next sweep finds them again
		}
		idle = idle[:0]
	}
}

// appendIdle appends those of the sessions that may sleep, with their epochs.
func (z *sleeper) appendIdle(idle []*wire.PlannedMove, ids []string, idleSince, untilUS uint64) []*wire.PlannedMove {
	inactive := ids[:0]
	for _, id := range ids {
		if z.w.findSession(id) == nil {
			inactive = append(inactive, id)
		}
	}
	z.w.cfg.View(func(st *store.Reader) {
		for _, id := range inactive {
			if s := st.Header(id); s != nil && s.MaySleep(idleSince, untilUS) {
				idle = append(idle, &wire.PlannedMove{Session: id, Epoch: s.Epoch})
			}
		}
	})
	return idle
}

// commit proposes cmd for those of the sessions that are still idle, and waits for its result.
func (z *sleeper) commit(cmd *wire.Sleep, sessions []*wire.PlannedMove) error {
	src := &z.w.source
	var reserved []*session
	for _, m := range sessions {
		if !src.isIdle(m) {
			continue
		}
		s, idle := src.reserveIfIdle(m)
		if s != nil {
			reserved = append(reserved, s)
		}
		if idle {
			cmd.Sessions = append(cmd.Sessions, m.GetSession())
		}
	}
	if len(cmd.Sessions) == 0 {
		releaseSessions(reserved)
		return nil
	}
	cmd.Number = z.w.numbers.Add(1)
	return src.commitIdleBatch(z.w.ctx, &wire.Command{Kind: &wire.Command_Sleep{Sleep: cmd}}, reserved)
}
