package director

import (
	"time"
)

const (
	// paceTarget is the fraction of the pause budget (the allowed pause of a moved session)
	// that the pacer aims for. The margin is needed because clients see longer pauses than the
	// nodes measure, and because each increase of concurrency lengthens the pauses.
	paceTarget = 0.7
	// paceDecrease is the factor applied to the number of concurrent moves after a pause above
	// the target.
	paceDecrease = 0.5
	// paceGrowth is the fraction by which the number of concurrent moves grows per round until
	// the first pause above the target. It is small enough that pauses within the target stay
	// within the budget after one step.
	paceGrowth = 0.25
	// gapMin and gapMax bound the delay between two moves when only one move runs at a time
	// and pauses are still too long. gapMax guarantees progress: a budget that cannot be met
	// makes a job slow, but never stops it.
	gapMin = 50 * time.Millisecond
	gapMax = time.Second
	// rateBurst is the size of a job's token bucket, as time at the job's rate. It
	// keeps a job that had to wait from catching up all at once.
	rateBurst = 200 * time.Millisecond
)

// movePacer limits the number of sessions that move concurrently (its window), and thereby the size
// of batches, so that their pauses stay within a budget.
//
// It uses additive increase and multiplicative decrease on the pauses that the sources
// report, as TCP does on loss (Chiu and Jain, 1989). All jobs share one pacer with the
// tightest of their budgets, because any job's moves can lengthen a pause. It does no IO. A
// new director starts again with a window of 1.
type movePacer struct {
	budget time.Duration // the allowed pause; 0 means no limit
	window float64
	steady bool // a pause has exceeded the target: grow additively from now on
	// now is the stamp given to new moves. The pause of a move from before the last
	// decrease does not cause another decrease, and likewise for increases.
	now       stamp
	good      int // pauses within the target in this round
	gap       time.Duration
	notBefore time.Duration // no move begins before this elapsed time
	// total counts all pauses, and over the pauses above the budget. While over exceeds
	// 1% of total, p99 is too long and the window must not grow.
	total, over uint64
}

// stamp counts the decreases (cuts) and increases (rounds) of the pacer's limit on concurrent
// moves. A move records the stamp when it begins, so that the pacer can tell which limit its
// pause belongs to.
type stamp struct{ cuts, rounds int }

// setBudget sets the budget; 0 disables pacing.
func (p *movePacer) setBudget(budget time.Duration) {
	if budget == p.budget {
		return
	}
	*p = movePacer{budget: budget, window: 1, now: stamp{p.now.cuts + 1, p.now.rounds + 1}}
}

// concurrencyLimit returns how many moves may run at time now.
func (p *movePacer) concurrencyLimit(now time.Duration, most int) int {
	switch {
	case p.budget == 0:
		return most
	case now < p.notBefore:
		return 0
	}
	return min(max(int(p.window), 1), most)
}

// recordPause adjusts the limit on concurrent moves to the pause of one move. from is the
// pacer's stamp when that move began.
func (p *movePacer) recordPause(now, pause time.Duration, from stamp) {
	if p.budget == 0 || pause <= 0 {
		return
	}
	p.total++
	if pause > p.budget {
		p.over++
	}
	if float64(pause) > paceTarget*float64(p.budget) {
		p.slowDown(now, from)
		return
	}
	p.gap /= 2
	if p.gap < gapMin {
		p.gap = 0
	}
	p.notBefore = now + p.gap
	if from.rounds == p.now.rounds {
		p.good++
	}
	// Grow only after a full window of good pauses. Growing on the pauses of a smaller
	// window would overshoot by a round.
	if p.over*100 > p.total || p.good < int(p.window) {
		return
	}
	if p.steady {
		p.window++
	} else {
		p.window += max(1, p.window*paceGrowth)
	}
	p.window = min(p.window, batchedMax) // or else a decrease would not shrink the next batch
	p.good = 0
	p.now.rounds++
}

func (p *movePacer) slowDown(now time.Duration, from stamp) {
	if from.cuts != p.now.cuts {
		return
	}
	p.steady = true
	p.good = 0
	p.now.cuts++
	p.now.rounds++
	if p.window > 1 {
		p.window = max(1, p.window*paceDecrease)
		return
	}
	p.gap = min(max(2*p.gap, gapMin), gapMax)
	p.notBefore = now + p.gap
}

// bucket is a token bucket that bounds a job's moves per second.
type bucket struct {
	at     time.Duration
	tokens float64
	used   bool
}

// refillAndCount refills the bucket and returns how many moves may begin at time now.
func (b *bucket) refillAndCount(now time.Duration, rate uint32) int {
	burst := max(1, float64(rate)*rateBurst.Seconds())
	if !b.used {
		b.used, b.tokens = true, 1
	} else {
		b.tokens = min(burst, b.tokens+(now-b.at).Seconds()*float64(rate))
	}
	b.at = now
	return int(b.tokens)
}

func (b *bucket) take(n int) { b.tokens -= float64(n) }
