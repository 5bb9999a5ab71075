package worker

import (
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
	"github.com/baton-cluster/baton/worker/ingress"
)

// access ends the streams of clients whose access was revoked or has expired (P7). The log refuses the Attach of a
// revoked client. This type covers the clients that are attached already, and the read-only listeners, of which the log
// has no record.
//
// A client is added here before its access is checked against the local replica. So a revocation is seen either by that
// check, or by expelDeniedClients.
type access struct {
	w *Worker

	// mu guards byIdentity.
	mu         sync.Mutex
	byIdentity map[string]map[*attachment]*session // the connected clients of each user, with their sessions
}

var errGrantExpired = wire.Errorf(wire.Code_TOKEN_EXPIRED, "the client's credentials have expired: attach with new ones")

// addClient indexes a connected client by its user, so that a revocation finds it, and starts a timer that ends its
// stream when its credentials expire. s.mu is held.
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

// isGrantValid reports whether a client's authorization (its grant) has its claims, has not expired, and has not been
// revoked according to the local replica.
func (a *access) isGrantValid(session string, g *wire.Grant) (ok bool) {
	if us := g.GetExpiresUs(); us != 0 && us <= a.w.cfg.Wall().UnixMicro() || g.LacksClaims() {
		return false
	}
	a.w.cfg.View(func(st *state.Reader) { ok = ingress.DenialError(st, session, g) == nil })
	return ok
}

// forEachSession calls the callback for each session that may have connected clients of the given user, with the
// session's mutex held. The callback gets those clients, listeners last. An empty session id selects all sessions, and
// an empty identity all users.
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

// expelDeniedClients ends the streams of the clients whose access is no longer valid according to the local replica. It
// checks the clients of one user in one session. An empty session id selects all sessions, and an empty identity all
// users.
func (a *access) expelDeniedClients(id, identity string) {
	a.w.ingress.EndDeniedStandbys(id, identity)
	a.forEachSession(id, identity, func(s *session, clients []*attachment) {
		denied := make([]*wire.Error, len(clients))
		a.w.cfg.View(func(st *state.Reader) {
			for i, att := range clients {
				denied[i] = ingress.DenialError(st, s.id, att.grant)
			}
		})
		for i, why := range denied {
			// The activation ends the streams of the users that it expels, after their replies. The replica may learn of it first.
			if why != nil && (why != ingress.ErrExpelled || s.act == nil) {
				s.expelClient(clients[i], why)
			}
		}
	})
}

// Client describes a client that the worker serves.
type Client struct {
	Session    string
	Instance   []byte
	Grant      *wire.Grant // must not be changed
	Permission wire.Permission
}

// Clients returns the connected clients of one user in one session, listeners included. An empty session id selects all
// sessions, and an empty identity all users.
func (w *Worker) Clients(id, identity string) (list []Client) {
	w.access.forEachSession(id, identity, func(s *session, clients []*attachment) {
		for _, att := range clients {
			list = append(list, Client{Session: s.id, Instance: att.client, Grant: att.grant, Permission: att.permission})
		}
	})
	return list
}

// Enforce ends the streams of the clients whose access the local replica shows as revoked. Observe does that too, but
// possibly later. An empty session id selects all sessions, and an empty identity all users. If a client instance of
// the user is given, its stream ends with REVOKED even if its access is valid.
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
