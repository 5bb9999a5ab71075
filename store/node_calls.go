package store

import (
	"strconv"
	"strings"

	"github.com/baton-cluster/baton/internal/wire"
)

// A node that calls a session for its application has a window there, as a client has, but
// is not attached. Its calls may be applied in any order, so the window has the replies to
// all of them that the node has not acknowledged. It gives way to others when the node's
// incarnation is over: no call of that incarnation is taken then.

// callerPrefix begins the names of these windows. It is longer than a client instance's id.
const callerPrefix = "calls of the node "

// CallerWindow returns the name of the window for the calls of a node.
func CallerWindow(o *wire.Owner) string {
	return callerPrefix + o.GetWorker() + " " + strconv.FormatUint(o.GetIncarnation(), 10)
}

// calls reports whether a window is for the calls of a node that may still call.
func (s *Store) calls(w *window) bool {
	name, ok := strings.CutPrefix(w.client, callerPrefix)
	if !ok {
		return false
	}
	i := strings.LastIndexByte(name, ' ')
	incarnation, _ := strconv.ParseUint(name[i+1:], 10, 64)
	return s.valid(owner{name[:max(i, 0)], incarnation})
}

// writer returns the row that a Write is for, and the window of its client or node. A nil
// row means that the command has no effect of its own, and res says why.
func (s *Store) writer(c *wire.Write, res *wire.Result) (*row, *window) {
	if c.GetCaller() == nil {
		client := string(c.GetClient())
		r := s.member(c.GetSession(), c.GetEpoch(), c.GetOwner(), client, res)
		if r == nil {
			return nil, nil
		}
		w := r.window(client)
		if settled(w, c.GetSeq(), res) || outOfOrder(w, c.GetSeq(), c.GetPrev(), res) {
			return nil, nil
		}
		return r, w
	}
	r := s.gate(c.GetSession(), c.GetEpoch(), c.GetOwner(), res)
	if r == nil {
		return nil, nil
	}
	w := r.window(CallerWindow(c.GetCaller()))
	switch {
	case !s.valid(ownerOf(c.GetCaller())):
		res.Code = wire.Code_CLIENT_GONE
		return nil, nil
	case w == nil:
		w = &window{client: CallerWindow(c.GetCaller())}
	}
	if settled(w, c.GetSeq(), res) {
		return nil, nil
	}
	return r, w
}
