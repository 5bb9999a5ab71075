package raftlog

import (
	"math"
	"sync"
	"time"
)

const (
	// slowWrite is the write latency that users notice.
	slowWrite = 100 * time.Millisecond
	// slowMemory is the time constant with which slow writes decay.
	slowMemory = 20 * time.Second
)

// slowness is an exponentially decaying sum of the time spent in slow writes.
type slowness struct {
	mu  sync.Mutex
	sum time.Duration // the decayed sum at time at
	at  time.Duration
}

// addWrite records a write that ended now.
func (s *slowness) addWrite(now, took time.Duration) {
	if took < slowWrite {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.sum, s.at = min(s.decayedSum(now)+took, slowMemory), now
}

// slowFraction returns the sum as a fraction of slowMemory, from 0 to 1.
func (s *slowness) slowFraction(now time.Duration) float64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	return float64(s.decayedSum(now)) / float64(slowMemory)
}

// decayedSum returns the sum as of now. s.mu is held.
func (s *slowness) decayedSum(now time.Duration) time.Duration {
	return time.Duration(float64(s.sum) * math.Exp(-float64(max(now-s.at, 0))/float64(slowMemory)))
}
