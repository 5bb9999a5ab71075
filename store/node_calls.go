package store

import (
	"strconv"
	"strings"

	"github.com/baton-cluster/baton/internal/wire"
)

// A node that calls a session for its application has a dedup window like a client, but
// is not attached. Its calls may be applied in any order, so the window keeps every
// reply that the node has not acknowledged. The window can be dropped once the node's
// incarnation has ended, because its calls are then refused.

// callerPrefix begins the name of a node's deduplication window. It is longer than a client
// instance's id, so the names cannot collide.
const callerPrefix = "calls of the node "

// NodeWindowName returns the name of the deduplication window for the calls of a node.
func NodeWindowName(o *wire.Owner) string {
	return callerPrefix + o.GetWorker() + " " + strconv.FormatUint(o.GetIncarnation(), 10)
}

// isWindowOfValidNode reports whether w is the deduplication window of a node whose
// incarnation is still valid.
func (s *Store) isWindowOfValidNode(w *window) bool {
	name, ok := strings.CutPrefix(w.client, callerPrefix)
	if !ok {
		return false
	}
	i := strings.LastIndexByte(name, ' ')
	incarnation, _ := strconv.ParseUint(name[i+1:], 10, 64)
	return s.isValidCaller(owner{name[:max(i, 0)], incarnation})
}

// findRowAndWindow returns the row of a Write and the deduplication window of its client or
// node. If the Write is refused or a duplicate, it fills in res and returns a nil row.
func (s *Store) findRowAndWindow(c *wire.Write, res *wire.Result) (*row, *window) {
	if c.GetCaller() == nil {
		client := string(c.GetClient())
		r := s.findRowForClient(c.GetSession(), c.GetEpoch(), c.GetOwner(), client, res)
		if r == nil {
			return nil, nil
		}
		w := r.window(client)
		if resolveDuplicate(w, c.GetSeq(), res) || refuseIfOutOfOrder(w, c.GetSeq(), c.GetPrev(), res) {
			return nil, nil
		}
		return r, w
	}
	r := s.findRowForOwner(c.GetSession(), c.GetEpoch(), c.GetOwner(), res)
	if r == nil {
		return nil, nil
	}
	w := r.window(NodeWindowName(c.GetCaller()))
	switch {
	case s.isExpiryAnnounced(r):
		res.Code = wire.Code_SESSION_EXPIRED
		return nil, nil
	case !s.isValidCaller(ownerOf(c.GetCaller())):
		if res.Code = wire.Code_CLIENT_GONE; s.mayBecomeValidCaller(ownerOf(c.GetCaller())) {
			res.Code = wire.Code_RETRY
		}
		return nil, nil
	case w == nil:
		w = &window{client: NodeWindowName(c.GetCaller())}
	}
	if resolveDuplicate(w, c.GetSeq(), res) {
		return nil, nil
	}
	return r, w
}
