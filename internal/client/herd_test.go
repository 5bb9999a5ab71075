package client

import (
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/rpcnet"
	"github.com/baton-cluster/baton/rpcnet/connlimit"
)

// herd is a model of many clients' machines and of the one processor that their
// session's next owner has. Everything that arrives there is worked on at the same
// time, in equal shares, as goroutines are; so the more begins, the later all ends.
type herd struct {
	now     time.Duration
	places  connlimit.HandshakeSlots
	clients []*herdClient
	work    []*herdWork
	dials   int // handshakes that the owner began
	vain    int // of those, given up by their client before they were done
	refused int
	others  int // dials to nodes that do not take the session
	served  int
}

type herdClient struct {
	m      *sessionMachine
	routes map[int]*herdRoute
	served time.Duration

	connected bool // to b
}

type herdRoute struct {
	addr    string
	dropped bool
	stands  bool // and waits for its node to be the owner
}

// herdWork is one piece of work for the processor.
type herdWork struct {
	left  time.Duration
	until time.Duration // its client gives it up then
	done  func()
	gone  func()
}

const (
	herdStep      = ms
	herdHandshake = 3 * ms // of the processor
	herdAttach    = ms
	herdCall      = ms / 2
	herdFenced    = 1200 * ms // when the sessions have their next owner
)

// newHerd returns n clients that are attached at a and know b as the successor,
// and spread.
func newHerd(t *testing.T, n int, spread time.Duration) *herd {
	h := &herd{now: time.Minute, places: connlimit.HandshakeSlots{Max: 128}}
	for i := range n {
		rng := rand.New(rand.NewPCG(uint64(i), 1))
		cl := &herdClient{routes: map[int]*herdRoute{}}
		s := newScript(t, func(c *machineConfig) {
			c.slot = rng.Float64()
			c.jitter = func(d time.Duration) time.Duration { return time.Duration(rng.Int64N(int64(max(1, d)))) }
			c.gotPackets = func(route int) bool { return cl.routes[route] != nil && cl.routes[route].addr != "a:1" }
			c.book.next = 1
		})
		cl.m = s.m
		cl.m.start(h.now)
		cl.m.handleOpened(h.now, 1)
		cl.m.handleFrame(h.now, 1, foretoldFrame("a", 5, "b", spread))
		cl.m.out.take()
		cl.routes[1] = &herdRoute{addr: "a:1"}
		h.clients = append(h.clients, cl)
	}
	return h
}

// run kills a, has every client call, and ends when all are served or it has
// lasted too long.
func (h *herd) run(within time.Duration) {
	killed := h.now
	for _, cl := range h.clients {
		cl.m.submit(h.now, &call{method: "w"})
		h.carryOut(cl)
	}
	for h.served < len(h.clients) && h.now < killed+within {
		h.now += herdStep
		h.process()
		for _, cl := range h.clients {
			if cl.m.out.due > 0 && cl.m.out.due <= h.now {
				cl.m.tick(h.now)
				h.carryOut(cl)
			}
		}
		if h.now == killed+herdFenced {
			h.fenced()
		}
	}
}

// process gives the processor's time to all work alike.
func (h *herd) process() {
	if len(h.work) == 0 {
		return
	}
	share := max(1, herdStep/time.Duration(len(h.work)))
	work := h.work
	h.work = nil
	for _, w := range work {
		if w.left -= share; w.left <= 0 {
			w.done()
			continue
		}
		if w.until > 0 && w.until <= h.now && w.gone != nil {
			w.gone()
			w.gone = nil // the work is done all the same
			w.done = func() {}
		}
		h.work = append(h.work, w)
	}
}

func (h *herd) add(cost time.Duration, done func()) {
	h.work = append(h.work, &herdWork{left: cost, done: done})
}

