package director

import (
	"context"
	"log/slog"
	"time"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/migrate"
	"github.com/baton-cluster/baton/store/state"
)

// Other writes wait while a batch of expiries is applied. So the batches are small, and each is followed by a pause as long as
// it took. If sessions then end faster than they are removed, the pacing stops.
const (
	pacedExpiriesMax   = 32
	expiryBacklogMaxUS = 30_000_000
)

// queueExpiries proposes the expiry of the next batch of sessions past their TTL or their deadline. For a while
// after an election, TTLs end that while later, so that clients that returned in time but
// found no leader can retry. It counts from the end of the TTL, so further elections add nothing.
func (r *run) queueExpiries(now time.Duration, nowUS uint64, s *state.Reader) {
	k := &r.maint
	if k.expiring || now < k.expireAt {
		r.scanSoon = r.scanSoon || !k.expiring
		return
	}
	backlogUS := state.TimeLeft(s.TimeUS(), expiryBacklogMaxUS)
	past := findEnded(s, backlogUS, backlogUS, r.cfg.ExpireBatch)
	limit := min(pacedExpiriesMax, r.cfg.ExpireBatch)
	isPaced := len(past) < limit
	if isPaced {
		ttlByUS := s.TimeUS()
		if now-r.began < migrate.ReconnectMin {
			ttlByUS = state.TimeLeft(nowUS, uint64(migrate.ReconnectMin.Microseconds()))
		}
		past = findEnded(s, ttlByUS, s.TimeUS(), limit)
	}
	batch := make([]proposal, 0, len(past))
	removed := 0
	for _, session := range past {
		expire := &wire.Expire{Session: session.ID, Epoch: session.Epoch, Announce: r.cfg.ExpiryHook || s.HasExpiryHook(session.ID)}
		batch = append(batch, proposal{&wire.Command{Kind: &wire.Command_Expire{Expire: expire}}, func(res *wire.Result, err error) {
			if err != nil || res.GetCode() != wire.Code_OK {
				return
			}
			removed++
			if res.GetTimeUs() == 0 { // otherwise its TTL has begun again
				r.logExpiry(session)
			}
		}})
	}
	k.expiring = r.enqueueMaintenance(batch, func(error) {
		k.expiring = false
		hasMore := len(past) >= limit && removed > 0
		r.scanSoon = r.scanSoon || hasMore
		if hasMore && isPaced {
			ended := r.cfg.Clock.Now()
			k.expireAt = ended + min(ended-now, r.cfg.ScanEvery)
		}
	})
}

// findEnded returns up to limit sessions whose TTL or whose deadline has passed by the given log times. It may name one twice.
func findEnded(s *state.Reader, ttlByUS, deadlineByUS uint64, limit int) []state.Summary {
	ended := s.SessionsPastDeadline(deadlineByUS, limit)
	return append(ended, s.ExpiredSessions(ttlByUS, limit-len(ended))...)
}

func (r *run) logExpiry(s state.Summary) {
	level := slog.LevelInfo
	if s.Token != "" && s.Identity == "" { // a web server's logins expire all the time
		level = slog.LevelDebug
	}
	text := "a session has expired: no client was attached for its whole TTL"
	if s.DeadlineUS != 0 {
		text = "a session has reached its deadline, or the end of its TTL"
	}
	r.cfg.Log.Log(
		context.Background(),
		level,
		text,
		"session",
		s.ID,
		"identity",
		s.Identity,
		"ttl",
		time.Duration(s.TTLUS)*time.Microsecond,
	)
}
