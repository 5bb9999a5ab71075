package overload

import (
	"fmt"
	"testing"
	"time"

	"github.com/baton-cluster/baton/internal/wire"
)

// server serves one piece of work at a time, in virtual time.
type server struct {
	*Queue
	now, cost time.Duration
	freeAt    time.Duration
	jobs      []job

	served, refused map[string]int
	longestWait     time.Duration // of the admitted work
}

type job struct {
	place  Place
	doneAt time.Duration
	caller string
}

func newServer(cost time.Duration) *server {
	s := &server{cost: cost}
	s.Queue = NewQueue(func() time.Duration { return s.now }, 4)
	s.resetCounts()
	return s
}

func (s *server) resetCounts() {
	s.served, s.refused, s.longestWait = map[string]int{}, map[string]int{}, 0
}

func (s *server) call(caller string) {
	if s.Admit(wire.CallerKey{Kind: wire.CallerUser, Name: caller}) > 0 {
		s.refused[caller]++
		return
	}
	s.freeAt = max(s.freeAt, s.now) + s.cost
	s.longestWait = max(s.longestWait, s.freeAt-s.now)
	s.jobs = append(s.jobs, job{s.Enter(1), s.freeAt, caller})
}

// run lets time pass, while each caller makes the given number of calls a second.
func (s *server) run(d time.Duration, rates map[string]int) {
	for ms := range int(d.Milliseconds()) {
		s.now += time.Millisecond
		for len(s.jobs) > 0 && s.jobs[0].doneAt <= s.now {
			s.Pass(s.jobs[0].place)
			s.served[s.jobs[0].caller]++
			s.jobs = s.jobs[1:]
		}
		for caller, rate := range rates {
			for range (ms+1)*rate/1000 - ms*rate/1000 {
				s.call(caller)
			}
		}
	}
}

const cost, capacity = 4 * time.Millisecond, 250

func TestLastingOverloadIsServedAtCapacityWithAShortWait(t *testing.T) {
	for _, rate := range []int{capacity * 11 / 10, 3 * capacity, 10 * capacity} {
		s := newServer(cost)
		s.run(10*time.Second, map[string]int{"a": rate})
		s.resetCounts()
		s.run(10*time.Second, map[string]int{"a": rate})
		if s.served["a"] < 9*capacity || s.longestWait > 6*Target {
			t.Errorf("%d calls a second: %d were served in 10 s, after up to %v", rate, s.served["a"], s.longestWait)
		}

		s.run(time.Second, map[string]int{"a": capacity / 2})
		s.resetCounts()
		s.run(2*time.Second, map[string]int{"a": capacity / 2})
		if s.refused["a"] > 0 || s.IsOverloaded() {
			t.Errorf("%d calls a second: %d were refused after the overload", rate, s.refused["a"])
		}
	}
}

func TestNothingIsRefusedWithoutALastingOverload(t *testing.T) {
	steady := map[string]int{"a": capacity * 7 / 10}
	for name, load := range map[string]func(*server){
		"a load below the capacity": func(s *server) { s.run(time.Minute, steady) },
		"a burst":                   func(s *server) { s.run(200*time.Millisecond, map[string]int{"a": 100 * capacity}) },
		"a pause": func(s *server) {
			s.cost, s.freeAt = 100*time.Microsecond, 3*time.Second
			s.run(10*time.Second, steady)
		},
		"a slow handler": func(s *server) {
			s.cost = 900 * time.Millisecond
			s.run(time.Minute, map[string]int{"a": 1})
		},
	} {
		s := newServer(cost)
		load(s)
		if s.refused["a"] > 0 {
			t.Errorf("%s: %d calls were refused", name, s.refused["a"])
		}
	}
}

func TestACallerWithinItsShareIsNotRefused(t *testing.T) {
	s := newServer(cost)
	rates := map[string]int{"flood": 5 * capacity, "light": capacity / 10}
	s.run(5*time.Second, rates)
	s.resetCounts()
	s.run(10*time.Second, rates)
	if s.refused["light"] > 0 || s.served["flood"] < 8*capacity || s.longestWait > 6*Target {
		t.Errorf("served %v, refused %v, after up to %v", s.served, s.refused, s.longestWait)
	}
}

// The bottleneck serves 40 calls a second, so a share is about one call in a second, or far less.
func TestARareCallerIsNotRefused(t *testing.T) {
	for _, heavyCallers := range []int{24, 90} {
		s := newServer(25 * time.Millisecond)
		for i := range 6000 {
			if i == 1000 {
				s.longestWait = 0 // the first burst has been served
			}
			s.call(fmt.Sprint("heavy", i%heavyCallers))
			// Once each heavy caller has called in the overload, six others call once in three seconds.
			if i >= 250 && i%100 == 50 {
				s.call(fmt.Sprint("light", i/100%6))
			}
			s.run(5*time.Millisecond, nil)
		}
		for i := range 6 {
			if n := s.refused[fmt.Sprint("light", i)]; n > 0 {
				t.Errorf("beside %d heavy callers, %d calls of light caller %d were refused", heavyCallers, n, i)
			}
		}
		if s.longestWait > 10*Target {
			t.Errorf("beside %d heavy callers, a call has waited for %v", heavyCallers, s.longestWait)
		}
	}
}

func TestManyLightCallersAreAnOverloadToo(t *testing.T) {
	s := newServer(cost)
	for i := range 20 * 3 * capacity {
		if i == 10*3*capacity {
			s.resetCounts()
		}
		s.call(string(rune(0x100 + i)))
		s.run(time.Duration(1+i%3/2)*time.Millisecond, nil)
	}
	if len(s.served) < 9*capacity || s.longestWait > 6*Target || len(s.shares.asked) > 5*3*capacity {
		t.Errorf("%d calls were served in 10 s, after up to %v; %d callers are known", len(s.served), s.longestWait, len(s.shares.asked))
	}
}
