package worker

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store"
)

// access ends the streams of clients whose access was revoked or has expired (P7).
// The log refuses the Attach of a revoked client; access covers the
// clients that are attached already, and listeners, which the log does not know.
//
// Invariant: a client is added before its grant is checked against the local state machine. So
// a revocation is seen either by that check, or by expelDeniedClients.
type access struct {
	w *Worker

	mu         sync.Mutex // lock order: session.mu before access.mu
	byIdentity map[string]map[*attachment]*session
}

var (
	// errCheckAgain refuses a client because of the local state machine, which
	// may lag. The client's next attach gets the final result.
	errCheckAgain   = wire.Errorf(wire.Code_RETRY, "the client's access may have ended: attach again")
	errGrantExpired = wire.Errorf(wire.Code_TOKEN_EXPIRED, "the client's credentials have expired: attach with new ones")
)

// addClient registers a client that a session serves. s.mu is held.
func (a *access) addClient(s *session, att *attachment) {
	if us := att.grant.GetExpiresUs(); us != 0 {
		att.expiry = a.w.cfg.Clock.AfterFunc(time.UnixMicro(us).Sub(a.w.cfg.Wall()), func() {
			s.mu.Lock()
			defer s.mu.Unlock()
			att.hasExpired = true
			s.disconnectClient(att, errGrantExpired)
		})
	}
	identity := att.grant.GetIdentity()
	if identity == "" {
		return
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.byIdentity == nil {
		a.byIdentity = map[string]map[*attachment]*session{}
	}
	if a.byIdentity[identity] == nil {
		a.byIdentity[identity] = map[*attachment]*session{}
	}
	a.byIdentity[identity][att] = s
}

// removeClient unregisters a client and stops the timer for its grant's expiry.
// The session's mutex is held.
func (a *access) removeClient(att *attachment) {
	if att.expiry != nil {
		att.expiry.Stop()
	}
	identity := att.grant.GetIdentity()
	if identity == "" {
		return
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	delete(a.byIdentity[identity], att)
	if len(a.byIdentity[identity]) == 0 {
		delete(a.byIdentity, identity)
	}
}

// denialError returns why a grant gives no access to a session, or nil. The local state machine may lag behind the grant.
func denialError(st *store.Reader, session string, g *wire.Grant) *wire.Error {
	switch code := store.CheckGrant(st, session, g, true); code {
	case wire.Code_OK:
		return nil
	case wire.Code_RETRY:
		return errExpelled
	default:
		return wire.Errorf(code, "%s", refusalMessage(code))
	}
}

// isGrantValid reports whether a grant has neither expired nor been revoked, by the local
// state machine.
func (a *access) isGrantValid(session string, g *wire.Grant) (ok bool) {
	if us := g.GetExpiresUs(); us != 0 && us <= a.w.cfg.Wall().UnixMicro() {
		return false
	}
	a.w.cfg.View(func(st *store.Reader) { ok = denialError(st, session, g) == nil })
	return ok
}

// checkGrant returns an error if a grant gives no access to a session, even after the local state machine has caught up
// with the log.
func (a *access) checkGrant(ctx context.Context, session string, g *wire.Grant) error {
	var denial *wire.Error
	check := func(st *store.Reader) { denial = denialError(st, session, g) }
	a.w.cfg.View(check)
	if denial != nil && a.w.cfg.CatchUp != nil {
		if err := a.w.router.CatchUpPassively(ctx); err != nil {
			return err
		}
		a.w.cfg.View(check)
	}
	if denial != nil {
		return denial
	}
	return nil
}

// forEachSession calls f for each session that may have clients of identity, with the
// session's mutex held. f gets these clients, members first. An empty id or identity
// stands for all.
func (a *access) forEachSession(id, identity string, f func(*session, []*attachment)) {
	var sessions []*session
	switch {
	case id != "":
		if s := a.w.findSession(id); s != nil {
			sessions = []*session{s}
		}
	case identity != "":
		set := map[*session]bool{}
		a.mu.Lock()
		for _, s := range a.byIdentity[identity] {
			set[s] = true
		}
		a.mu.Unlock()
		sessions = slices.Collect(maps.Keys(set))
	default:
		sessions = a.w.allSessions()
	}
	for _, s := range sessions {
		s.mu.Lock()
		var clients []*attachment
		for q := range s.clients() {
			if identity == "" || q.att.grant.GetIdentity() == identity {
				clients = append(clients, q.att)
			}
		}
		f(s, clients)
		s.mu.Unlock()
	}
}

// expelDeniedClients expels the clients of a session and an identity whose access the
// local state machine denies. An empty id or identity stands for all.
func (a *access) expelDeniedClients(id, identity string) {
	for _, sb := range a.w.standbys.listMatching(id, identity) {
		a.endStandbyIfDenied(sb)
	}
	a.forEachSession(id, identity, func(s *session, clients []*attachment) {
		denied := make([]*wire.Error, len(clients))
		a.w.cfg.View(func(st *store.Reader) {
			for i, att := range clients {
				denied[i] = denialError(st, s.id, att.grant)
			}
		})
		for i, why := range denied {
			// The activation ends the streams of the users that it expels, after their replies. The replica may learn of it first.
			if why != nil && (why != errExpelled || s.act == nil) {
				s.expelClient(clients[i], why)
			}
		}
	})
}

// endStandbyIfDenied ends a standby whose access the local state machine denies.
func (a *access) endStandbyIfDenied(sb *standby) {
	sb.mu.Lock()
	defer sb.mu.Unlock()
	var why *wire.Error
	id := sb.req.GetSession()
	a.w.cfg.View(func(st *store.Reader) { why = denialError(st, id, sb.att.grant) })
	if why != nil && !sb.over {
		sb.disconnectLocked(errCheckAgain.Code, errCheckAgain.Message)
	}
}

// Client describes a client that the worker serves.
type Client struct {
	Session    string
	Instance   []byte
	Grant      *wire.Grant // must not be changed
	Permission wire.Permission
}

// Clients returns the clients of a session and an identity, listeners included. An empty id
// or identity stands for all.
func (w *Worker) Clients(id, identity string) (list []Client) {
	w.access.forEachSession(id, identity, func(s *session, clients []*attachment) {
		for _, att := range clients {
			list = append(list, Client{Session: s.id, Instance: att.client, Grant: att.grant, Permission: att.permission})
		}
	})
	return list
}

// Enforce ends the streams of the clients of a session and an identity whose access the local
// state machine denies, without waiting for its events. If instance is set, that client's stream
// ends with REVOKED in any case.
func (w *Worker) Enforce(id, identity string, instance []byte) {
	w.access.expelDeniedClients(id, identity)
	if len(instance) == 0 {
		return
	}
	w.access.forEachSession(id, identity, func(s *session, clients []*attachment) {
		for _, att := range clients {
			if string(att.client) == string(instance) && att.grant.GetIdentity() == identity {
				s.expelClient(att, wire.Errorf(wire.Code_REVOKED, "the client was disconnected"))
			}
		}
	})
}
