package ingress

import (
	"maps"
	"slices"
	"sync"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
)

// relays tracks the client streams that this node forwards to other workers. If such a worker dies, its connection
// times out only seconds later. So this node ends the streams as soon as the local replica shows the worker's fence.
type relays struct {
	cfg *Config

	mu sync.Mutex
	to map[string]map[Link]uint64 // worker id → stream → the worker's incarnation when the relay began
}

func (r *relays) addStream(id string, link Link, incarnation uint64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.to == nil {
		r.to = map[string]map[Link]uint64{}
	}
	if r.to[id] == nil {
		r.to[id] = map[Link]uint64{}
	}
	r.to[id][link] = incarnation
}

func (r *relays) removeStream(id string, link Link) {
	r.mu.Lock()
	defer r.mu.Unlock()
	delete(r.to[id], link)
	if len(r.to[id]) == 0 {
		delete(r.to, id)
	}
}

func (r *relays) streamsTo(id string) map[Link]uint64 {
	r.mu.Lock()
	defer r.mu.Unlock()
	return maps.Clone(r.to[id])
}

func (r *relays) workerIDs() []string {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.Collect(maps.Keys(r.to))
}

// relayAttach forwards a stream, starting with its AttachReq, until either side ends it or the other worker is fenced.
func (r *relays) relayAttach(link Link, f *wire.AttachReq, to *wire.NodeInfo) {
	if to == nil {
		link.Bye(wire.Code_RETRY, "the node to relay to is not known here")
		return
	}
	id := to.GetId()
	incarnation := r.validIncarnation(id)
	r.addStream(id, link, incarnation)
	defer r.removeStream(id, link)
	if incarnation == 0 || r.validIncarnation(id) != incarnation {
		// The worker was fenced before the stream was registered, so no event would end
		// the stream.
		link.Bye(wire.Code_RETRY, ownerLost)
		return
	}
	first := &wire.ClientFrame{Kind: &wire.ClientFrame_Attach{Attach: f}}
	if err := r.cfg.Relay(link, first, to); err != nil {
		link.Bye(wire.Code_RETRY, "the owner cannot be reached from here: retry")
	}
}

const ownerLost = "the owner was lost: retry"

// validIncarnation returns the current incarnation of a worker in any cell, or 0 if the worker is unknown or fenced.
func (r *relays) validIncarnation(id string) (n uint64) {
	r.cfg.View(func(st *state.Reader) {
		if now := st.Cells().AnyWorker(id).GetIncarnation(); st.Cells().IsValidCaller(&wire.Owner{Worker: id, Incarnation: now}) {
			n = now
		}
	})
	return n
}

// endStaleRelays ends the streams that this node forwards to a worker, if they go to an incarnation of that worker that
// has ended.
func (r *relays) endStaleRelays(id string) {
	// List the streams before reading the incarnation: a stream that is added later
	// may go to a newer incarnation, and must not be ended.
	links := r.streamsTo(id)
	valid := r.validIncarnation(id)
	for link, incarnation := range links {
		if incarnation != valid {
			link.Bye(wire.Code_RETRY, ownerLost)
		}
	}
}
