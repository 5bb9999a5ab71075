// Package cells connects a cell to the other cells of its cluster: it sends them requests, exchanges
// roster records, hands off slots, and carries messages between sessions. DESIGN.md describes the protocol, and
// package store has its rules.
package cells

import (
	"cmp"
	"context"
	"log/slog"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cespare/xxhash/v2"
	"google.golang.org/protobuf/proto"

	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/net/peer"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store"
)

const (
	methodPropose = "cell.propose"
	// attemptTimeout bounds the wait for one node, which may be cut off although it is not fenced.
	attemptTimeout = 3 * time.Second
	// hopsMax bounds the cells that Follow tries: a stale home, a handoff's source and its target, and one more.
	hopsMax = 4
)

// Log is this cell's Raft group.
type Log interface {
	ProposeWait(ctx context.Context, cmds ...*wire.Command) ([]*wire.Result, error)
	IsLeader() bool
	// Leader returns the leader's id and management address, or empty strings.
	Leader() (id, addr string)
	LogTimeUS() uint64
}

// Config holds the dependencies of a Client. All fields are required.
type Config struct {
	Log      Log
	View     func(func(*store.Store))
	Peers    *peer.Peers
	Services *peer.Services
	Join     []string // the addresses at which a recovering cell looks for the other cells
	Clock    env.Clock
	Logger   *slog.Logger
}

// Client sends requests to a cell, whichever of its nodes serves them. A request may be sent to several nodes
// in turn, so it must be idempotent.
type Client struct {
	cfg       Config
	first     uint64        // selects the node of each cell that is tried first
	announced atomic.Uint64 // see AwaitAnnounced

	mu       sync.Mutex
	contacts map[uint32]*contact
	found    map[uint32][]string // see addFound
}

// contact is this node's experience with a cell.
type contact struct {
	addr    string // of the node to try first
	failing error  // of the last call, if no node served it
}

// NewClient returns a Client, and serves the proposals of other cells.
func NewClient(cfg Config) *Client {
	c := &Client{cfg: cfg, contacts: map[uint32]*contact{}, found: map[uint32][]string{}}
	RegisterOnLeader(c, methodPropose, func(ctx context.Context, req *wire.ProposeReq) (*wire.ProposeResp, error) {
		results, err := c.proposeHere(ctx, req.GetCommands())
		return &wire.ProposeResp{Results: results}, err
	})
	return c
}

// WithPeers returns a Client for frequent requests. It sends them through peers, so that they do not displace the
// requests of c. Different values of self, this node's id, make it prefer different nodes of each cell.
func (c *Client) WithPeers(peers *peer.Peers, self string) *Client {
	cfg := c.cfg
	cfg.Peers = peers
	return &Client{cfg: cfg, first: xxhash.Sum64String(self), contacts: map[uint32]*contact{}}
}

// CommittedMessage is logged at debug level for each command that a Client commits in its own cell, with the
// attributes "command" and "session".
const CommittedMessage = "a command for the cells has taken effect"

func (c *Client) proposeHere(ctx context.Context, cmds []*wire.Command) ([]*wire.Result, error) {
	results, err := c.cfg.Log.ProposeWait(ctx, cmds...)
	for i, res := range results {
		if res.GetCode() == wire.Code_OK && !res.GetDuplicate() && c.cfg.Logger.Enabled(ctx, slog.LevelDebug) {
			c.cfg.Logger.Debug(CommittedMessage, "command", kindOf(cmds[i]), "session", sessionOf(cmds[i], res))
		}
	}
	return results, asUnavailable(err)
}

// sessionOf returns the session of a command, or the first session of an import. It may return "".
func sessionOf(cmd *wire.Command, res *wire.Result) string {
	if parcels := cmd.GetImportSessions().GetParcels(); len(parcels) > 0 {
		return parcels[0].GetRow().GetId()
	}
	return cmp.Or(cmd.Session(), res.GetMigration().GetSession())
}

// kindOf returns the name of a command's kind in log.proto.
func kindOf(cmd *wire.Command) string {
	m := cmd.ProtoReflect()
	return string(m.WhichOneof(m.Descriptor().Oneofs().Get(0)).Name())
}

// asUnavailable gives an untyped error, such as that of a context, the code UNAVAILABLE.
func asUnavailable(err error) error {
	if err != nil && wire.CodeOf(err) == wire.Code_INTERNAL {
		return wire.Errorf(wire.Code_UNAVAILABLE, "%w", err)
	}
	return err
}

// Register serves a method for Client.Call on this node.
func Register[Req any, P interface {
	*Req
	proto.Message
}, Resp proto.Message](c *Client, method string, fn func(context.Context, P) (Resp, error)) {
	peer.RegisterFunc(c.cfg.Services, method, func(ctx context.Context, call *wire.CellCall) (resp Resp, err error) {
		if c.read(func(cells store.Cells) { err = checkCall(cells, call, method) }); err != nil {
			return resp, err
		}
		req := P(new(Req))
		if err := unmarshal.Unmarshal(call.GetBody(), req); err != nil {
			return resp, wire.Errorf(wire.Code_BAD_REQUEST, "the body of a call of %q cannot be read: %v", method, err)
		}
		return fn(ctx, req)
	})
}

