package store

import (
	"cmp"
	"slices"
	"strings"

	"github.com/baton-cluster/baton/internal/wire"
)

// detachAll ends all attachments when the owner changes: they belong to an epoch
// (S7). If the session was attached, its TTL starts in returnUS, when its clients can
// know that they have to come back. If it was not, its TTL runs on (S8).
func (s *Store) detachAll(r *row, returnUS uint64) {
	attached := r.attached()
	r.attachments = nil
	r.attachHigh = 0
	if attached {
		r.runTTL(saturate(s.timeUS, returnUS))
	}
}

func (s *Store) applyAttach(c *wire.Attach, res *wire.Result) {
	r := s.gate(c.GetSession(), c.GetEpoch(), c.GetOwner(), res)
	if r == nil {
		return
	}
	client := string(c.GetClient())
	if client == "" || len(client) > wire.IDBytes || c.GetNumber() == 0 || len(c.GetIdentity()) > wire.IdentityBytesMax {
		res.Code = wire.Code_BAD_REQUEST
		return
	}
	// A delayed or repeated Attach must not undo a later Detach or Attach: only
	// a number above the highest seen opens anything (S7).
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
	r, keys := s.edit(r)
	if drop != "" {
		r.attachments = slices.DeleteFunc(r.attachments, func(a attachment) bool { return a.client == drop })
		r.dropWindow(drop)
	}
	if isNew {
		r.addWindow(&s.h, window{client: client, identity: c.GetIdentity()})
	}
	s.attach(r, client, c.GetNumber())
	s.touch(r, res)
	s.commit(r, keys)
	res.Epoch = r.epoch
	res.Row = r.proto()
}

// checkAttach returns why a client has no access to the session (P7).
func (s *Store) checkAttach(r *row, c *wire.Attach) wire.Code {
	client, identity := string(c.GetClient()), c.GetIdentity()
	w := r.window(client)
	switch {
	case c.GetSecretVersion() != r.secretVersion:
		return wire.Code_BAD_SECRET
	case s.Revoked(r.id, identity, c.GetIssuedUs()):
		return wire.Code_REVOKED
	case c.GetReturns() && r.displaced(client):
		return wire.Code_DISPLACED
	case w != nil && w.identity != identity, !r.shared && r.identity != "" && r.identity != identity:
		return wire.Code_NOT_AUTHORISED
	}
	return wire.Code_OK
}

// displaced reports whether another instance has attached since this one did, to a
// session that takes one at a time. It holds when the other has left: an instance that
// was connected all the time would have been displaced, too. An instance without a window
// attached before all others.
func (r *row) displaced(client string) bool {
	attached := uint64(0)
	if w := r.window(client); w != nil {
		attached = w.attached
	}
	return !r.shared && slices.ContainsFunc(r.windows, func(o window) bool { return o.attached > attached })
}

// attach opens an attachment for a client that has a window. In a session that is not shared it displaces the
// attached client. A client instance has at most one attachment.
func (s *Store) attach(r *row, client string, number uint64) {
	r.attachments = slices.DeleteFunc(r.attachments, func(a attachment) bool {
		return !r.shared || a.client == client
	})
	r.attachments = append(r.attachments, attachment{number, client})
	r.attachHigh = number
	r.expiresUS = 0
	w := r.window(client)
	w.attached = s.position
	r.sealWindow(&s.h, w)
	s.dropPast(r)
}

// dropPast drops the windows that nothing can use any more: those of displaced clients, and those
// for the calls of nodes whose incarnation is over. A session that lives for months would
// otherwise keep the last replies to dozens of them.
func (s *Store) dropPast(r *row) {
	var past []string
	for i := range r.windows {
		w := &r.windows[i]
		if forCalls := strings.HasPrefix(w.client, callerPrefix); forCalls && !s.calls(w) || !forCalls && r.displaced(w.client) {
			past = append(past, w.client)
		}
	}
	for _, client := range past {
		r.dropWindow(client)
	}
}

// windowToDrop chooses the window that gives way to a new one of identity: none while there is
// room. The identity with the most windows loses the one that attached longest ago, so one user
// cannot take the room of the others (P9). An attached client loses its window only if all are
// attached, and its identity has at least two more than the newcomer's. Otherwise ok is false.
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
		return slices.MinFunc(detached, first).client, true
	}
	w := slices.MinFunc(attached, first)
	return w.client, count[w.identity] >= count[identity]+2
}

func (s *Store) applyDetach(c *wire.Detach, res *wire.Result) {
	r := s.gate(c.GetSession(), c.GetEpoch(), c.GetOwner(), res)
	if r == nil {
		return
	}
	i := slices.IndexFunc(r.attachments, func(a attachment) bool { return a.number == c.GetNumber() })
	if i < 0 {
		res.Duplicate = true
		return
	}
	r, keys := s.edit(r)
	r.attachments = slices.Delete(r.attachments, i, i+1)
	if !r.attached() {
		r.runTTL(s.timeUS)
		r.shrink()
	}
	s.touch(r, res)
	s.commit(r, keys)
}
