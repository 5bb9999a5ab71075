package worker

import "sync"

// broadcast is a condition variable for select statements: goroutines wait on the channel from nextWake, and wakeAll
// wakes them all.
type broadcast struct {
	mu sync.Mutex
	ch chan struct{}
}

func newBroadcast() *broadcast { return &broadcast{ch: make(chan struct{})} }

// nextWake returns a channel that is closed at the next call of wakeAll.
func (b *broadcast) nextWake() <-chan struct{} {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.ch
}

func (b *broadcast) wakeAll() {
	b.mu.Lock()
	defer b.mu.Unlock()
	close(b.ch)
	b.ch = make(chan struct{})
}
