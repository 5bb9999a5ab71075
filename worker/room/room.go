// Package room carries the signals and the presence of a session. Nothing in it is durable: a Room lives in the memory of
// the session's owner, and ends with the activation. The package is not a stable API.
//
// Each part of the way is bounded, and wherever signals have to wait, the newest replaces the older of the same sender
// and name (P9):
//
//	a member's stream → its allowance (peer.go) → a handler's inbox (inbox.go)
//	                                            → the feed → each receiver's Window (feed.go)
package room

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/internal/wire/topic"
)

// Route says where a room sends the signals of a given name that its clients send.
type Route uint8

// The routes of signals. ToNode and ToApp lead to a signal handler, in the node's own application or in an app.
const (
	Refused   Route = iota // the application has not declared the name
	Unknown                // the session's app is not connected, so its declarations are unknown
	ToMembers              // straight to the other clients, including clients that only listen
	ToNode
	ToApp
)

// Handlers is what the rooms of a worker need from the application: the routes and handlers of signals, and hooks for
// the data that the application keeps in memory for a session.
type Handlers interface {
	// Route returns where the session's signals of the given name go. It returns an error if the application does not
	// accept the payload. It must return quickly.
	Route(session, name string, payload []byte) (Route, error)
	// Handle runs the handler of a signal with the route ToNode. Its calls for one room do not overlap.
	Handle(*Room, *wire.Signal)
	// Occupied is called when a room without members gets one. It must be quick.
	Occupied(*Room)
	// Suspend commits the data that the application keeps in memory for a session that is about to move, and keeps that
	// data from changing until the caller calls resume. It waits for the session's running handler, and fails if ctx
	// ends first.
	Suspend(ctx context.Context, session string) (resume func(), err error)
	// Release is called when a session's activation has ended, even if the session had no room, so that the application
	// can free its memory of the session. hasEnded is set if the session no longer exists. Release must return quickly.
	Release(session string, epoch uint64, hasEnded bool)
}

// Config is shared by the rooms of a worker. All fields but Counts are required.
type Config struct {
	Handlers Handlers
	Clock    env.Clock
	// Spawn runs a function on a goroutine.
	Spawn  func(func())
	Counts Counts
}

// Counts counts signals and changes of presence.
type Counts struct {
	Received  atomic.Uint64 // signals accepted from clients and from handlers
	Delivered atomic.Uint64 // signals passed on, counted once for each receiving client or handler
	Replaced  atomic.Uint64 // waiting signals that a newer signal has replaced, or that a full queue has dropped
	Refused   atomic.Uint64
}

// Addressed is a signal and its receivers.
type Addressed struct {
	*wire.Signal
	To string // the id of the receiving member or tab, or "" for all clients
}

// Room relays signals and presence between the clients of one session and the application's handlers. Signals and
// presence are short-lived values that skip the log and may be dropped. A Room is safe for concurrent use, and none of
// its methods waits for a client, a handler or the log.
type Room struct {
	Session string
	Epoch   uint64
	cfg     *Config
	hosted  atomic.Bool

	mu       sync.Mutex
	closed   bool
	members  []*Peer
	presence []*presence
	roster   uint64           // incremented whenever a member joins or leaves
	version  uint64           // the label of the session's committed state; see Settle
	settled  uint64           // counts the calls of Settle
	routes   map[string]Route // by signal name, the last known route; used while no app is connected
	feed     feed
	forNode  inbox
	handling bool // a goroutine is running the handlers for the signals in forNode
	forApp   inbox
	news     chan struct{} // the sending side of Host.News; nil until the room has had a Host
}

// New returns an empty room for a session's activation. The parameter version is the label of the session's committed
// state, the number under which apps cache that state.
func New(cfg *Config, session string, epoch, version uint64) *Room {
	return &Room{Session: session, Epoch: epoch, cfg: cfg, version: version, feed: feed{completeAt: cfg.Clock.Now() + returnGrace}}
}

// Close ends the room. It sends nothing afterwards.
func (r *Room) Close() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.closed = true
	r.members = nil
	for _, v := range r.presence {
		v.stopExpiry()
	}
	r.presence = nil
	r.feed.close()
	r.notifyHost()
}

