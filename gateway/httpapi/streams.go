package httpapi

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
	"github.com/baton-cluster/baton/worker/admission"
)

const (
	// leaderPoll is the interval at which the node checks that it has a leader.
	leaderPoll = 500 * time.Millisecond
	// leaderMissesMax is the number of failed checks in a row after which new streams are refused.
	// It is longer than an election.
	leaderMissesMax = 4
)

// stream is the registration of an open event stream.
type stream struct {
	session string
	who     *access
	wake    chan struct{} // signals a change that Config.WatchSession may not report
	// accessChanged is set if a revocation may concern the stream, and has not been checked.
	accessChanged atomic.Bool
}

// streams holds the open event streams of a node, and wakes them.
type streams struct {
	budget  admission.Budget
	stopped atomic.Bool
	// leaderless is set while the node has had no leader for leaderMissesMax checks. cutOff is set if, in addition, it lets go
	// of its idle clients.
	leaderless, cutOff atomic.Bool

	mu         sync.Mutex
	bySession  map[string]map[*stream]struct{}
	byIdentity map[string]int
}

func newStreams(limits admission.Limits) *streams {
	return &streams{budget: admission.Budget{Limits: limits}, bySession: map[string]map[*stream]struct{}{}, byIdentity: map[string]int{}}
}

func (ss *streams) add(s *stream) {
	ss.mu.Lock()
	defer ss.mu.Unlock()
	if ss.bySession[s.session] == nil {
		ss.bySession[s.session] = map[*stream]struct{}{}
	}
	ss.bySession[s.session][s] = struct{}{}
	ss.byIdentity[s.who.grant.GetIdentity()]++
}

func (ss *streams) remove(s *stream) {
	ss.mu.Lock()
	defer ss.mu.Unlock()
	delete(ss.bySession[s.session], s)
	if len(ss.bySession[s.session]) == 0 {
		delete(ss.bySession, s.session)
	}
	identity := s.who.grant.GetIdentity()
	if ss.byIdentity[identity]--; ss.byIdentity[identity] == 0 {
		delete(ss.byIdentity, identity)
	}
}

func (ss *streams) observe(events []state.Event) {
	if len(events) == 0 {
		return
	}
	ss.mu.Lock()
	defer ss.mu.Unlock()
	for _, e := range events {
		switch e.Kind {
		case state.EventAccess:
			if e.Session != "" {
				wakeStreams(ss.bySession[e.Session], "")
			} else if ss.byIdentity[e.Identity] > 0 {
				ss.wakeAllLocked(e.Identity)
			}
		case state.EventAPITokens, state.EventRestored:
			ss.wakeAllLocked("")
		}
	}
}

// wakeStreams makes the streams of an identity in set check their access. An empty identity stands for all.
func wakeStreams(set map[*stream]struct{}, identity string) {
	for s := range set {
		if identity == "" || s.who.grant.GetIdentity() == identity {
			s.accessChanged.Store(true)
			wakeStream(s)
		}
	}
}

func wakeStream(s *stream) {
	select {
	case s.wake <- struct{}{}:
	default:
	}
}

func (ss *streams) wakeAllLocked(identity string) {
	for _, set := range ss.bySession {
		wakeStreams(set, identity)
	}
}

func (ss *streams) wakeAll() {
	ss.mu.Lock()
	defer ss.mu.Unlock()
	ss.wakeAllLocked("")
}

func (ss *streams) stop() {
	ss.stopped.Store(true)
	ss.wakeAll()
}

// watchLeader ends the streams of a node that has no leader, because its history no longer grows
// and it learns of no revocation. Streams that read that history have nothing to send meanwhile, so they stay
// while keepsIdleClients is true: in a stall of the whole cluster, no other node could serve them.
func (ss *streams) watchLeader(ctx context.Context, hasLeader, keepsIdleClients func() bool) {
	tick := time.NewTicker(leaderPoll)
	defer tick.Stop()
	for misses := 0; ; {
		select {
		case <-ctx.Done():
			ss.stop()
			return
		case <-tick.C:
		}
		misses++
		if hasLeader() {
			misses = 0
		}
		leaderless := misses >= leaderMissesMax
		cutOff := leaderless && !keepsIdleClients()
		ss.leaderless.Store(leaderless)
		if wasCutOff := ss.cutOff.Swap(cutOff); misses == leaderMissesMax || cutOff && !wasCutOff {
			ss.wakeAll()
		}
	}
}

// checkServing returns an error if the node cannot serve a stream at present. readsLocally is set for an open stream
// whose pushes come from this node's own history.
func (ss *streams) checkServing(readsLocally bool) error {
	switch {
	case ss.stopped.Load():
		return wire.Errorf(wire.Code_SHUTTING_DOWN, "this node stops: connect to another node")
	case ss.cutOff.Load(), ss.leaderless.Load() && !readsLocally:
		return wire.Errorf(wire.Code_UNAVAILABLE, "this node has lost contact with its cluster: connect to another node")
	}
	return nil
}
