package store

import (
	"cmp"
	"slices"
	"strings"

	"github.com/baton-cluster/baton/internal/wire"
)

// detachAllClients ends all attachments when the owner changes, because they belong to an
// epoch (S7). If the session was attached, its TTL starts after returnUS, the time that
// clients need to reconnect. Otherwise the TTL keeps running (S8).
func (s *Store) detachAllClients(r *row, returnUS uint64) {
	attached := r.hasAttachedClient()
	r.attachments = nil
	r.attachHigh = 0
	if attached {
		r.resetTTL(saturatingAdd(s.timeUS, returnUS))
	}
}

func (s *Store) applyAttach(c *wire.Attach, res *wire.Result) {
	r := s.findRowForOwner(c.GetSession(), c.GetEpoch(), c.GetOwner(), res)
	if r == nil {
		return
	}
	if s.isExpiryAnnounced(r) {
		res.Code = wire.Code_SESSION_EXPIRED
		return
	}
	client := string(c.GetClient())
	if client == "" || len(client) > wire.IDBytes || c.GetNumber() == 0 || len(c.GetIdentity()) > wire.IdentityBytesMax {
		res.Code = wire.Code_BAD_REQUEST
		return
	}
	// A delayed or repeated Attach must not undo a later Detach or Attach, so only a
	// number above the highest seen creates an attachment (S7).
	if c.GetNumber() <= r.attachHigh {
		i, ok := r.attachmentOf(client)
		if !ok || r.attachments[i].number != c.GetNumber() {
			res.Code = wire.Code_NOT_ATTACHED
			return
		}
		res.Duplicate = true
		res.Epoch = r.epoch
		res.Row = r.proto()
		return
	}
	if res.Code = s.checkAttach(r, c); res.Code != wire.Code_OK {
		return
	}
	isNew, drop := r.window(client) == nil, ""
	if isNew {
		var ok bool
		switch drop, ok = r.windowToDrop(c.GetIdentity()); {
		case !c.GetFresh():
			res.Code = wire.Code_CLIENT_GONE
			return
		case !ok:
			res.Code = wire.Code_TOO_MANY
			return
		}
	}
	r, keys := s.beginRowEdit(r)
	if drop != "" {
		r.attachments = slices.DeleteFunc(r.attachments, func(a attachment) bool { return a.client == drop })
		r.dropWindow(drop)
	}
	if isNew {
		r.addWindow(&s.h, window{client: client, identity: c.GetIdentity()})
	}
	s.attachClient(r, client, c.GetNumber())
	s.markChanged(r, res)
	s.endRowEdit(r, keys)
	res.Epoch = r.epoch
	res.Row = r.proto()
}

// checkAttach returns OK, or the code that denies the client access to the session
// (P7).
func (s *Store) checkAttach(r *row, c *wire.Attach) wire.Code {
	client, identity := string(c.GetClient()), c.GetIdentity()
	w := r.window(client)
	switch {
	case c.GetSecretVersion() != r.secretVersion:
		return wire.Code_BAD_SECRET
	case s.Revoked(r.id, identity, c.GetIssuedUs()):
		return wire.Code_REVOKED
	case c.GetReturns() && r.isClientDisplaced(client):
		return wire.Code_DISPLACED
	case w != nil && w.identity != identity, !r.shared && r.identity != "" && r.identity != identity:
		return wire.Code_NOT_AUTHORISED
	}
	return wire.Code_OK
}

// isClientDisplaced reports whether the session is not shared and another instance attached
// after client did. This stays true after the other instance has left, as it would for a
// client that had stayed connected. A client without a deduplication window counts as having
// attached first.
func (r *row) isClientDisplaced(client string) bool {
	attached := uint64(0)
	if w := r.window(client); w != nil {
		attached = w.attached
	}
	return !r.shared && slices.ContainsFunc(r.windows, func(o window) bool { return o.attached > attached })
}

// attachClient attaches a client that has a deduplication window, replacing its earlier
// attachment. In a session that is not shared it displaces any other client.
func (s *Store) attachClient(r *row, client string, number uint64) {
	r.attachments = slices.DeleteFunc(r.attachments, func(a attachment) bool {
		return !r.shared || a.client == client
	})
	r.attachments = append(r.attachments, attachment{number, client})
	r.attachHigh = number
	r.expiresUS = 0
	w := r.window(client)
	w.attached = s.position
	r.rehashWindow(&s.h, w)
	s.dropStaleWindows(r)
}

// dropStaleWindows drops the deduplication windows of displaced clients and of nodes whose
// incarnation has ended. A session that lives for months would otherwise keep the last replies
// to dozens of them.
func (s *Store) dropStaleWindows(r *row) {
	var past []string
	for i := range r.windows {
		w := &r.windows[i]
		if forCalls := strings.HasPrefix(w.client, callerPrefix); forCalls && !s.isWindowOfValidNode(w) || !forCalls && r.isClientDisplaced(w.client) {
			past = append(past, w.client)
		}
	}
	for _, client := range past {
		r.dropWindow(client)
	}
}

// windowToDrop chooses the client whose deduplication window is evicted to admit a new client
// with the given identity. It returns "" if there is room. The identity with the most windows
// loses its least recently attached window, so that one user cannot crowd out others (P9).
// Detached clients are evicted first, unless another user has more than half of the windows:
// then that user loses a window, but anonymous clients are not evicted for a named client. An
// attached client is evicted only if its identity has at least two more windows than the
// newcomer's. ok is false if no window may be evicted.
func (r *row) windowToDrop(identity string) (client string, ok bool) {
	if len(r.windows) < wire.ClientWindowsMax {
		return "", true
	}
	var detached, attached []*window
	count := map[string]int{}
	for i := range r.windows {
		w := &r.windows[i]
		switch {
		case strings.HasPrefix(w.client, callerPrefix):
			continue
		case r.shared && r.isAttached(w.client):
			attached = append(attached, w)
		default:
			detached = append(detached, w)
		}
		count[w.identity]++
	}
	if len(detached)+len(attached) < wire.ClientWindowsMax {
		return "", true
	}
	first := func(a, b *window) int {
		return cmp.Or(cmp.Compare(count[b.identity], count[a.identity]), cmp.Compare(a.attached, b.attached))
	}
	if len(detached) > 0 {
		w := slices.MinFunc(detached, first)
		if w.identity == identity || len(attached) == 0 {
			return w.client, true
		}
		most := slices.MinFunc(attached, first).identity
		if count[most] <= wire.ClientWindowsMax/2 || most == w.identity || most == "" && identity != "" {
			return w.client, true
		}
	}
	w := slices.MinFunc(attached, first)
	return w.client, count[w.identity] >= count[identity]+2
}

func (s *Store) applyDetach(c *wire.Detach, res *wire.Result) {
	r := s.findRowForOwner(c.GetSession(), c.GetEpoch(), c.GetOwner(), res)
	if r == nil {
		return
	}
	i := slices.IndexFunc(r.attachments, func(a attachment) bool { return a.number == c.GetNumber() })
	if i < 0 {
		res.Duplicate = true
		return
	}
	r, keys := s.beginRowEdit(r)
	r.attachments = slices.Delete(r.attachments, i, i+1)
	if !r.hasAttachedClient() {
		r.resetTTL(s.timeUS)
		r.releaseSpareCapacity()
	}
	s.markChanged(r, res)
	s.endRowEdit(r, keys)
}
