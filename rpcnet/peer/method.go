package peer

import (
	"context"
	"encoding/json"

	"google.golang.org/protobuf/proto"

	"github.com/baton-cluster/baton/internal/wire"
)

// Method declares a call between nodes. Req and Resp determine the codec: protobuf for a proto.Message, and
// JSON for any other type.
type Method[Req, Resp any] struct {
	Name     string
	ServedBy Servers // required
	Lane     Lane
	// DuringRecovery lets a recovering cell serve the method to other cells.
	DuringRecovery bool
	// Immediate says that the handler never blocks. It then runs on the goroutine that reads the connection, so the
	// method is served even while the lane is full of slow calls.
	Immediate bool
	// HasOptions says that the request is JSON, and carries what a user has asked for. A node then refuses a field that
	// it does not know, because the request would do something else without it.
	HasOptions bool
	// IsRead, if set, reports whether a request has no effect. Its response is then replaced by TOO_MANY if it is large, and
	// the node has too much to send. Set it for each method whose responses are as large and as many as users choose.
	// Resp must be a proto.Message.
	IsRead func(Req) bool
}

// Servers says which nodes serve a method.
type Servers uint8

const (
	// AnyNode serves the nodes of all cells.
	AnyNode Servers = iota + 1
	// NodeOfOwnCell serves only the nodes of its own cell. Other nodes get UNAVAILABLE, as if nothing listened:
	// the address that they dialled has passed to a node of another cell.
	NodeOfOwnCell
	// NodeOfCell serves a call that names its cell. Package cells sends such calls.
	NodeOfCell
	// LeaderOfCell is like NodeOfCell, but other nodes than the leader return NOT_LEADER.
	LeaderOfCell
)

func (s Servers) namesCell() bool { return s == NodeOfCell || s == LeaderOfCell }

// Lane selects one of the connections between two nodes. Each has its own limit on calls in flight, so the
// requests of users cannot displace proposals, lease renewals or handoffs (P9).
type Lane uint8

const (
	// ControlLane carries the calls with which nodes run the cluster.
	ControlLane Lane = iota
	// SessionLane carries the calls, queries, lookups and Opens of sessions.
	SessionLane
	// GatewayLane carries the requests of the HTTP API and the Redis port to other cells. They may wait for seconds.
	GatewayLane
)

// limit bounds the calls in flight on an inbound connection, and the total size of their bodies.
type limit struct{ calls, bytes int }

// laneLimits exceed the sums of a node's limits on the users of each lane, so that one user's slow requests cannot
// fill a lane. Config.CallsMax bounds ControlLane.
var laneLimits = map[Lane]limit{SessionLane: {1 << 15, 512 << 20}, GatewayLane: {1 << 16, 512 << 20}}

// Register makes fn the handler of m in s, in place of any earlier handler.
//
// fn may be called concurrently. Its ctx ends at the caller's deadline, when the caller gives up, and when the
// connection ends. A *wire.Error reaches the caller with code, message and leader; any other error as INTERNAL.
func (m Method[Req, Resp]) Register(s *Services, fn func(context.Context, Req) (Resp, error)) {
	if m.ServedBy == 0 {
		panic("peer: the method " + m.Name + " does not say who serves it")
	}
	s.add(
		m.Name,
		handler{
			servedBy:  m.ServedBy,
			lane:      m.Lane,
			immediate: m.Immediate,
			hasReads:  m.IsRead != nil,
			local:     fn,
			serve: func(ctx context.Context, body []byte) (_ []byte, err error) {
				if m.ServedBy.namesCell() {
					if body, err = s.openCellCall(body, m.ServedBy, m.DuringRecovery); err != nil {
						return nil, err
					}
				}
				req, err := decode[Req](body, m.ServedBy, m.HasOptions)
				if err != nil {
					return nil, wire.Errorf(wire.Code_BAD_REQUEST, "cannot decode the request to %q: %v", m.Name, err)
				}
				resp, err := fn(ctx, req)
				if err == nil && m.IsRead != nil && m.IsRead(req) {
					err = reserveResponse(ctx, proto.Size(any(resp).(proto.Message)))
				}
				if err != nil {
					return nil, err
				}
				return encodeFor(CallerOf(ctx).level, resp)
			},
		},
	)
}

