package peer

import (
	"context"
	"sync/atomic"

	"github.com/baton-cluster/baton/internal/wire"
)

// A read is small, and its response can be ten thousand times as large. So the limits on calls in flight do not bound what a
// node has to send. This file does (P9).

const (
	// uncountedBytesMax is the size up to which a response is never refused. laneLimits bounds the number of those.
	uncountedBytesMax = 4 << 10
	// unsentBytesMax bounds the responses that a node has not sent yet, over all its connections. Those above largeBytes may
	// take only half of it, so that a flood of them leaves room for ordinary reads.
	unsentBytesMax = 32 << 20
	largeBytes     = 64 << 10
)

var errTooManyUnsent = wire.Errorf(wire.Code_TOO_MANY, "the node that has the data is busy sending large replies: retry later")

// unsentBytes counts the responses of one inbound connection, from before they are encoded until they are written.
type unsentBytes struct {
	own  atomic.Int64
	node *atomic.Int64 // the sum over all connections
}

// add returns the new counts. u may be nil.
func (u *unsentBytes) add(bytes int) (own, node int64) {
	if u == nil {
		return 0, 0
	}
	return u.own.Add(int64(bytes)), u.node.Add(int64(bytes))
}

// reservation is the room that one call has taken for its response.
type reservation struct {
	unsent *unsentBytes
	bytes  int
}

type reservationKey struct{}

// reserveResponse takes room for the response to the call whose handler got ctx. A connection with nothing else to send always
// gets it, so that a stalled peer cannot stop the reads of the others.
func reserveResponse(ctx context.Context, bytes int) error {
	r, ok := ctx.Value(reservationKey{}).(*reservation)
	if !ok || bytes <= uncountedBytesMax {
		return nil
	}
	limit := int64(unsentBytesMax)
	if bytes > largeBytes {
		limit /= 2
	}
	if own, node := r.unsent.add(bytes); node > limit && own > int64(bytes) {
		r.unsent.add(-bytes)
		return errTooManyUnsent
	}
	r.bytes = bytes
	return nil
}

// release follows once the connection's writer has counted the response.
func (r *reservation) release() {
	if r.bytes > 0 {
		r.unsent.add(-r.bytes)
	}
}
