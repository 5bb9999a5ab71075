package keyread

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cespare/xxhash/v2"

	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/wire"
)

// writePatience is how long a read waits for a pending write of the same key before it goes ahead anyway. It is longer
// than an election. Without this limit, a read would wait for as long as there is no leader, instead of failing after
// KeyPatience.
const writePatience = 10 * time.Second

// keyWrites tracks the writes of Redis keys that are pending on this node, so that reads of the same keys can wait for
// them. Linearizability does not require that wait. But Redis executes a write on arrival, and web frameworks rely on
// that: they send a redirect while a login session is still being saved, and the next page reads that session.
type keyWrites struct {
	clock env.Clock
	count atomic.Int64 // writes in progress
	mu    sync.Mutex
	last  map[uint64]*keyWrite // the latest pending write of each key, by the key's hash
}

// keyWrite stands for one pending proposal that writes Redis keys, and holds the callbacks of the reads that wait for
// it. A read waits only for the most recent such proposal of each of its keys.
type keyWrite struct {
	waiting []func()
	// late releases the waiting reads if the write has not ended after writePatience. The first waiting read starts it.
	late env.Timer
}

// trackWrites records the keys that cmds write as having a pending write. It returns a callback to use in place of
// done, which releases the reads that wait for these keys, and then calls done. If cmds write no key, it returns done
// itself.
func (k *keyWrites) trackWrites(cmds []*wire.Command, done func([]*wire.Result, error)) func([]*wire.Result, error) {
	var keys []uint64
	for _, cmd := range cmds {
		for _, op := range cmd.GetKeyWrite().GetOps() {
			keys = append(keys, xxhash.Sum64(op.GetKey()))
			if op.GetKind() == wire.KeyOpKind_KEY_OP_KIND_RENAME && len(op.GetArgs()) > 0 {
				keys = append(keys, xxhash.Sum64(op.GetArgs()[0]))
			}
		}
	}
	if len(keys) == 0 {
		return done
	}
	w := &keyWrite{}
	k.count.Add(1)
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.last == nil {
		k.last = map[uint64]*keyWrite{}
	}
	for _, key := range keys {
		k.last[key] = w
	}
	return func(results []*wire.Result, err error) {
		k.finishWrite(w, keys)
		done(results, err)
	}
}

func (k *keyWrites) finishWrite(w *keyWrite, keys []uint64) {
	k.mu.Lock()
	for _, key := range keys {
		if k.last[key] == w {
			delete(k.last, key)
		}
	}
	k.mu.Unlock()
	k.count.Add(-1)
	k.wakeReaders(w)
}

// wakeReaders wakes the reads that wait for w.
func (k *keyWrites) wakeReaders(w *keyWrite) {
	k.mu.Lock()
	waiting := w.waiting
	w.waiting = nil
	if waiting != nil {
		w.late.Stop()
	}
	k.mu.Unlock()
	for _, f := range waiting {
		f()
	}
}

// hasPendingWrite reports whether a write of the key is in progress.
func (k *keyWrites) hasPendingWrite(key []byte) bool {
	if k.count.Load() == 0 {
		return false
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.last[xxhash.Sum64(key)] != nil
}

// afterWrites calls f once the currently pending writes of the queries' keys have
// completed, or after writePatience. f must not block.
func (k *keyWrites) afterWrites(queries []*wire.KeyQuery, f func()) {
	if k.count.Load() == 0 {
		f()
		return
	}
	open := atomic.Int64{} // counts the pending writes, plus one for this call
	open.Store(1)
	one := func() {
		if open.Add(-1) == 0 {
			f()
		}
	}
	k.mu.Lock()
	for _, q := range queries {
		for _, op := range q.GetOps() {
			if w := k.last[xxhash.Sum64(op.GetKey())]; w != nil {
				open.Add(1)
				if w.waiting == nil {
					w.late = k.clock.AfterFunc(writePatience, func() { k.wakeReaders(w) })
				}
				w.waiting = append(w.waiting, one)
			}
		}
	}
	k.mu.Unlock()
	one()
}

// waitForWrites blocks until the currently pending writes of the queries' keys have completed, or until writePatience
// has passed. It returns an error only if ctx ends first.
func (k *keyWrites) waitForWrites(ctx context.Context, queries []*wire.KeyQuery) error {
	done := make(chan struct{})
	k.afterWrites(queries, func() { close(done) })
	select {
	case <-done:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// HasPendingWrite reports whether this node has a pending write of the key.
func (s *Service) HasPendingWrite(key []byte) bool { return s.keyWrites.hasPendingWrite(key) }
