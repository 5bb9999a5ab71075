package cells

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/rpcnet/peer"
	"github.com/baton-cluster/baton/store/state"
)

// attemptTimeout bounds the wait for one node, which may be cut off although it is not fenced.
const attemptTimeout = 3 * time.Second

// Call sends a request to a cell, which may be this node's, and tries each of its nodes at most once. So the request
// must be idempotent. If no node serves it, Call fails with RETRY, and the request may still take effect. Other errors
// come from the method.
func Call[Req, Resp any](ctx context.Context, c *Client, cell uint32, m peer.Method[Req, Resp], req Req) (resp Resp, err error) {
	to := destination{cell, m.ServedBy}
	addrs := c.health.addrsOf(to)
	err = errNoAddress
	for i := 0; i < len(addrs) && ctx.Err() == nil; i++ {
		if resp, err = callNode(ctx, c, cell, addrs[i], attemptTimeout, m, req); !isNodeFailure(err) {
			c.health.recordSuccess(to, addrs[i])
			return resp, err
		}
		if leader := wire.AsError(err).Leader; leader != "" && !slices.Contains(addrs[:i+1], leader) {
			addrs = slices.Insert(slices.DeleteFunc(addrs, func(a string) bool { return a == leader }), i+1, leader)
		}
		c.health.recordFailure(to, addrs[i])
		if open, ok := any(req).(*wire.OpenSession); ok {
			open.Again = true // the node that has failed may still propose it
		}
	}
	return resp, c.errUnavailable(cell, err)
}

// Try sends a user's request to one node of a cell, once. wait is how long the method may delay its response on purpose.
// If the node fails, Try returns RETRY, the request may still take effect, and later requests go to another node.
// While the cell is down, or this cell is recovering, it returns RETRY at once.
func Try[Req, Resp any](
	ctx context.Context,
	c *Client,
	cell uint32,
	m peer.Method[Req, Resp],
	wait time.Duration,
	req Req,
) (resp Resp, err error) {
	if err := c.checkServing(); err != nil {
		return resp, err
	}
	if err := context.Cause(c.health.Uptime(cell)); err != nil {
		return resp, err
	}
	to := destination{cell, m.ServedBy}
	addrs := c.health.addrsOf(to)
	if len(addrs) == 0 {
		return resp, c.errUnavailable(cell, errNoAddress)
	}
	if resp, err = callNode(ctx, c, cell, addrs[0], wait+attemptTimeout, m, req); !isNodeFailure(err) {
		return resp, err
	}
	if ctx.Err() == nil {
		c.health.recordFailure(to, addrs[0])
	}
	return resp, c.errUnavailable(cell, err)
}

func callNode[Req, Resp any](
	ctx context.Context,
	c *Client,
	cell uint32,
	addr string,
	timeout time.Duration,
	m peer.Method[Req, Resp],
	req Req,
) (Resp, error) {
	var envelope *wire.CellCall
	c.read(func(cells state.Cells) { envelope = newEnvelope(cells, cell) })
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	return m.CallInCell(ctx, c.cfg.Peers, addr, envelope, req)
}

// isNodeFailure reports whether another node of the same cell might serve a request that failed with err.
func isNodeFailure(err error) bool {
	switch wire.CodeOf(err) {
	case wire.Code_UNAVAILABLE, wire.Code_NOT_LEADER, wire.Code_DEADLINE_EXCEEDED, wire.Code_SHUTTING_DOWN,
		wire.Code_UNKNOWN_METHOD, wire.Code_WRONG_CLUSTER, wire.Code_NOT_AUTHORISED: // it starts, or its address has changed hands
		return true
	}
	return false
}

var errNoAddress = wire.Errorf(wire.Code_UNAVAILABLE, "the roster has no address of it")

// errUnavailable returns the error of a call to a cell whose last node has failed with cause.
func (c *Client) errUnavailable(cell uint32, cause error) error {
	return wire.Errorf(
		wire.Code_RETRY,
		"cell %s is unavailable (%s): retry",
		c.Name(cell),
		strings.TrimSuffix(wire.AsError(cause).Message, ": retry"),
	)
}

// newEnvelope addresses a call to a cell, with the recovery numbers that checkEnvelope compares.
func newEnvelope(cells state.Cells, cell uint32) *wire.CellCall {
	return &wire.CellCall{
		Cell:            cell,
		RecoveredUs:     cells.RecoveredUS(cell),
		From:            cells.ID(),
		FromRecoveredUs: cells.RecoveredUS(cells.ID()),
	}
}

// checkEnvelope returns an error unless this node's cell may serve a call.
func checkEnvelope(cells state.Cells, call *wire.CellCall, duringRecovery bool) error {
	switch own, known := cells.ID(), cells.RecoveredUS(call.GetFrom()); {
	case !cells.Enabled() || own != call.GetCell() || cells.RecoveredUS(own) < call.GetRecoveredUs():
		return errOtherCell(call.GetCell())
	case call.GetFromRecoveredUs() < known:
		return wire.Errorf(
			wire.Code_NOT_AUTHORISED,
			"the calling node's cell has been recovered from another log: remove the node's data directory, "+
				"or, if this recovery is the later one, repeat it with an --epoch-floor above %d",
			known,
		)
	case cells.Recovering() && call.GetFrom() != own && !duringRecovery:
		return wire.Errorf(wire.Code_UNAVAILABLE, "it is recovering")
	}
	return nil
}

func errOtherCell(cell uint32) error {
	return wire.Errorf(wire.Code_UNAVAILABLE, "this node does not serve cell %d", cell)
}

// checkCall is the node's peer.CellCheck. A node that is starting serves no call as a mere node of its cell, because
// its state may lack revocations that it had applied before its restart (P7).
func (c *Client) checkCall(call *wire.CellCall, servedBy peer.Servers, duringRecovery bool) (err error) {
	c.read(func(cells state.Cells) { err = checkEnvelope(cells, call, duringRecovery) })
	switch {
	case err != nil:
		return err
	case servedBy != peer.LeaderOfCell:
		return c.cfg.CheckReady()
	case !c.cfg.Log.IsLeader():
		_, addr := c.cfg.Log.Leader()
		return &wire.Error{Code: wire.Code_NOT_LEADER, Message: "this node is not the leader of its cell", Leader: addr}
	}
	return nil
}