func (h *herd) carryOut(cl *herdClient) {
	for _, a := range slices.Clone(cl.m.out.take()) {
		switch a.kind {
		case actDial:
			h.dial(cl, a.route, a.addr, a.storm)
		case actSend:
			if r := cl.routes[a.route]; a.frame.GetRequest() != nil && r.addr == "b:1" {
				h.add(herdCall, func() { h.answer(cl, a.route, a.frame.GetRequest().GetSeq()) })
			}
		case actDrop:
			if r := cl.routes[a.route]; r != nil {
				r.dropped = true
			}
		}
	}
}

func (h *herd) dial(cl *herdClient, id int, addr string, storm time.Duration) {
	r := &herdRoute{addr: addr}
	cl.routes[id] = r
	if addr != "b:1" {
		h.others++
		return // no node there serves the session
	}
	if cl.connected {
		cl.m.handleOpened(h.now, id)
		h.add(herdAttach, func() { h.attach(cl, id) })
		h.carryOut(cl)
		return
	}
	place, ok := h.places.Acquire(h.now)
	if !ok {
		h.refused++
		cl.m.handleLost(h.now, id, wire.Errorf(wire.Code_OVERLOADED, "refused"), false)
		h.carryOut(cl)
		return
	}
	h.dials++
	pool := rpcnet.NewConnPool(
		rpcnet.PoolConfig{QUIC: rpcnet.QUICClientConfig(rpcnet.IdleTimeoutDefault), DialTimeout: rpcnet.DialTimeoutDefault},
	)
	defer pool.Close()
	h.work = append(h.work, &herdWork{
		left: herdHandshake, until: h.now + pool.DialTimeout(addr, storm > 0),
		gone: func() {
			h.vain++
			cl.m.handleLost(h.now, id, wire.Errorf(wire.Code_UNAVAILABLE, "no answer in time"), false)
			h.carryOut(cl)
		},
		done: func() {
			h.places.Release(place)
			if r.dropped {
				h.vain++
				return
			}
			cl.connected = true
			cl.m.handleOpened(h.now, id)
			h.carryOut(cl)
			h.add(herdAttach, func() { h.attach(cl, id) })
		},
	})
}

func (h *herd) attach(cl *herdClient, id int) {
	if h.now < time.Minute+herdFenced {
		cl.routes[id].stands = true
		cl.m.handleFrame(h.now, id, standingFrame())
	} else {
		cl.m.handleFrame(h.now, id, foretoldFrame("b", 6, "c", 0))
	}
	h.carryOut(cl)
}

// fenced is when b becomes the owner, and speaks to those who stand there.
func (h *herd) fenced() {
	for _, cl := range h.clients {
		for id, r := range cl.routes {
			if r.stands && !r.dropped {
				h.add(herdAttach, func() { h.attach(cl, id) })
			}
		}
	}
}

func (h *herd) answer(cl *herdClient, id int, seq uint64) {
	cl.m.handleFrame(h.now, id, replyFrame(seq, 6, "done"))
	h.carryOut(cl)
	if cl.served == 0 {
		cl.served = h.now
		h.served++
	}
}

// TestHerd: more clients lose their node than the next one has processor time
// for, although they spread their return. None of its work is wasted, no client
// asks a third node, and the storm is over when the work is done.
func TestHerd(t *testing.T) {
	const clients = 1000
	work := clients * (herdHandshake + herdAttach + herdCall)
	for _, spread := range []time.Duration{time.Second, 4 * time.Second, 12 * time.Second} {
		h := newHerd(t, clients, spread)
		h.run(2*work + 2*spread)
		t.Logf(
			"spread %v: %d of %d clients served within %v (%v of work) by %d handshakes, %d in vain, %d turned away, %d dials to others, %d waited at most",
			spread,
			h.served,
			clients,
			h.now-time.Minute,
			work,
			h.dials,
			h.vain,
			h.refused,
			h.others,
			h.places.Peak,
		)
		if h.served != clients || h.vain > 0 || h.others > 0 || h.dials > clients {
			t.Error("the storm is not served, or makes work")
		}
		if h.places.Peak > h.places.Max {
			t.Errorf("%d handshakes waited at once, %d may", h.places.Peak, h.places.Max)
		}
	}
}
