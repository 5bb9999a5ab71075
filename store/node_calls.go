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

// applyNodeWrite applies a node's call, at most once.
func (s *Store) applyNodeWrite(r *row, c *wire.Write, res *wire.Result) {
	from := c.GetNode()
	w := r.window(NodeWindowName(from.GetCaller()))
	if w == nil {
		w = &window{client: NodeWindowName(from.GetCaller())}
	}
	switch caller := ownerOf(from.GetCaller()); {
	case s.isExpiryAnnounced(r):
		res.Code = wire.Code_SESSION_EXPIRED
	case !s.isValidCaller(caller):
		if res.Code = wire.Code_CLIENT_GONE; s.mayBecomeValidCaller(caller) {
			res.Code = wire.Code_RETRY
		}
	case resolveDuplicate(w, from.GetSeq(), res):
	case s.records.resolveKey(r.firstEpoch, from.GetRecord(), s.quotas[0], res):
	case from.GetReport() != nil && !r.isCurrentAttempt(from.GetReport()):
		res.Code = wire.Code_TASK_SUPERSEDED
	default:
		s.applyCall(r, c, call{w, from.GetSeq(), from.GetAck(), r.pushSeqAckedByAttached()}, res)
	}
}
