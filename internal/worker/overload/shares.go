package overload

import (
	"time"

	"github.com/baton-cluster/baton/internal/wire"
)

const (
	// halfLife is how often the counts of shares are halved. So they stand for the last one to two seconds.
	halfLife = time.Second
	// askedMin is the count below which a caller is forgotten.
	askedMin = 0.1
)

// shares tells the callers that cause an overload from those that do not (P9). All callers have equal shares of what the
// bottleneck serves, and the work without a caller has one too. So the calls that are within their shares cannot overload
// it.
type shares struct {
	asked    map[wire.CallerKey]float64 // the recent calls of each caller, admitted or not
	served   float64                    // the work that has recently passed
	halvedAt time.Duration
}

func newShares(now time.Duration) shares {
	return shares{asked: map[wire.CallerKey]float64{}, halvedAt: now}
}

// ask counts a call, and reports whether it is within its caller's share.
func (s *shares) ask(caller wire.CallerKey, now time.Duration) bool {
	if now-s.halvedAt >= halfLife {
		s.halve()
		s.halvedAt = now
	}
	s.asked[caller]++
	return s.asked[caller] <= s.served/float64(len(s.asked)+1)
}

func (s *shares) halve() {
	s.served /= 2
	for caller, count := range s.asked {
		if count/2 < askedMin {
			delete(s.asked, caller)
		} else {
			s.asked[caller] = count / 2
		}
	}
}