// Join adds a client's stream to the room. If isMember is false, the client only listens, and may not send signals or
// presence. The caller must call Leave on the result when the client's stream has ended.
func (r *Room) Join(link Link, tab wire.Tab, isMember bool) *Peer {
	if !isMember {
		return &Peer{room: r, link: link, tab: tab}
	}
	p := r.JoinPending(link, tab)
	p.Admit()
	return p
}

// JoinPending is Join for a member whom the application has yet to accept. Until Peer.Admit, the client only receives:
// it is not among the room's members, its signals are dropped, and its latest presence waits.
func (r *Room) JoinPending(link Link, tab wire.Tab) *Peer {
	return &Peer{room: r, link: link, tab: tab, isMember: true, isPending: true}
}

// HasMembers reports whether a member is connected.
func (r *Room) HasMembers() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return len(r.members) > 0
}

// Members returns the tabs, or client handles, that are connected and may send signals. They are sorted by id, and each
// appears once.
func (r *Room) Members() []wire.Tab {
	r.mu.Lock()
	defer r.mu.Unlock()
	tabs := make([]wire.Tab, len(r.members))
	for i, p := range r.members {
		tabs[i] = p.tab
	}
	slices.SortFunc(tabs, func(a, b wire.Tab) int { return cmp.Compare(a.ID, b.ID) })
	return slices.Compact(tabs)
}

// Send queues signals that a handler has created with NewSignal for the room's clients.
func (r *Room) Send(signals ...Addressed) {
	r.cfg.Counts.Received.Add(uint64(len(signals)))
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, s := range signals {
		r.publish(s)
	}
}

// NewSignal checks and returns a signal that a handler sends to clients. The parameter to is the id of the receiving
// member or tab, or "" for all clients. The payload is not copied. NewSignal fails with BAD_REQUEST or VALUE_TOO_LARGE.
func NewSignal(to, name string, payload []byte) (Addressed, error) {
	if err := CheckName(name); err != nil {
		return Addressed{}, err
	}
	if err := wire.CheckRecipient(to); err != nil && to != "" {
		return Addressed{}, err
	}
	if len(payload) > wire.HandlerSignalBytesMax {
		return Addressed{}, wire.Errorf(
			wire.Code_VALUE_TOO_LARGE,
			"the signal %q has %d bytes; a handler's signal has at most %d",
			name,
			len(payload),
			wire.HandlerSignalBytesMax,
		)
	}
	return Addressed{&wire.Signal{Name: name, Payload: payload}, to}, nil
}

// CheckName returns BAD_REQUEST unless name is valid for a signal.
func CheckName(name string) error {
	if !topic.IsName(name) {
		return wire.Errorf(wire.Code_BAD_REQUEST, "the name of a signal has 1 to %d letters, digits, or any of _.-", topic.NameBytesMax)
	}
	return nil
}

// dispatch passes on a client's signal that has passed the client's rate limit: to the other clients or to a handler's
// queue, according to the signal's route. A signal without a name sets the client's presence. r.mu is held.
func (r *Room) dispatch(from *Peer, s *wire.Signal) {
	if s.Name == "" {
		r.setPresence(from, s)
		return
	}
	switch r.routes[s.Name] {
	case ToMembers:
		r.publish(Addressed{Signal: s})
	case ToApp:
		r.forApp.add(s, &r.cfg.Counts)
		r.notifyHost()
	case ToNode:
		r.forNode.add(s, &r.cfg.Counts)
		if !r.handling {
			r.handling = true
			r.cfg.Spawn(r.runHandlers)
		}
	}
}

// runHandlers passes the waiting signals to the signal handlers of the node's own application, one at a time, until no
// signal waits or the room is closed.
func (r *Room) runHandlers() {
	for {
		r.mu.Lock()
		signals := r.forNode.take(&r.cfg.Counts)
		r.handling = len(signals) > 0 && !r.closed
		done := !r.handling
		r.mu.Unlock()
		if done {
			return
		}
		for _, s := range signals {
			r.cfg.Handlers.Handle(r, s.Signal)
		}
	}
}
