package disk

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/test/rig"
)

const (
	// clients is the number of sessions that are written at once.
	clients = 6
	// refusalsMax is after how many refused writes the clients stop. On a low disk, each first waits for space.
	refusalsMax = 100
	// openPatience bounds an Open, which waits for space instead of failing with budget_exceeded.
	openPatience = 2 * time.Second
)

// document is a session, with the values that the cluster has acknowledged for its keys.
type document struct {
	session    *baton.Session
	valueBytes int
	seeds      map[string]uint64 // by key
}

// A document has one large value, or many that are too small for the database to keep them apart from their keys.
var shapes = []struct{ keys, valueBytes int }{{1, 900_000}, {1, 900_000}, {4, 200_000}, {10, 20_000}, {30, 400}}

func (d *document) value(seed uint64) []byte {
	var key [32]byte
	binary.BigEndian.PutUint64(key[:], seed)
	b := make([]byte, d.valueBytes)
	_, _ = rand.NewChaCha8(key).Read(b)
	return b
}

// load is the clients of a cluster. The only error that they accept is budget_exceeded.
type load struct {
	c        *cluster
	mu       sync.Mutex
	docs     []*document
	refusals atomic.Int64 // of writes
	unopened atomic.Int64 // Opens that found no space in time
	written  atomic.Int64 // bytes
}

// accept counts a refusal, and returns any other error.
func (l *load) accept(err error) error {
	if baton.CodeOf(err) == baton.CodeBudgetExceeded {
		l.refusals.Add(1)
		return nil
	}
	return err
}

func (l *load) put(ctx context.Context, d *document, key string) error {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Minute)
	defer cancel()
	seed := rand.Uint64()
	_, err := d.session.Put(ctx, key, d.value(seed))
	if err == nil {
		d.seeds[key] = seed
		l.written.Add(int64(d.valueBytes))
	}
	return l.accept(err)
}

// add opens a document and writes its keys.
func (l *load) add(ctx context.Context) error {
	opening, cancel := context.WithTimeout(ctx, openPatience)
	defer cancel()
	s, err := l.c.client.Open(opening, baton.OpenOptions{TTL: time.Hour})
	if baton.CodeOf(err) == baton.CodeDeadlineExceeded {
		l.unopened.Add(1)
		return nil
	}
	if err != nil {
		return err
	}
	shape := shapes[rand.IntN(len(shapes))]
	d := &document{session: s, valueBytes: shape.valueBytes, seeds: map[string]uint64{}}
	for i := 0; i < shape.keys && err == nil; i++ {
		err = l.put(ctx, d, fmt.Sprint("k", i))
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.docs = append(l.docs, d)
	return err
}

// fillUntil adds documents until done reports true.
func (l *load) fillUntil(done func() bool) {
	l.c.t.Helper()
	var g errgroup.Group
	for range clients {
		g.Go(func() (err error) {
			for err == nil && !done() {
				err = l.add(l.c.t.Context())
			}
			return err
		})
	}
	rig.Must(l.c.t, g.Wait())
	l.report("filled")
}

// fillUntilRefused adds documents until the cluster refuses, and beyond.
func (l *load) fillUntilRefused() {
	l.c.t.Helper()
	refusals, unopened := l.refusals.Load(), l.unopened.Load()
	l.fillUntil(func() bool {
		return l.refusals.Load() >= refusals+refusalsMax || l.unopened.Load() >= unopened+5*clients
	})
}

func (l *load) forEach(docs []*document, fn func(context.Context, *document) error) {
	l.c.t.Helper()
	var g errgroup.Group
	g.SetLimit(clients)
	for _, d := range docs {
		g.Go(func() error { return fn(l.c.t.Context(), d) })
	}
	rig.Must(l.c.t, g.Wait())
}

// overwrite replaces each value by one of the same size, until the cluster has refused refusalsMax writes.
func (l *load) overwrite() {
	l.c.t.Helper()
	before := l.refusals.Load()
	l.forEach(l.docs, func(ctx context.Context, d *document) error {
		for key := range d.seeds {
			if l.refusals.Load() >= before+refusalsMax {
				break
			}
			if err := l.put(ctx, d, key); err != nil {
				return err
			}
		}
		return nil
	})
	l.report("overwritten")
}

// remove takes the data of all but each keepEvery-th document away. It closes sessions, and deletes the keys of some. No
// deletion may be refused.
func (l *load) remove(keepEvery int) {
	l.c.t.Helper()
	var kept, closed, emptied []*document
	for i, d := range l.docs {
		switch {
		case i%keepEvery == 0:
			kept = append(kept, d)
		case i%7 == 1:
			emptied = append(emptied, d)
		default:
			closed = append(closed, d)
		}
	}
	l.forEach(emptied, func(ctx context.Context, d *document) error {
		for key := range d.seeds {
			if _, _, err := d.session.Delete(ctx, key); err != nil {
				return err
			}
		}
		clear(d.seeds)
		return nil
	})
	l.forEach(closed, func(ctx context.Context, d *document) error { return d.session.Destroy(ctx) })
	l.docs = append(kept, emptied...)
	l.report("deleted")
}

// check reads all values.
func (l *load) check() {
	l.c.t.Helper()
	l.forEach(l.docs, func(ctx context.Context, d *document) error {
		for key, seed := range d.seeds {
			if got, err := d.session.Get(ctx, key); err != nil || !bytes.Equal(got.Value, d.value(seed)) {
				return fmt.Errorf("%s of session %s is not as it was acknowledged (%v)", key, d.session.ID(), err)
			}
		}
		return nil
	})
}

// awaitGrowth waits until the cluster accepts a new document.
func (l *load) awaitGrowth() {
	l.c.t.Helper()
	l.c.await("growth is accepted", func() error {
		before := l.refusals.Load() + l.unopened.Load()
		rig.Must(l.c.t, l.add(l.c.t.Context()))
		if l.refusals.Load()+l.unopened.Load() > before {
			return errors.New("it is refused")
		}
		return nil
	})
}

func (l *load) liveBytes() (sum int64) {
	for _, d := range l.docs {
		sum += int64(len(d.seeds) * d.valueBytes)
	}
	return sum
}

func (l *load) report(when string) {
	l.c.t.Helper()
	l.c.checkRunning()
	var used []int64
	for _, n := range l.c.Nodes {
		used = append(used, l.c.usedBytes(n)/mib)
	}
	l.c.t.Logf(
		"%s: %d MiB live, %d MiB written, %d refusals; the nodes use %v MiB",
		when,
		l.liveBytes()/mib,
		l.written.Load()/mib,
		l.refusals.Load(),
		used,
	)
}
