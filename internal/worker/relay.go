package worker

import (
	"maps"
	"slices"
	"sync"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store"
)

// relays holds the streams that this node forwards to other workers, by worker.
// A worker that dies does not end them, and its connection times out only
// seconds later, so they are ended when the local state machine shows the
// fence.
type relays struct {
	w *Worker

	mu sync.Mutex
	to map[string]map[Link]uint64 // the worker's incarnation when the relay began
}

func (r *relays) add(id string, link Link, incarnation uint64) {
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

func (r *relays) remove(id string, link Link) {
	r.mu.Lock()
	defer r.mu.Unlock()
	delete(r.to[id], link)
	if len(r.to[id]) == 0 {
		delete(r.to, id)
	}
}

func (r *relays) of(id string) map[Link]uint64 {
	r.mu.Lock()
	defer r.mu.Unlock()
	return maps.Clone(r.to[id])
}

func (r *relays) ids() []string {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.Collect(maps.Keys(r.to))
}

func (r *relays) relay(link Link, f *wire.AttachReq, to *wire.NodeInfo) {
	r.relayTo(link, &wire.ClientFrame{Kind: &wire.ClientFrame_Attach{Attach: f}}, to)
}

// relayTo forwards a stream, starting with the frame first, until either side
// ends it or the other worker is fenced.
func (r *relays) relayTo(link Link, first *wire.ClientFrame, to *wire.NodeInfo) {
	if to == nil {
		link.Bye(wire.Code_RETRY, "the node to relay to is not known here")
		return
	}
	id := to.GetId()
	incarnation := r.validIncarnation(id)
	r.add(id, link, incarnation)
	defer r.remove(id, link)
	if incarnation == 0 || r.validIncarnation(id) != incarnation { // fenced before the stream was registered
		link.Bye(wire.Code_RETRY, ownerLost)
		return
	}
	if err := r.w.cfg.Peers.Relay(link, first, to); err != nil {
		link.Bye(wire.Code_RETRY, "the owner cannot be reached from here: retry")
	}
}

const ownerLost = "the owner was lost: retry"

// validIncarnation returns the incarnation of a worker that may act, 0 if there is none.
func (r *relays) validIncarnation(id string) (n uint64) {
	r.w.cfg.View(func(st *store.Store) {
		if now := st.Worker(id).GetIncarnation(); st.IsValidOwner(&wire.Owner{Worker: id, Incarnation: now}) {
			n = now
		}
	})
	return n
}

// observeRelays ends the streams to incarnations of a worker that are over.
func (r *relays) observeRelays(id string) {
	links := r.of(id) // list them first: a stream that is added later may go to a newer incarnation
	valid := r.validIncarnation(id)
	for link, incarnation := range links {
		if incarnation != valid {
			link.Bye(wire.Code_RETRY, ownerLost)
		}
	}
}
