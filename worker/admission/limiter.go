package admission

import (
	"sync"
	"time"
)

const (
	// An idle caller may do at once the work of 1/burstDivisor seconds, and at least burstWorkMin. That is enough for
	// a page that loads, and short enough that other callers hardly wait for it.
	burstDivisor = 10
	burstWorkMin = 256 << 10
	// queriesMin is the least number of queries that a caller may run at once.
	queriesMin = 4
	// appDebtMax bounds the delay that time in an app causes. That time is known only afterwards, so one burst of slow calls
	// would otherwise lock its user out for minutes. The turns at the app still protect the other users.
	appDebtMax = 5 * time.Second
)

// limiter limits the work of one account.
type limiter struct {
	// work paces the requests, and replies the large replies of queries that were admitted together.
	work, replies workPacer
	// alarms paces the user's alarms apart from her requests, so that those never delay an alarm.
	alarms workPacer
	// queries has an element for each running query. The cost of a reply is known only afterwards, so only as many
	// queries run at once as one second could pay for.
	queries chan struct{}
}

func newLimiter(now time.Duration, perSecond int64) *limiter {
	return &limiter{
		work:    workPacer{perSecond: perSecond, paidAt: now},
		replies: workPacer{perSecond: perSecond, paidAt: now},
		alarms:  workPacer{perSecond: perSecond, paidAt: now},
		queries: make(chan struct{}, max(perSecond/workOfQueryMax, queriesMin)),
	}
}

// workPacer spreads work over time. Work waits for the earlier work, but not for its own cost. So a request may be larger
// than the burst, and work that is only known afterwards is charged in full.
type workPacer struct {
	perSecond int64

	mu     sync.Mutex
	paidAt time.Duration // when the rate has paid for all work so far
}

func (p *workPacer) timeFor(work int64) time.Duration {
	return time.Duration(float64(work) / float64(p.perSecond) * float64(time.Second))
}

// charge adds work, and returns how long it must wait.
func (p *workPacer) charge(now time.Duration, work int) (delay time.Duration) {
	burst := p.timeFor(max(p.perSecond/burstDivisor, burstWorkMin))
	p.mu.Lock()
	defer p.mu.Unlock()
	debt := max(p.paidAt-now, 0)
	p.paidAt = now + debt + p.timeFor(int64(work))
	return max(debt-burst, 0)
}

// chargeUpTo adds as much of the work as keeps the debt within debtMax.
func (p *workPacer) chargeUpTo(now time.Duration, work int, debtMax time.Duration) {
	p.mu.Lock()
	defer p.mu.Unlock()
	debt := max(p.paidAt-now, 0)
	p.paidAt = now + max(debt, min(debt+p.timeFor(int64(work)), debtMax))
}

// refund takes back work that was charged and will not be done.
func (p *workPacer) refund(work int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.paidAt -= p.timeFor(int64(work))
}

// isPaid reports whether a new pacer would do as well.
func (p *workPacer) isPaid(now time.Duration) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.paidAt <= now
}
