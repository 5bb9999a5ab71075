package workload

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/internal/lab/checker"
)

// AnsweredWithin bounds a call: however long a failover takes, each call has
// to succeed in the end, and one that does not is reported.
const AnsweredWithin = time.Minute

// lookEvery is how often it is looked whether sessions are served again.
const lookEvery = 20 * time.Millisecond

// Survivors are sessions that are called while their nodes die, and compare every
// answer with what it must be: each counts its own calls, one at a time.
type Survivors struct {
	think time.Duration // mean pause between two calls of a session
	// Listeners: some sessions make no calls.
	Listeners bool
	Clients   []*baton.Client
	all       []*Survivor

	Lost, Duplicated atomic.Int64
	Calls, Refused   atomic.Int64 // refused: calls that ended in an error
	mu               sync.Mutex
	Unread           int    // sessions whose counter could not be compared in the end
	why              string // of the last refusal, or of a sum that was wrong
	lanes            sync.WaitGroup
}

// Survivor is one session. The owner's mu guards what changes.
type Survivor struct {
	id       string
	s        *baton.Session
	want     int64 // calls answered so far, and those that counted though refused
	maybe    int64 // calls that were refused, and may have counted or not
	epoch    uint64
	node     string // that answered last
	servedAt time.Time
	listens  bool // it makes no calls, and learns of its new owner by itself
	wake     chan struct{}
}

// listenersPart is how many sessions there are for each that only listens.
const listenersPart = 10

func NewSurvivors(think time.Duration) *Survivors {
	return &Survivors{think: think}
}

// Open opens n sessions over the clients, each at the node that place names.
func (v *Survivors) Open(ctx context.Context, n int, place func(i int) string) error {
	run := fmt.Sprintf("%08x", rand.Uint32())
	v.all = make([]*Survivor, n)
	g, ctx := errgroup.WithContext(ctx)
	g.SetLimit(4 * OpenersMax)
	for i := range n {
		g.Go(func() error {
			s, err := v.Clients[i%len(v.Clients)].Open(ctx, baton.OpenOptions{ID: fmt.Sprintf("survivor-%s-%d", run, i), TTL: time.Hour, Node: place(i)})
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

// Run calls all sessions until ctx ends; wait returns when the last call has its
// answer.
func (v *Survivors) Run(ctx context.Context) {
	for i, sv := range v.all {
		if sv.listens = v.Listeners && i%listenersPart == listenersPart-1; sv.listens {
			sv.s.OnMove(func(m baton.Move) { v.heard(sv, m) })
			continue
		}
		rng := rand.New(rand.NewPCG(uint64(i), 0))
		v.lanes.Go(func() {
			for v.pause(ctx, rng, sv) {
				v.call(context.WithoutCancel(ctx), sv)
			}
		})
	}
}

// pause waits a while, or until the session's node was killed.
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
	ctx, cancel := context.WithTimeout(ctx, AnsweredWithin)
	defer cancel()
	sum, r, err := sv.s.Incr(ctx, checker.KeyCounter, 1)
	v.Calls.Add(1)
	v.mu.Lock()
	defer v.mu.Unlock()
	if err != nil {
		v.Refused.Add(1)
		sv.maybe++
		v.why = fmt.Sprintf("%s: %v", sv.id, err)
		return
	}
	sv.want++
	v.compare(sv, sum)
	if r.Epoch > sv.epoch {
		sv.epoch, sv.servedAt = r.Epoch, time.Now()
	}
	sv.node = r.Node
}

// heard notes that a session's client has learnt of a new owner.
func (v *Survivors) heard(sv *Survivor, m baton.Move) {
	v.mu.Lock()
	defer v.mu.Unlock()
	if m.Epoch > sv.epoch {
		sv.epoch, sv.servedAt, sv.node = m.Epoch, time.Now(), m.To.Name
	}
}

// compare holds a session's counter against what it must be. v.mu is held.
func (v *Survivors) compare(sv *Survivor, sum int64) {
	if counted := min(sum-sv.want, sv.maybe); counted > 0 {
		sv.want += counted
		sv.maybe -= counted
	}
	if sum == sv.want {
		return
	}
	v.why = fmt.Sprintf("%s: the sum was %d after %d calls", sv.id, sum, sv.want)
	v.Lost.Add(max(0, sv.want-sum))
	v.Duplicated.Add(max(0, sum-sv.want))
	sv.want = sum
}

// OwnedBy returns the sessions of a node, as far as their clients know, with their
// epochs: those that call, and those that only listen.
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

// Hurry makes the sessions of a node that was killed call now. The others go on as before:
// if they called at once, too, the new owners would be busy with that.
func (v *Survivors) Hurry(owned map[*Survivor]uint64) {
	for sv := range owned {
		select {
		case sv.wake <- struct{}{}:
		default:
		}
	}
}

// Served waits until all of owned have answered under a later epoch. It returns
// how long after since each did, in microseconds, and how many have not.
func (v *Survivors) Served(ctx context.Context, owned map[*Survivor]uint64, since time.Time) (took []int64, missing int) {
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
		case <-time.After(lookEvery):
		}
	}
}

// Finish waits for the last answers and compares each session's counter on
// record with the replies that its client got.
func (v *Survivors) Finish(ctx context.Context) {
	v.lanes.Wait()
	var g errgroup.Group
	g.SetLimit(4 * OpenersMax)
	for _, sv := range v.all {
		g.Go(func() error {
			sum, _, err := ReadVersion(ctx, sv.s, checker.KeyCounter)
			v.mu.Lock()
			defer v.mu.Unlock()
			if err != nil {
				v.Unread++
				v.why = fmt.Sprintf("%s could not be read in the end: %v", sv.id, err)
				return nil
			}
			v.compare(sv, sum)
			return nil
		})
	}
	_ = g.Wait()
	for _, sv := range v.all {
		g.Go(func() error { _ = sv.s.Close(ctx); return nil }) // what is left expires
	}
	_ = g.Wait()
}

func (v *Survivors) Close() {
	for _, c := range v.Clients {
		_ = c.Close()
	}
}

// Reason is what went wrong last, "" if nothing did.
func (v *Survivors) Reason() string {
	v.mu.Lock()
	defer v.mu.Unlock()
	return v.why
}
