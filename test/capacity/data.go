package main

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"math/rand/v2"
	"strconv"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/baton-cluster/baton"
)

const (
	ttl        = 24 * time.Hour
	valueBytes = 1 << 10
	// A large session has itemCount items of itemBytes.
	itemCount, itemBytes = 1000, 100_000

	clients     = 256 // that work at once
	sampleSize  = 1000
	batchSize   = 250
	reportEvery = 100_000 // sessions
)

// random returns bytes that do not compress, and that depend only on the arguments.
func random(size int, session string, part int) []byte {
	var seed [32]byte
	copy(seed[8:], session)
	binary.BigEndian.PutUint64(seed[:], uint64(part))
	b := make([]byte, size)
	_, _ = rand.NewChaCha8(seed).Read(b)
	return b
}

func smallID(i int) string      { return fmt.Sprint("user-", i) }
func largeID(i int) string      { return fmt.Sprint("chat-", i) }
func secretOf(id string) []byte { return random(32, id, -1) }

// retryUntilAccepted repeats fn while the cluster refuses it for a reason that passes: a node is overloaded, or its
// disk must catch up.
func retryUntilAccepted(ctx context.Context, fn func() error) error {
	for {
		err := fn()
		if code := baton.CodeOf(err); code != baton.CodeBudgetExceeded && code != baton.CodeOverloaded || ctx.Err() != nil {
			return err
		}
		time.Sleep(100 * time.Millisecond)
	}
}

func (t *trial) open(ctx context.Context, id string, node int) (s *baton.Session, err error) {
	err = retryUntilAccepted(ctx, func() (err error) {
		s, err = t.client.Open(ctx, baton.OpenOptions{ID: id, Secret: secretOf(id), TTL: ttl, Node: t.nodes.Nodes[node%3].Name})
		return err
	})
	return s, err
}

// forEach calls fn for the numbers below n, from many goroutines.
func forEach(ctx context.Context, n int, fn func(ctx context.Context, i int) error) error {
	g, ctx := errgroup.WithContext(ctx)
	g.SetLimit(clients)
	for i := 0; i < n && ctx.Err() == nil; i++ {
		g.Go(func() error { return fn(ctx, i) })
	}
	return g.Wait()
}

func (t *trial) fill(ctx context.Context) error {
	g, ctx := errgroup.WithContext(ctx)
	var next atomic.Int64
	for node := range 2 * len(t.nodes.Nodes) {
		g.Go(func() error { return t.writeSmall(ctx, node, &next) })
	}
	g.Go(func() (err error) {
		for i := 0; i < t.large && err == nil; i++ {
			err = t.writeLarge(ctx, i)
		}
		return err
	})
	err := g.Wait()
	t.filled = err == nil
	return err
}

// writeSmall has a node write batches of small sessions, until next has passed the last.
func (t *trial) writeSmall(ctx context.Context, node int, next *atomic.Int64) error {
	s, err := t.open(ctx, fmt.Sprint("filler-", node), node)
	if err != nil {
		return err
	}
	for end := int(next.Add(batchSize)); end-batchSize < t.sessions; end = int(next.Add(batchSize)) {
		if _, err := s.Query(ctx, "fill", fmt.Append(nil, end-batchSize, min(end, t.sessions))); err != nil {
			return err
		}
		if end%reportEvery == 0 {
			logf("%d of %d; %s", end, t.sessions, t.watch.describe())
		}
	}
	return s.Destroy(ctx)
}

func (t *trial) writeLarge(ctx context.Context, i int) error {
	s, err := t.open(ctx, largeID(i), i)
	for n := 1; n <= itemCount && err == nil; n++ {
		err = retryUntilAccepted(ctx, func() error {
			reply, err := s.Call(ctx, "append", random(itemBytes, s.ID(), n))
			if err == nil && string(reply.Payload) != strconv.Itoa(n) {
				return fmt.Errorf("item %d of %s has got the number %s", n, s.ID(), reply.Payload)
			}
			return err
		})
	}
	if err != nil {
		return err
	}
	return s.Detach(ctx)
}

// readSmall compares a small session with what was written.
func (t *trial) readSmall(ctx context.Context, i int) error {
	s, err := t.client.Resume(ctx, smallID(i), secretOf(smallID(i)))
	if err != nil {
		return err
	}
	v, err := s.Get(ctx, "value")
	if err == nil && !bytes.Equal(v.Value, random(valueBytes, s.ID(), 0)) {
		err = fmt.Errorf("%s has another value", s.ID())
	}
	return errors.Join(err, s.Detach(ctx))
}

// readLarge compares the first, the last and some random items of a large session.
func (t *trial) readLarge(ctx context.Context, i int) error {
	s, err := t.client.Resume(ctx, largeID(i), secretOf(largeID(i)))
	if err != nil {
		return err
	}
	for _, n := range append(rand.Perm(itemCount)[:10], 1, itemCount, itemCount+1) {
		var want []byte
		if 1 <= n && n <= itemCount {
			want = random(itemBytes, s.ID(), n)
		}
		if reply, err := s.Query(ctx, "item", strconv.AppendInt(nil, int64(n), 10)); err != nil || !bytes.Equal(reply.Payload, want) {
			return fmt.Errorf("item %d of %s has %d other bytes: %v", n, s.ID(), len(reply.Payload), err)
		}
	}
	return s.Detach(ctx)
}

// readSome reads n different small sessions, which are spread evenly.
func (t *trial) readSome(ctx context.Context, n int) error {
	step := t.sessions / n
	first := rand.IntN(step)
	return forEach(ctx, n, func(ctx context.Context, i int) error { return t.readSmall(ctx, first+i*step) })
}

// readSample checks the number of sessions, all large ones, and some small ones.
func (t *trial) readSample(ctx context.Context) error {
	if !t.filled {
		return nil
	}
	st, err := t.nodes.Status(ctx)
	if err == nil && st.Sessions.Total != t.sessions+t.large {
		err = fmt.Errorf("the cluster has %d sessions, want %d", st.Sessions.Total, t.sessions+t.large)
	}
	if err == nil {
		err = errors.Join(t.readSome(ctx, min(t.sessions, sampleSize)), forEach(ctx, t.large, t.readLarge))
	}
	if err == nil {
		logf("the sessions are intact; %s", t.watch.describe())
	}
	return err
}
