// Package room carries the signals and the presence of a session. Nothing in it is durable: a Room lives in the memory of
// the session's owner, and ends with the activation.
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

// Route is where the members' signals of one name go.
type Route uint8

// The routes.
const (
	Refused   Route = iota // the application has not declared the name
	Unknown                // no app is connected that could tell
	ToMembers              // and to listeners
	ToNode
	ToApp
)

// Handlers is the application's side of all rooms.
type Handlers interface {
	// Route returns the route of a name, and an error if it does not accept the payload. It must be quick.
	Route(session, name string, payload []byte) (Route, error)
	// Handle runs the handler of a signal with the route ToNode. Its calls for one room do not overlap.
	Handle(*Room, *wire.Signal)
	// Occupied is called when a room without members gets one. It must be quick.
	Occupied(*Room)
	// Suspend commits what the application keeps in memory for a session that is about to move, and keeps it from changing
	// until resume is called. It waits for the running handler, and fails if ctx ends first.
	Suspend(ctx context.Context, session string) (resume func(), err error)
	// Release is called when an activation has ended, with or without a room. hasEnded is set if the session no longer exists.
	// It must be quick.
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
	Received  atomic.Uint64 // from members and handlers
	Delivered atomic.Uint64 // once for each client or handler
	Replaced  atomic.Uint64 // by a newer one, or dropped, before all receivers had it
	Refused   atomic.Uint64
}

// Addressed is a signal and its receivers.
type Addressed struct {
	*wire.Signal
	To string // see wire.Tab.Receives
}

// Room is safe for concurrent use. No method waits for a client, a handler or the log.
type Room struct {
	Session string
	Epoch   uint64
	cfg     *Config
	hosted  atomic.Bool

	mu       sync.Mutex
	closed   bool
	members  []*Peer
	presence []*presence
	roster   uint64           // counts the changes of members
	version  uint64           // see Settle
	settled  uint64           // counts the calls of Settle
	routes   map[string]Route // the last known route of each declared name that was used
	feed     feed
	forNode  inbox
	handling bool // a goroutine empties forNode
	forApp   inbox
	news     chan struct{} // see Host
}

// New returns an empty room. version is as for Settle.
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

// Join adds a client. Only a member may send. The caller must call Leave when the client's stream has ended.
func (r *Room) Join(link Link, tab wire.Tab, isMember bool) *Peer {
	p := &Peer{room: r, link: link, tab: tab, isMember: isMember}
	if !isMember {
		return p
	}
	r.mu.Lock()
	r.members = append(r.members, p)
	isFirst := len(r.members) == 1
	r.roster++
	r.notifyHost()
	r.mu.Unlock()
	if isFirst {
		r.cfg.Handlers.Occupied(r)
	}
	return p
}

// HasMembers reports whether a member is connected.
func (r *Room) HasMembers() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return len(r.members) > 0
}

// Members returns the tabs of the members that are connected, sorted by id.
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

// Send sends the signals of a handler; see NewSignal.
func (r *Room) Send(signals ...Addressed) {
	r.cfg.Counts.Received.Add(uint64(len(signals)))
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, s := range signals {
		r.publish(s)
	}
}

// NewSignal returns a signal of a handler, which keeps payload. It fails with BAD_REQUEST or VALUE_TOO_LARGE.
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

// dispatch passes on a member's signal that its allowance has admitted. r.mu is held.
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

// runHandlers runs the node's handlers until no signal waits for them.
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