// unmarshal drops the fields of newer builds. They must not enter this cell's log, because the state's hash would
// include them only after an upgrade.
var unmarshal = proto.UnmarshalOptions{DiscardUnknown: true}

// RegisterOnLeader is Register for a method that only the leader serves.
func RegisterOnLeader[Req any, P interface {
	*Req
	proto.Message
}, Resp proto.Message](c *Client, method string, fn func(context.Context, P) (Resp, error)) {
	Register(c, method, func(ctx context.Context, req P) (resp Resp, err error) {
		if !c.cfg.Log.IsLeader() {
			_, addr := c.cfg.Log.Leader()
			return resp, &wire.Error{Code: wire.Code_NOT_LEADER, Message: "this node is not the leader of its cell", Leader: addr}
		}
		return fn(ctx, req)
	})
}

func (c *Client) read(fn func(store.Cells)) { c.cfg.View(func(st *store.Store) { fn(st.Cells()) }) }

// ID returns the id of this node's cell.
func (c *Client) ID() (id uint32) {
	c.read(func(cells store.Cells) { id = cells.ID() })
	return id
}

// Enabled reports whether the cluster has ever had a second cell.
func (c *Client) Enabled() (yes bool) {
	c.read(func(cells store.Cells) { yes = cells.Enabled() })
	return yes
}

// Name returns a cell's name, or its id as text if the cell is unknown.
func (c *Client) Name(cell uint32) (name string) {
	c.read(func(cells store.Cells) { name = cells.List().Member(cell).GetName() })
	return cmp.Or(name, strconv.FormatUint(uint64(cell), 10))
}

// Call sends a request to a cell, which may be this node's, and tries each of its nodes at most once. If none of
// them serves the request, it fails with RETRY, and the request may still take effect. Other errors come from
// the method.
func (c *Client) Call(ctx context.Context, cell uint32, method string, req, resp proto.Message) error {
	addrs := c.addrsOf(cell)
	var err error = wire.Errorf(wire.Code_UNAVAILABLE, "the roster has no address of it")
	for i := 0; i < len(addrs) && ctx.Err() == nil; i++ {
		var body []byte
		if body, err = c.callNode(ctx, cell, addrs[i], method, req); !isNodeFailure(err) {
			c.recordContact(cell, addrs[i], nil)
			if err != nil {
				return err
			}
			return unmarshal.Unmarshal(body, resp)
		}
		if leader := wire.AsError(err).Leader; leader != "" && !slices.Contains(addrs[:i+1], leader) {
			addrs = slices.Insert(slices.DeleteFunc(addrs, func(a string) bool { return a == leader }), i+1, leader)
		}
		c.recordContact(cell, addrs[(i+1)%len(addrs)], err)
		if open, ok := req.(*wire.OpenSession); ok {
			open.Again = true // the node that has failed may still propose it
		}
	}
	return c.errUnavailable(cell, err)
}

// errUnavailable returns the error of a call to a cell whose last node has failed with cause.
func (c *Client) errUnavailable(cell uint32, cause error) error {
	return wire.Errorf(wire.Code_RETRY, "cell %s is unavailable (%s): retry", c.Name(cell), strings.TrimSuffix(wire.AsError(cause).Message, ": retry"))
}

// newCall wraps a request to a cell with the recovery numbers that checkCall compares.
func (c *Client) newCall(cell uint32, body []byte) *wire.CellCall {
	call := &wire.CellCall{Cell: cell, Body: body}
	c.read(func(cells store.Cells) {
		call.RecoveredUs, call.From, call.FromRecoveredUs = cells.RecoveredUS(cell), cells.ID(), cells.RecoveredUS(cells.ID())
	})
	return call
}

func (c *Client) callNode(ctx context.Context, cell uint32, addr, method string, req proto.Message) ([]byte, error) {
	body, err := proto.Marshal(req)
	if err != nil {
		return nil, wire.Errorf(wire.Code_BAD_REQUEST, "the request to %q cannot be encoded: %v", method, err)
	}
	call, err := proto.Marshal(c.newCall(cell, body))
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, attemptTimeout)
	defer cancel()
	return c.cfg.Peers.Call(ctx, addr, method, call)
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

