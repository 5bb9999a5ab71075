package handler

import (
	"cmp"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/baton-cluster/baton/internal/wire"
)

// SessionType holds what the type of a session decides about the session's life.
type SessionType struct {
	// IsKnown is set if the node's own application or a connected app has the type.
	IsKnown bool
	// OfApp is set if the type is that of an app. If IsKnown is not set, an app may bring the type later.
	OfApp bool
	// TTL is 0 if the type leaves the TTL to the session's opener.
	TTL      time.Duration
	OnCreate bool
	// AuthorizesOpen is set if the type has a hook that decides who may open its sessions.
	AuthorizesOpen bool
}

// TTLUS returns the TTL in microseconds.
func (t SessionType) TTLUS() uint64 { return uint64(t.TTL.Microseconds()) }

// Opening is what a session's type adds to the command that opens the session, whoever asks for that.
type Opening struct {
	// TTLUS is the session's TTL in microseconds, or 0 if the opener's applies.
	TTLUS uint64
	// IsNew is set if the owner must create the session with a commit of its own: because the type has a hook for that, or
	// because this node does not know the type.
	IsNew bool
}

// PlanOpening returns the Opening of a session.
func (g *Guard) PlanOpening(session string) Opening {
	t := g.TypeOf(session)
	if t.IsKnown {
		return Opening{TTLUS: t.TTLUS(), IsNew: t.OnCreate}
	}
	return Opening{IsNew: t.OfApp || g.HasHadType != nil && g.HasHadType(session)}
}

// planMessageOpen returns the options with which a message opens its receiver, or nil if it opens nothing. The sender has
// asked for the given options, which may be nil.
func (g *Guard) planMessageOpen(to string, asked *wire.MessageOpen) *wire.MessageOpen {
	if asked == nil || wire.IsTypedID(to) {
		return nil
	}
	opening := g.PlanOpening(to)
	open := proto.CloneOf(asked)
	open.TtlUs = cmp.Or(opening.TTLUS, asked.GetTtlUs())
	open.IsNew = opening.IsNew
	return open
}

// IsNew reports whether the session's type has yet to create the session.
func (v *View) IsNew() bool {
	if v.tx != nil {
		return v.tx.over.base.IsNew()
	}
	return v.state.IsNew()
}

// ShortenTTL gives the session the TTL of its type, even if its own is longer. It fails with BAD_REQUEST outside the hook
// that upgrades the state, or if the session's type has no TTL.
func (tx *Tx) ShortenTTL() error {
	tx.mu.Lock()
	defer tx.mu.Unlock()
	ttlUS := tx.over.guard.TypeOf(tx.Session()).TTLUS()
	switch {
	case tx.ended:
		return errEnded
	case !tx.req.IsUpgrade:
		return wire.Errorf(wire.Code_BAD_REQUEST, "only the migration of a session's state may shorten its TTL")
	case ttlUS == 0:
		return wire.Errorf(wire.Code_BAD_REQUEST, "the session has no type with a TTL")
	}
	tx.ttlUS = ttlUS
	return nil
}
