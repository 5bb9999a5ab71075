// Package tunnel carries a relayed stream through the management port, for a node that cannot reach the user port of a
// session's owner (P11).
//
// A tunnel is a series of calls between nodes, on a connection that stays open, so it also works if a firewall admits no
// new connections. Each direction has one call in flight, which keeps the bytes in order and bounds what either end holds.
// If the two nodes cannot reach each other at all, a third node passes the calls on. The leader is a good choice, because
// each node that has sessions is linked with it.
//
// No call is repeated: after an error the tunnel ends, and its client attaches again.
package tunnel

import (
	"cmp"
	"context"
	"io"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/net/peer"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/rpcnet"
)

const (
	// chunkBytes bounds the bytes in one call.
	chunkBytes = 256 << 10
	// readWithin is how soon the relaying node must ask for more bytes. Otherwise the tunnel ends. That is also
	// how a tunnel ends whose last byte has been read.
	readWithin = 10 * time.Second
)

// message is the request and the response of all calls.
type message struct {
	// PassTo, in a request, is the management address of the owner if the receiver is only to pass the call on.
	PassTo string `json:"pass_to,omitempty"`
	// From, in a request that was passed on, is the name of the relaying node.
	From   string `json:"from,omitempty"`
	Tunnel uint64 `json:"tunnel,omitempty"`
	Data   []byte `json:"data,omitempty"`
	// End is true after the last byte. Data is then empty.
	End bool `json:"end,omitempty"`
}

type method = peer.Method[message, message]

// The relaying node makes all calls. A read waits until the owner has bytes, and a write until the owner takes them.
var (
	methodOpen  = method{Name: "tunnel.open", ServedBy: peer.AnyNode, Lane: peer.TunnelLane}
	methodRead  = method{Name: "tunnel.read", ServedBy: peer.AnyNode, Lane: peer.TunnelLane}
	methodWrite = method{Name: "tunnel.write", ServedBy: peer.AnyNode, Lane: peer.TunnelLane}
)

var errEnded = wire.Errorf(wire.Code_UNAVAILABLE, "the tunnel has ended")

// Server accepts the tunnels of other nodes, and passes on those to third nodes.
type Server struct {
	ctx   context.Context
	serve ServeFunc
	peers *peer.Peers
	clock env.Clock

	mu   sync.Mutex
	open map[uint64]*ownerEnd
}

// ServeFunc serves the stream of a tunnel until it ends; see rpcnet.Server.ServeTunnel. It is called on a new goroutine.
type ServeFunc func(conn rpcnet.MuxConn, stream rpcnet.MuxStream, from string)

// NewServer returns a Server whose tunnels end with ctx at the latest.
func NewServer(ctx context.Context, serve ServeFunc, peers *peer.Peers, clock env.Clock) *Server {
	return &Server{ctx: ctx, serve: serve, peers: peers, clock: clock, open: map[uint64]*ownerEnd{}}
}

// RegisterPeerCalls adds the calls of tunnels to services.
func (s *Server) RegisterPeerCalls(services *peer.Services) {
	s.register(services, methodOpen, s.serveOpen)
	s.register(services, methodRead, s.serveRead)
	s.register(services, methodWrite, s.serveWrite)
}

// register makes serve the handler of those calls of m that are meant for this node.
func (s *Server) register(services *peer.Services, m method, serve func(context.Context, message) (message, error)) {
	m.Register(services, func(ctx context.Context, req message) (message, error) {
		caller := peer.CallerOf(ctx)
		if caller.Role != rpcnet.RelayRole { // the owner believes what a relay says about its client
			return message{}, wire.Errorf(wire.Code_NOT_AUTHORISED, "only a node's certificate may relay")
		}
		req.From = cmp.Or(req.From, caller.Name)
		if owner := req.PassTo; owner != "" {
			req.PassTo = ""
			return m.Call(ctx, s.peers, owner, req)
		}
		return serve(ctx, req)
	})
}

func (s *Server) serveOpen(_ context.Context, req message) (message, error) {
	id := rand.Uint64() // a late call for a tunnel of this node's former process must find none
	end := newOwnerEnd(s.ctx, req.From)
	end.awaitRead(s.clock)
	s.mu.Lock()
	s.open[id] = end
	s.mu.Unlock()
	context.AfterFunc(end.ctx, func() {
		end.stopAwaitingRead()
		s.mu.Lock()
		defer s.mu.Unlock()
		delete(s.open, id)
	})
	go s.serve(ownerConn{end}, end, req.From)
	return message{Tunnel: id}, nil
}

// find returns the tunnel that a request names.
func (s *Server) find(req message) (*ownerEnd, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	end := s.open[req.Tunnel]
	if end == nil || end.from != req.From {
		return nil, errEnded
	}
	return end, nil
}

func (s *Server) serveRead(ctx context.Context, req message) (message, error) {
	end, err := s.find(req)
	if err != nil {
		return message{}, err
	}
	end.stopAwaitingRead()
	defer context.AfterFunc(ctx, end.abort)()
	data, err := end.out.receive(end.ctx, nil)
	end.awaitRead(s.clock)
	if err == io.EOF {
		return message{End: true}, nil
	}
	return message{Data: data}, err
}

func (s *Server) serveWrite(ctx context.Context, req message) (message, error) {
	end, err := s.find(req)
	if err != nil {
		return message{}, err
	}
	if req.End {
		end.in.close()
		return message{}, nil
	}
	defer context.AfterFunc(ctx, end.abort)()
	return message{}, end.in.send(end.ctx, req.Data)
}
