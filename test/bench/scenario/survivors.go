package main

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/lab/checker"
	"github.com/baton-cluster/baton/lab/workload"
)

// servedPollEvery is how often WaitServed checks whether sessions are served again.
const servedPollEvery = 20 * time.Millisecond

// Survivors is a set of sessions that are called while their nodes die. Each
// session increments its counter, one call at a time, so every reply has a
// known expected value.
type Survivors struct {
	think time.Duration // mean pause between two calls of a session
	// Listeners makes some sessions only listen, without calls.
	Listeners bool
	Clients   []*baton.Client
	all       []*Survivor

	Lost, Duplicated atomic.Int64
	Calls, Refused   atomic.Int64 // Refused: calls that failed
	mu               sync.Mutex
	Unread           int    // sessions whose final counter could not be read
	lastFailure      string // describes the last failed call or wrong sum
	loops            sync.WaitGroup
}

// Survivor is one session of a Survivors. Survivors.mu guards its mutable
// fields.
type Survivor struct {
	id        string
	s         *baton.Session
	want      int64 // expected counter: acknowledged calls, and failed calls known to have been applied
	uncertain int64 // failed calls that may or may not have been applied
	epoch     uint64
	node      string // the node that replied last
	servedAt  time.Time
	listens   bool // makes no calls; its client finds the new owner by itself
	wake      chan struct{}
}

// One in listenersPart sessions only listens, if Survivors.Listeners is set.
const listenersPart = 10

func NewSurvivors(think time.Duration) *Survivors {
	return &Survivors{think: think}
}

// Open opens n sessions over the clients, each at the node that place names.
func (v *Survivors) Open(ctx context.Context, n int, place func(i int) string) error {
	run := fmt.Sprintf("%08x", rand.Uint32())
	v.all = make([]*Survivor, n)
	g, ctx := errgroup.WithContext(ctx)
	g.SetLimit(4 * workload.OpenersMax)
	for i := range n {
		g.Go(func() error {
			s, err := v.Clients[i%len(v.Clients)].Open(
				ctx,
				baton.OpenOptions{ID: fmt.Sprintf("survivor-%s-%d", run, i), TTL: time.Hour, Node: place(i)},
			)
			if err != nil {
				return err
			}
			sv := &Survivor{id: s.ID(), s: s, wake: make(chan struct{}, 1)}
			v.all[i] = sv
			v.call(ctx, sv)
			return ctx.Err()
		})
	}
	return g.Wait()
}

// Run starts calling all sessions until ctx ends. Finish waits for the last
// calls.
func (v *Survivors) Run(ctx context.Context) {
	for i, sv := range v.all {
		if sv.listens = v.Listeners && i%listenersPart == listenersPart-1; sv.listens {
			sv.s.OnMove(func(m baton.Move) { v.recordMove(sv, m) })
			continue
		}
		rng := rand.New(rand.NewPCG(uint64(i), 0))
		v.loops.Go(func() {
			for v.pause(ctx, rng, sv) {
				v.call(context.WithoutCancel(ctx), sv)
			}
		})
	}
}

// pause waits for a random think time, or until CallNow wakes the session. It
// reports false if ctx has ended.
func (v *Survivors) pause(ctx context.Context, rng *rand.Rand, sv *Survivor) bool {
	t := time.NewTimer(time.Duration(rng.Int64N(int64(2 * v.think))))
	defer t.Stop()
	select {
	case <-t.C:
	case <-sv.wake:
	case <-ctx.Done():
		return false
	}
	return true
}

func (v *Survivors) call(ctx context.Context, sv *Survivor) {
	ctx, cancel := context.WithTimeout(ctx, workload.CallTimeout)
	defer cancel()
	sum, r, err := sv.s.Incr(ctx, checker.KeyCounter, 1)
	v.Calls.Add(1)
	v.mu.Lock()
	defer v.mu.Unlock()
	if err != nil {
		v.Refused.Add(1)
		sv.uncertain++
		v.lastFailure = fmt.Sprintf("%s: %v", sv.id, err)
		return
	}
	sv.want++
	v.checkSum(sv, sum)
	if r.Epoch > sv.epoch {
		sv.epoch, sv.servedAt = r.Epoch, time.Now()
	}
	sv.node = r.Node
}