// addrsOf returns the management addresses of a cell's nodes, in the order in which to try them.
func (c *Client) addrsOf(cell uint32) (addrs []string) {
	var fenced []string
	var recovering bool
	c.read(func(cells store.Cells) {
		recovering = cells.Recovering() || cells.IsFenced(cell)
		for _, w := range cells.Record(cell).GetWorkers() {
			if w.GetState() == wire.WorkerState_WORKER_STATE_FENCED {
				fenced = append(fenced, w.GetEndpoint().MgmtAddr())
			} else {
				addrs = append(addrs, w.GetEndpoint().MgmtAddr())
			}
		}
	})
	first := c.first % uint64(max(len(addrs), 1))
	addrs = slices.Concat(addrs[first:], addrs[:first], fenced)
	c.mu.Lock()
	defer c.mu.Unlock()
	if found := c.found[cell]; recovering {
		addrs = slices.Concat(found, slices.DeleteFunc(addrs, func(a string) bool { return slices.Contains(found, a) }))
	}
	if known := c.contacts[cell]; known != nil {
		if i := slices.Index(addrs, known.addr); i >= 0 {
			return append(addrs[i:], addrs[:i]...)
		}
		if known.failing == nil { // a leader that has not registered yet
			return append([]string{known.addr}, addrs...)
		}
	}
	return addrs
}

// isFailing reports whether the last request to a node of the cell has failed.
func (c *Client) isFailing(cell uint32) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.contacts[cell] != nil && c.contacts[cell].failing != nil
}

func (c *Client) recordContact(cell uint32, next string, err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.contacts[cell] = &contact{addr: next, failing: err}
}

// Propose commits commands in a cell's log, which may be this node's, and returns their results. After an error
// they may still take effect.
func (c *Client) Propose(ctx context.Context, cell uint32, cmds ...*wire.Command) ([]*wire.Result, error) {
	if cell == c.ID() {
		return c.proposeHere(ctx, cmds)
	}
	resp := &wire.ProposeResp{}
	if err := c.Call(ctx, cell, methodPropose, &wire.ProposeReq{Commands: cmds}, resp); err != nil {
		return nil, err
	}
	if len(resp.GetResults()) != len(cmds) {
		return nil, wire.Errorf(wire.Code_INTERNAL, "%d commands got %d results", len(cmds), len(resp.GetResults()))
	}
	return resp.GetResults(), nil
}

// commit is Propose for one command, whose refusal it returns as an error.
func (c *Client) commit(ctx context.Context, cell uint32, cmd *wire.Command) (*wire.Result, error) {
	results, err := c.Propose(ctx, cell, cmd)
	if err != nil {
		return nil, err
	}
	if code := results[0].GetCode(); code != wire.Code_OK {
		return results[0], wire.Errorf(code, "cell %s has refused %s", c.Name(cell), kindOf(cmd))
	}
	return results[0], nil
}

// Follow finds the cell that answers for a session. It calls try with the likeliest cell, which may be this node's, and
// again with the cell next for as long as try reports that the session is elsewhere. It returns the first error of try,
// or RETRY if the session is between two cells, or this cell is recovering.
func (c *Client) Follow(session string, try func(cell uint32) (next uint32, elsewhere bool, err error)) error {
	if err := c.checkServing(); err != nil {
		return err
	}
	var cell uint32
	var leaving *wire.Handoff
	c.read(func(cells store.Cells) {
		if cell, _ = cells.CellOf(session); cell != cells.ID() {
			leaving = cells.Record(cell).GetOutgoing()
		}
	})
	if leaving.Contains(wire.SlotOf(session)) && c.isFailing(cell) {
		cell = leaving.GetTarget() // it may have the session already
	}
	for range hopsMax {
		next, elsewhere, err := try(cell)
		if err != nil || !elsewhere {
			return err
		}
		cell = next
	}
	return wire.Errorf(wire.Code_RETRY, "session %q is moving to another cell: retry", session)
}

// checkServing returns RETRY while this cell is recovering. Its nodes then use no other cell for their users.
func (c *Client) checkServing() (err error) {
	if c.read(func(cells store.Cells) { err = cells.CheckServing() }); err != nil {
		return wire.Errorf(wire.Code_RETRY, "%s", wire.AsError(err).Message)
	}
	return nil
}

// ProposeForSession commits a command that names a session in the cell that answers for that session. The
// result's code is never OTHER_CELL, and its cell is the cell that applied the command.
func (c *Client) ProposeForSession(ctx context.Context, cmd *wire.Command) (res *wire.Result, err error) {
	err = c.Follow(cmd.Session(), func(cell uint32) (uint32, bool, error) {
		results, err := c.Propose(ctx, cell, cmd)
		if err != nil {
			return 0, false, err
		}
		res = proto.CloneOf(results[0]) // a local result is shared
		next := res.GetCell()
		res.Cell = cell
		if loc := res.GetLocation(); loc.GetGone() == wire.Code_OTHER_CELL {
			return loc.GetCell(), true, nil
		}
		return next, res.GetCode() == wire.Code_OTHER_CELL, nil
	})
	if err != nil {
		return nil, err
	}
	return res, nil
}
