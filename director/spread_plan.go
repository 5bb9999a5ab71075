package director

import (
	"slices"
	"time"

	"github.com/baton-cluster/baton/store/state"
)

const (
	// A worker is within the tolerance unless it lacks more than tolerancePercent of its share, and
	// more than toleranceSessions.
	tolerancePercent  = 20
	toleranceSessions = 16
	// requestedMoveHold is how long spreading leaves a session where an operator or the application
	// has moved it.
	requestedMoveHold = time.Hour
	// spreadScanMax bounds the sessions of one worker that are examined for one plan.
	spreadScanMax = 1 << 16
)

// shortfall returns how many sessions the workers beyond the tolerance lack.
func (b *balancer) shortfall() (n int) {
	for i, share := range b.quota {
		if lacks := share - b.loads[i]; lacks > max(share*tolerancePercent/100, toleranceSessions) {
			n += lacks
		}
	}
	return n
}

// planSpreading plans moves from the workers above their share to the workers below it. If they do not
// all fit into the plan, each source contributes in proportion to its excess. cursors holds, by
// worker id, where the next search for sessions continues, so that sessions that refuse to move do not
// fill every plan. With idleFirst it prefers sessions without a client.
func planSpreading(b *balancer, cursors map[string]string, now time.Time, idleFirst bool) Rebalance {
	excess, total := make([]int, len(b.loads)), 0
	for i := range excess {
		if b.p.workers[i].Eligible {
			excess[i] = max(b.loads[i]-b.quota[i], 0)
			total += excess[i]
		}
	}
	for from, n := range excess {
		if n == 0 {
			continue
		}
		id := b.p.workers[from].ID
		search := sessionSearch{worker: id, cursor: cursors[id], want: min(n, (n*b.movesMax+total-1)/total), now: now, idleFirst: idleFirst}
		for _, sum := range search.run(b.view) {
			if !b.isPlanFull() {
				b.considerSession(from, &sum, false)
			}
		}
		cursors[id] = search.cursor
	}
	return b.result()
}

// sessionSearch chooses sessions of one worker for spreading.
type sessionSearch struct {
	worker    string
	cursor    string // the search starts after this id, and wraps around
	want      int
	now       time.Time
	idleFirst bool // sessions with a client are only a fallback

	preferred, fallback []state.Summary
}

// run returns up to want sessions, the preferred sessions first. It leaves the cursor at the
// last session that it returns.
func (c *sessionSearch) run(view func(func(*state.Reader))) []state.Summary {
	var left int
	view(func(s *state.Reader) { left = min(s.Counts().Owned[c.worker], spreadScanMax) })
	for after, more := c.cursor, true; more && left > 0 && len(c.preferred) < c.want; {
		view(func(s *state.Reader) {
			page := s.SessionsOf(c.worker, state.Page{After: after, Limit: min(left, planPage)})
			for i := range page {
				c.consider(s, &page[i])
			}
			left -= len(page)
			if len(page) > 0 {
				after = page[len(page)-1].ID
			} else {
				after, more = "", after != ""
			}
		})
		c.cursor = after
	}
	found := slices.Concat(c.preferred, c.fallback)
	if found = found[:min(len(found), c.want)]; len(found) > 0 {
		c.cursor = found[len(found)-1].ID
	}
	return found
}

func (c *sessionSearch) consider(s *state.Reader, sum *state.Summary) {
	list := &c.preferred
	if c.idleFirst && sum.Attached > 0 {
		list = &c.fallback
	}
	if len(*list) == c.want || !sum.Valid || sum.Migration != 0 {
		return
	}
	if at, requested := s.RequestedMoveTime(sum.ID); requested && c.now.Sub(time.UnixMicro(at)).Abs() < requestedMoveHold {
		return
	}
	*list = append(*list, *sum)
}