// recordMove records that a session's client has found a new owner.
func (v *Survivors) recordMove(sv *Survivor, m baton.Move) {
	v.mu.Lock()
	defer v.mu.Unlock()
	if m.Epoch > sv.epoch {
		sv.epoch, sv.servedAt, sv.node = m.Epoch, time.Now(), m.To.Name
	}
}

// checkSum checks a session's counter against the expected value. v.mu is held.
func (v *Survivors) checkSum(sv *Survivor, sum int64) {
	if counted := min(sum-sv.want, sv.uncertain); counted > 0 {
		sv.want += counted
		sv.uncertain -= counted
	}
	if sum == sv.want {
		return
	}
	v.lastFailure = fmt.Sprintf("%s: the sum was %d after %d calls", sv.id, sum, sv.want)
	v.Lost.Add(max(0, sv.want-sum))
	v.Duplicated.Add(max(0, sum-sv.want))
	sv.want = sum
}

// OwnedBy returns the sessions whose clients last saw node as the owner, with
// their epochs, split into callers and listeners.
func (v *Survivors) OwnedBy(node string) (callers, listeners map[*Survivor]uint64) {
	v.mu.Lock()
	defer v.mu.Unlock()
	callers, listeners = map[*Survivor]uint64{}, map[*Survivor]uint64{}
	for _, sv := range v.all {
		switch {
		case sv.node != node:
		case sv.listens:
			listeners[sv] = sv.epoch
		default:
			callers[sv] = sv.epoch
		}
	}
	return callers, listeners
}

// CallNow makes the given sessions, whose node was killed, call at once. Other
// sessions keep their pace, so that they do not add to the new owners' load.
func (v *Survivors) CallNow(owned map[*Survivor]uint64) {
	for sv := range owned {
		select {
		case sv.wake <- struct{}{}:
		default:
		}
	}
}

// WaitServed waits until all sessions in owned have replied under a later epoch, or
// ctx ends. It returns each session's delay after since, in microseconds, and
// the number that have not replied.
func (v *Survivors) WaitServed(ctx context.Context, owned map[*Survivor]uint64, since time.Time) (took []int64, missing int) {
	for {
		took, missing = took[:0], 0
		v.mu.Lock()
		for sv, epoch := range owned {
			if sv.epoch > epoch {
				took = append(took, sv.servedAt.Sub(since).Microseconds())
			} else {
				missing++
			}
		}
		v.mu.Unlock()
		if missing == 0 {
			return took, 0
		}
		select {
		case <-ctx.Done():
			return took, missing
		case <-time.After(servedPollEvery):
		}
	}
}

// Finish waits for the last calls, and compares each session's stored counter
// with the replies that its client got.
func (v *Survivors) Finish(ctx context.Context) {
	v.loops.Wait()
	var g errgroup.Group
	g.SetLimit(4 * workload.OpenersMax)
	for _, sv := range v.all {
		g.Go(func() error {
			sum, _, err := checker.ReadVersion(ctx, sv.s, checker.KeyCounter)
			v.mu.Lock()
			defer v.mu.Unlock()
			if err != nil {
				v.Unread++
				v.lastFailure = fmt.Sprintf("%s could not be read in the end: %v", sv.id, err)
				return nil
			}
			v.checkSum(sv, sum)
			return nil
		})
	}
	_ = g.Wait()
	for _, sv := range v.all {
		g.Go(func() error { _ = sv.s.Destroy(ctx); return nil }) // after a failure the session expires
	}
	_ = g.Wait()
}

func (v *Survivors) Close() {
	for _, c := range v.Clients {
		_ = c.Close()
	}
}

// LastFailure describes the last failure, or returns "" if there was none.
func (v *Survivors) LastFailure() string {
	v.mu.Lock()
	defer v.mu.Unlock()
	return v.lastFailure
}
