package cells

import (
	"context"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/baton-cluster/baton/internal/net/peer"
	"github.com/baton-cluster/baton/internal/wire"
)

// laneLimit exceeds the sum of a node's limits on HTTP requests, event streams and Redis clients.
var laneLimit = peer.Limit{Calls: 1 << 16, Bytes: 512 << 20}

// Lane sends the requests that a node makes for its users. They are many and may wait for seconds, so they have their
// own connections, and cannot displace proposals or handoffs (P9).
type Lane struct{ *Client }

// NewLane returns a Lane that is the only user of peers. self is this node's id.
func NewLane(c *Client, peers *peer.Peers, self string) *Lane { return &Lane{c.WithPeers(peers, self)} }

// RegisterOnLane serves a method for Lane.Try on this node.
func RegisterOnLane[Req any, P interface {
	*Req
	proto.Message
}, Resp proto.Message](l *Lane, method string, fn func(context.Context, P) (Resp, error)) {
	l.cfg.Services.SetLimit(method, laneLimit)
	Register(l.Client, method, fn)
}

// Try sends a request to one node of a cell, once. wait is how long the method may delay its response on purpose.
// If the node fails, Try returns RETRY, the request may still take effect, and later requests go to another node.
func (l *Lane) Try(ctx context.Context, cell uint32, method string, wait time.Duration, req, resp proto.Message) error {
	if err := l.checkServing(); err != nil {
		return err
	}
	body, err := proto.Marshal(req)
	if err != nil {
		return wire.Errorf(wire.Code_BAD_REQUEST, "the request to %q cannot be encoded: %v", method, err)
	}
	addrs := l.addrsOf(cell)
	if len(addrs) == 0 {
		return wire.Errorf(wire.Code_RETRY, "the roster has no address of cell %s: retry", l.Name(cell))
	}
	attempt, cancel := context.WithTimeout(ctx, wait+attemptTimeout)
	defer cancel()
	if err = peer.Invoke(attempt, l.cfg.Peers, addrs[0], method, l.newCall(cell, body), resp); !isNodeFailure(err) {
		return err
	}
	// A concurrent request may have chosen another node already.
	if now := l.addrsOf(cell); ctx.Err() == nil && len(now) > 1 && now[0] == addrs[0] {
		l.recordContact(cell, now[1], err)
	}
	return l.errUnavailable(cell, err)
}
