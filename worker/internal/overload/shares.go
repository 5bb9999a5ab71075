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
	// rareBelow is the count below which a caller's next call is rare. A call in every three seconds stays below it.
	rareBelow = 0.5
	// reservePart is the part of the bottleneck that rare calls may take beyond their callers' shares.
	reservePart = 0.25
)

// shares tells the callers that cause an overload from those that do not (P9). All callers have equal shares of what the
// bottleneck serves, and the work without a caller has one too. So the calls that are within their shares cannot overload
// it.
//
// A share is less than one call if there are many callers, or if the overload has just begun. So a reserve admits the rare
// calls that exceed a share. It is bounded, because each caller of a crowd may call only once.
type shares struct {
	asked    map[wire.CallerKey]float64 // the recent calls of each caller, admitted or not
	served   float64                    // the work that has recently passed
	reserved float64                    // the recent calls that the reserve has admitted
	halvedAt time.Duration
}

func newShares(now time.Duration) shares {
	return shares{asked: map[wire.CallerKey]float64{}, halvedAt: now}
}

// ask counts a call, and reports whether it is within its caller's share, and whether it is rare.
func (s *shares) ask(caller wire.CallerKey, now time.Duration) (isWithinShare, isRare bool) {
	if now-s.halvedAt >= halfLife {
		s.halve()
		s.halvedAt = now
	}
	isRare = s.asked[caller] < rareBelow
	s.asked[caller]++
	return s.asked[caller] <= s.served/float64(len(s.asked)+1), isRare
}

// takeReserve reports whether the reserve admits another rare call, and counts it if so. A bottleneck that has served
// nothing has no reserve.
func (s *shares) takeReserve() bool {
	if s.reserved >= s.served*reservePart {
		return false
	}
	s.reserved++
	return true
}

func (s *shares) halve() {
	s.served /= 2
	s.reserved /= 2
	for caller, count := range s.asked {
		if count/2 < askedMin {
			delete(s.asked, caller)
		} else {
			s.asked[caller] = count / 2
		}
	}
}
