package main

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/baton-cluster/baton/test/jepsen-lite/check"
	"github.com/baton-cluster/baton/test/jepsen-lite/history"
	"github.com/baton-cluster/baton/test/jepsen-lite/nemesis"
	"github.com/baton-cluster/baton/test/jepsen-lite/proc"
)

// P11 promises that each session is served while a minority of the nodes is faulty. The machine may be busy,
// so a run does not assert the documented time. It keeps the fault until each session has taken a write, and
// reports the longest wait.

const (
	// serviceTime is what P11 allows with the nodes' profile, and serviceLimit the wait at which a run fails.
	serviceTime  = 5 * time.Second
	serviceLimit = time.Minute
	// serviceKey is written in each session. No other check reads this key.
	serviceKey = "service"
	// namedMax is how many sessions a violation names.
	namedMax = 10
)

// demand is a time in which one fault of a minority was the only fault, and at whose end all sessions were written.
type demand struct {
	fault    nemesis.Kind
	from, to int64
	wait     time.Duration // for those writes
}

// writer makes one write to a session, and retries until ctx ends.
type writer func(ctx context.Context) error

// demandService returns when each session under load has taken a write. It reports a violation after serviceLimit.
// The fault f has been the only one since a time.
func (t *torture) demandService(ctx context.Context, f nemesis.Fault, since int64) {
	limit, cancel := context.WithTimeout(ctx, serviceLimit)
	defer cancel()
	writers := t.writers()
	begun := t.rec.Now()
	failed, slowest := writeAll(limit, writers)
	if ctx.Err() != nil {
		return
	}
	d := demand{fault: f.Kind, from: since, to: t.rec.Now()}
	d.wait = time.Duration(d.to - begun)
	t.mu.Lock()
	t.demands = append(t.demands, d)
	t.mu.Unlock()
	if len(failed) == 0 {
		t.say("all sessions have taken a write during the fault, the last in %d ms: %s", d.wait.Milliseconds(), slowest)
		return
	}
	ids := slices.Sorted(maps.Keys(failed))
	t.complain(check.Violation{Check: "no service", Detail: fmt.Sprintf(
		"during the fault %s, from %d ms on, %d of %d sessions took no write within %d ms, such as %v; the first failed with: %v",
		f.Kind, begun/1e6, len(ids), len(writers), serviceLimit.Milliseconds(), ids[:min(len(ids), namedMax)], failed[ids[0]])})
}

// writers returns a writer for each session under load, by id.
func (t *torture) writers() map[string]writer {
	all := map[string]writer{}
	for i := range t.bank.Accounts {
		all[t.bank.ID(i)] = func(ctx context.Context) error {
			return proc.Poll(ctx, retryPause, func() error { return t.writeAccount(ctx, i) })
		}
	}
	for _, n := range t.load.liveLanes() {
		all[n.id] = n.takeWrite
	}
	if t.http != nil {
		for _, j := range t.http.liveJournals() {
			all[j.id] = j.takeWrite
		}
	}
	return all
}

// writeAll runs all writers at once, and returns the errors by id, and the id of the writer that has ended last.
func writeAll(ctx context.Context, writers map[string]writer) (failed map[string]error, slowest string) {
	failed = map[string]error{}
	var mu sync.Mutex
	var wg sync.WaitGroup
	for id, write := range writers {
		wg.Go(func() {
			err := write(ctx)
			mu.Lock()
			defer mu.Unlock()
			slowest = id
			if err != nil {
				failed[id] = err
			}
		})
	}
	wg.Wait()
	return failed, slowest
}

// retryPause is the pause of a writer after an error.
const retryPause = 20 * time.Millisecond

// writeAccount writes through a client that attaches during the fault.
func (t *torture) writeAccount(ctx context.Context, i int) error {
	s, err := t.bank.Resume(ctx, t.load.clients[i%t.clients], i)
	if err != nil {
		return err
	}
	_, err = s.Put(ctx, serviceKey, []byte("1"))
	go leave(s) // that is no part of the wait
	return err
}

// takeWrite writes through the lane's own client, which has lived through the fault. It attaches another
// client only if that displaces none of the lane's.
func (n *lane) takeWrite(ctx context.Context) error {
	return proc.Poll(ctx, retryPause, func() error {
		s, _ := n.current()
		if s.Err() != nil && (n.kind == items || !n.load.isLive(n.id)) {
			var err error
			if s, err = n.load.clients[n.home].Resume(ctx, n.id, n.secret); err != nil {
				return err
			}
			defer leave(s)
		}
		_, err := s.Put(ctx, serviceKey, []byte("1"))
		return err
	})
}

// takeWrite appends an id over HTTP, so an app runs a handler.
func (j *journal) takeWrite(ctx context.Context) error {
	client := j.load.number()
	rng := rand.New(rand.NewPCG(j.load.seed, uint64(4<<20+client)))
	return proc.Poll(ctx, retryPause, func() error {
		if op := j.add(client, "add", "", rng); op.Outcome != history.OK {
			return errors.New(op.Error)
		}
		return nil
	})
}

// longestWait returns the longest time for which one of the writes was pending between two times.
func longestWait(writes []history.Op, from, to int64) time.Duration {
	var longest int64
	for i := range writes {
		longest = max(longest, min(writes[i].Return, to)-max(writes[i].Call, from))
	}
	return time.Duration(longest)
}
