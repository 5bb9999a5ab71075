package memlog

import (
	"context"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store"
	"github.com/baton-cluster/baton/store/state"
)

// Replica is the local state machine of one node. Its fields are guarded by the log's lock.
type Replica struct {
	log         *Log
	state       *store.Store
	changed     chan struct{} // closed by the next entry
	subscribers []func([]state.Event)
	lag         time.Duration
	paused      bool
}

func newReplica(l *Log) *Replica {
	r := &Replica{log: l, changed: make(chan struct{})}
	if l.cfg.NewEngine == nil {
		r.state = store.New()
	} else {
		r.state, _ = store.Open(l.cfg.NewEngine()) // an empty engine cannot be invalid
	}
	return r
}

// NewReplica returns a replica that applies each entry lag after its commit. It gets the entries that
// exist already lag from now.
func (l *Log) NewReplica(lag time.Duration) *Replica {
	r := l.NewPausedReplica()
	r.SetLag(lag)
	r.Resume()
	return r
}

// NewPausedReplica returns a replica that is empty and paused.
func (l *Log) NewPausedReplica() *Replica {
	l.mu.Lock()
	defer l.mu.Unlock()
	r := newReplica(l)
	r.paused = true
	l.followers = append(l.followers, r)
	return r
}

// View runs fn on the replica's state. fn must not call the log.
func (r *Replica) View(fn func(*state.Reader)) {
	r.log.mu.RLock()
	defer r.log.mu.RUnlock()
	fn(r.state.Reader)
}

// Subscribe registers fn for the events of each entry that the replica applies from now on. Most entries
// have none.
func (r *Replica) Subscribe(fn func([]state.Event)) {
	r.log.mu.Lock()
	defer r.log.mu.Unlock()
	r.subscribers = append(r.subscribers, fn)
}

// DropEvents removes all subscribers. The replica's state is then ahead of the events that they got.
func (r *Replica) DropEvents() {
	r.log.mu.Lock()
	defer r.log.mu.Unlock()
	r.subscribers = nil
}

// Index returns the index of the last entry that the replica has applied.
func (r *Replica) Index() uint64 {
	index, _ := r.progress()
	return index
}

func (r *Replica) progress() (index uint64, changed <-chan struct{}) {
	r.log.mu.RLock()
	defer r.log.mu.RUnlock()
	return r.state.Index(), r.changed
}

// WaitApplied returns when the replica has applied the entry with the given index, or ctx has ended.
func (r *Replica) WaitApplied(ctx context.Context, index uint64) error {
	for {
		applied, changed := r.progress()
		if applied >= index {
			return nil
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// CatchUp is WaitApplied for the last entry that is committed now.
func (r *Replica) CatchUp(ctx context.Context) error { return r.WaitApplied(ctx, r.log.Index()) }

// SetLag sets the lag for later commits.
func (r *Replica) SetLag(lag time.Duration) {
	r.log.mu.Lock()
	defer r.log.mu.Unlock()
	r.lag = lag
}

// Pause stops the replica from applying entries by itself.
func (r *Replica) Pause() {
	r.log.mu.Lock()
	defer r.log.mu.Unlock()
	r.paused = true
}

// Resume ends a pause. The replica applies the entries that it has missed after its lag.
func (r *Replica) Resume() {
	r.log.mu.Lock()
	defer r.log.mu.Unlock()
	r.paused = false
	r.followLocked()
}

// Sync applies all committed entries now, despite a lag or a pause.
func (r *Replica) Sync() {
	r.log.mu.Lock()
	defer r.log.mu.Unlock()
	r.applyThroughLocked(r.log.leader.state.Index())
}

// InstallSnapshot is like Sync, but subscribers get EventRestored instead of the entries' events.
func (r *Replica) InstallSnapshot() {
	r.log.mu.Lock()
	defer r.log.mu.Unlock()
	for r.state.Index() < r.log.leader.state.Index() {
		r.applyNextLocked()
	}
	r.notifyLocked([]state.Event{{Kind: state.EventRestored}})
}

// followLocked applies the entries that are committed now, after the replica's lag.
func (r *Replica) followLocked() {
	index := r.log.leader.state.Index()
	switch {
	case r.paused:
	case r.lag == 0:
		r.applyThroughLocked(index)
	default:
		time.AfterFunc(r.lag, func() {
			r.log.mu.Lock()
			defer r.log.mu.Unlock()
			if !r.paused && !r.log.closed {
				r.applyThroughLocked(index)
			}
		})
	}
}

func (r *Replica) applyThroughLocked(index uint64) {
	for r.state.Index() < index {
		_, events := r.applyNextLocked()
		r.notifyLocked(events)
	}
}

func (r *Replica) applyNextLocked() ([]*wire.Result, []state.Event) {
	last := r.state.Index()
	close(r.changed)
	r.changed = make(chan struct{})
	return r.state.Apply(last+1, proto.CloneOf(r.log.entries[last])) // a store keeps parts of its entries
}

func (r *Replica) notifyLocked(events []state.Event) {
	for _, fn := range r.subscribers {
		r.log.callbacks.add(func() { fn(events) })
	}
}
