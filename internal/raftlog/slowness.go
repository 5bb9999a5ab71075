package raftlog

import (
	"math"
	"sync"
	"time"
)

const (
	// slowWrite is how long a write takes that users notice.
	slowWrite = 100 * time.Millisecond
	// slowMemory is the time that Slowness looks back on.
	slowMemory = 20 * time.Second
)

// slowness is how much of the recent past went into slow writes. What is longer ago
// counts for less.
type slowness struct {
	mu  sync.Mutex
	sum time.Duration // as of at
	at  time.Duration
}

// add notes a write that ended now.
func (s *slowness) add(now, took time.Duration) {
	if took < slowWrite {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.sum, s.at = min(s.faded(now)+took, slowMemory), now
}

// share returns a number from 0 to 1.
func (s *slowness) share(now time.Duration) float64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	return float64(s.faded(now)) / float64(slowMemory)
}

// faded returns what is left of the sum. s.mu is held.
func (s *slowness) faded(now time.Duration) time.Duration {
	return time.Duration(float64(s.sum) * math.Exp(-float64(max(now-s.at, 0))/float64(slowMemory)))
}
