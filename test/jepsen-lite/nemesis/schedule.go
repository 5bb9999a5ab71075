package nemesis

import (
	"context"
	"sync"
	"time"
)

// schedule is the clock of a plan. The clock stands still while a fault lasts longer than planned, so
// that no other fault begins meanwhile, and later faults keep their distances.
type schedule struct {
	now func() int64 // nanoseconds since the run began
	// running has an element while the clock stands still, or a fault begins.
	running chan struct{}

	mu      sync.Mutex
	zero    time.Duration // the time of the run that is time 0 of the plan
	inForce int           // faults
	changed int64         // when a fault last began or ended
}

func newSchedule(now func() int64) *schedule {
	return &schedule{now: now, running: make(chan struct{}, 1), zero: time.Duration(now())}
}

// until returns how long it is until a time of the plan.
func (s *schedule) until(at time.Duration) time.Duration {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.zero + at - time.Duration(s.now())
}

// postpone moves the rest of the plan.
func (s *schedule) postpone(by time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.zero += max(by, 0)
}

// await waits for a time of the plan, and then adds to the number of faults in force. It reports false if ctx has ended.
func (s *schedule) await(ctx context.Context, at time.Duration, faults int) bool {
	for sleep(ctx, s.until(at)) {
		s.running <- struct{}{}
		due := s.until(at) <= 0
		if due {
			s.count(faults)
		}
		<-s.running
		if due {
			return true
		}
	}
	return false
}

// count adds to the number of faults in force.
func (s *schedule) count(faults int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if faults != 0 {
		s.inForce += faults
		s.changed = s.now()
	}
}

// ifAlone calls prolong if exactly one fault is in force, with the time since which that is so. The clock stands
// still until prolong returns.
func (s *schedule) ifAlone(prolong func(since int64)) {
	s.running <- struct{}{}
	defer func() { <-s.running }()
	s.mu.Lock()
	alone, since := s.inForce == 1, s.changed
	s.mu.Unlock()
	if alone {
		begun := s.now()
		prolong(since)
		s.postpone(time.Duration(s.now() - begun))
	}
}

// sleep reports false if ctx has ended.
func sleep(ctx context.Context, d time.Duration) bool {
	t := time.NewTimer(max(d, 0))
	defer t.Stop()
	select {
	case <-t.C:
		return ctx.Err() == nil
	case <-ctx.Done():
		return false
	}
}