// Call sends req to the node whose management port is at addr (host:port). It dials if necessary; calls share
// connections. The deadline and the cancellation of ctx reach the other node.
//
// An error always has a *wire.Error in its chain. If the other node responded, it is that node's error.
// Otherwise: OVERLOADED, FRAME_TOO_LARGE and UPGRADE_NOT_FINAL if nothing was sent, the last because the other
// node's build lacks a part of the request; WRONG_CLUSTER, WRONG_VERSION or NOT_AUTHORISED
// if the handshake was rejected; DEADLINE_EXCEEDED if ctx's deadline passed; SHUTTING_DOWN after Close; and
// UNAVAILABLE for all other failures. After DEADLINE_EXCEEDED and UNAVAILABLE the call may or may not have run.
func (m Method[Req, Resp]) Call(ctx context.Context, p *Peers, addr string, req Req) (Resp, error) {
	return m.call(ctx, p, "", addr, nil, req)
}

// CallNode is Call for the node with the given id. If another node is at addr, it sends nothing and fails with
// UNAVAILABLE. Use it wherever a response counts as a certain node's, because addresses move between nodes.
func (m Method[Req, Resp]) CallNode(ctx context.Context, p *Peers, id, addr string, req Req) (Resp, error) {
	return m.call(ctx, p, id, addr, nil, req)
}

// CallInCell is Call for a method of NodeOfCell or LeaderOfCell. It sets the body of envelope, which names the cell.
func (m Method[Req, Resp]) CallInCell(ctx context.Context, p *Peers, addr string, envelope *wire.CellCall, req Req) (Resp, error) {
	return m.call(ctx, p, "", addr, envelope, req)
}

// call sends req to the node at addr, which must have the given id unless that is empty.
func (m Method[Req, Resp]) call(ctx context.Context, p *Peers, id, addr string, envelope *wire.CellCall, req Req) (resp Resp, err error) {
	if m.ServedBy.namesCell() != (envelope != nil) {
		return resp, wire.Errorf(wire.Code_INTERNAL, "%q was not sent as it is declared: a call to a cell needs package cells", m.Name)
	}
	body, err := p.call(ctx, route{addr, m.Lane}, m.Name, newRequest(m.Name, id, envelope, req))
	if err != nil {
		return resp, err
	}
	decoded, err := decode[Resp](body, m.ServedBy, false)
	if err != nil {
		return resp, wire.Errorf(wire.Code_INTERNAL, "cannot decode the response to %q from %s: %v", m.Name, addr, err)
	}
	return decoded, nil
}

// CallWorker is CallNode for the node of a worker. If that is this node, it is a function call of the handler: nothing
// is copied, and errors are the handler's own.
func (m Method[Req, Resp]) CallWorker(ctx context.Context, p *Peers, w *wire.WorkerRow, req Req) (resp Resp, err error) {
	if w.GetId() != p.cfg.Self {
		return m.CallNode(ctx, p, w.GetId(), w.GetEndpoint().MgmtAddr(), req)
	}
	h, err := p.cfg.Services.find(m.Name)
	if err != nil {
		return resp, err
	}
	return h.local.(func(context.Context, Req) (Resp, error))(ctx, req)
}

// Via returns CallWorker with p as its Peers.
func (m Method[Req, Resp]) Via(p *Peers) func(context.Context, *wire.WorkerRow, Req) (Resp, error) {
	return func(ctx context.Context, w *wire.WorkerRow, req Req) (Resp, error) {
		return m.CallWorker(ctx, p, w, req)
	}
}

// newRequest returns the encoder of a request to a method. node is empty if any node may get the request, and envelope
// is nil unless the call names a cell.
func newRequest(method, node string, envelope *wire.CellCall, req any) requestFunc {
	return func(to *wire.PeerHello) ([]byte, error) {
		if node != "" && to.GetNode() != node {
			return nil, wire.Errorf(wire.Code_UNAVAILABLE, "node %s answers at the address of node %s", to.GetNode(), node)
		}
		body, err := encodeRequest(levelOf(to), method, req)
		if err != nil || envelope == nil {
			return body, err
		}
		envelope.Body = body
		if body, err = proto.Marshal(envelope); err != nil {
			return nil, wire.Errorf(wire.Code_BAD_REQUEST, "cannot encode the request to %q: %v", method, err)
		}
		return body, nil
	}
}

// decode drops the fields of newer builds from a call to a cell. They must not enter this cell's log, because the
// state's hash would include them only after an upgrade. If isStrict is set, an unknown field in JSON is an error.
func decode[T any](body []byte, servedBy Servers, isStrict bool) (T, error) {
	var zero T
	if msg, ok := any(zero).(proto.Message); ok {
		msg = msg.ProtoReflect().New().Interface()
		return msg.(T), proto.UnmarshalOptions{DiscardUnknown: servedBy.namesCell()}.Unmarshal(body, msg)
	}
	v := new(T)
	unmarshal := json.Unmarshal
	if isStrict {
		unmarshal = UnmarshalStrictly
	}
	err := unmarshal(body, v)
	return *v, err
}
