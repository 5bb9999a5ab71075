// Package tunnel carries a relayed stream through the management port, for a node that cannot reach the user port of a
// session's owner (P11).
//
// A tunnel is a series of calls between nodes, on a connection that stays open, so it also works if a firewall admits no
// new connections. Each direction has one call in flight, which keeps the bytes in order and bounds what either end holds.
// No call is repeated: after an error the tunnel ends, and its client attaches again.
package tunnel

import (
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

// chunk is a part of one direction of a tunnel.
type chunk struct {
	Tunnel uint64 `json:"tunnel,omitempty"`
	Data   []byte `json:"data,omitempty"`
	// End is true after the last byte. Data is then empty.
	End bool `json:"end,omitempty"`
}

// The relaying node makes all calls. A read waits until the owner has bytes, and a write until the owner takes them.
var (
	methodOpen  = peer.Method[struct{}, uint64]{Name: "tunnel.open", ServedBy: peer.AnyNode, Lane: peer.TunnelLane}
	methodRead  = peer.Method[uint64, chunk]{Name: "tunnel.read", ServedBy: peer.AnyNode, Lane: peer.TunnelLane}
	methodWrite = peer.Method[chunk, struct{}]{Name: "tunnel.write", ServedBy: peer.AnyNode, Lane: peer.TunnelLane}
)

var errEnded = wire.Errorf(wire.Code_UNAVAILABLE, "the tunnel has ended")

// Server accepts the tunnels of other nodes.
type Server struct {
	ctx   context.Context
	serve ServeFunc
	clock env.Clock

	mu   sync.Mutex
	open map[uint64]*ownerEnd
}

// ServeFunc serves the stream of a tunnel until it ends; see rpcnet.Server.ServeTunnel. It is called on a new goroutine.
type ServeFunc func(conn rpcnet.MuxConn, stream rpcnet.MuxStream, from string)

// NewServer returns a Server whose tunnels end with ctx at the latest.
func NewServer(ctx context.Context, serve ServeFunc, clock env.Clock) *Server {
	return &Server{ctx: ctx, serve: serve, clock: clock, open: map[uint64]*ownerEnd{}}
}

// RegisterPeerCalls adds the calls of tunnels to services.
func (s *Server) RegisterPeerCalls(services *peer.Services) {
	methodOpen.Register(services, s.serveOpen)
	methodRead.Register(services, s.serveRead)
	methodWrite.Register(services, s.serveWrite)
}

func (s *Server) serveOpen(ctx context.Context, _ struct{}) (uint64, error) {
	from := peer.CallerOf(ctx)
	if from.Role != rpcnet.RelayRole { // the owner believes what a relay says about its client
		return 0, wire.Errorf(wire.Code_NOT_AUTHORISED, "only a node's certificate may relay")
	}
	id := rand.Uint64() // a late call for a tunnel of this node's former process must find none
	end := newOwnerEnd(s.ctx, from.Name)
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
	go s.serve(ownerConn{end}, end, from.Name)
	return id, nil
}

// find returns the caller's tunnel with the given id.
func (s *Server) find(ctx context.Context, id uint64) (*ownerEnd, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	end := s.open[id]
	if end == nil || end.from != peer.CallerOf(ctx).Name {
		return nil, errEnded
	}
	return end, nil
}

func (s *Server) serveRead(ctx context.Context, id uint64) (chunk, error) {
	end, err := s.find(ctx, id)
	if err != nil {
		return chunk{}, err
	}
	end.stopAwaitingRead()
	defer context.AfterFunc(ctx, end.abort)()
	data, err := end.out.receive(end.ctx, nil)
	end.awaitRead(s.clock)
	if err == io.EOF {
		return chunk{End: true}, nil
	}
	return chunk{Data: data}, err
}

func (s *Server) serveWrite(ctx context.Context, c chunk) (struct{}, error) {
	end, err := s.find(ctx, c.Tunnel)
	if err != nil {
		return struct{}{}, err
	}
	if c.End {
		end.in.close()
		return struct{}{}, nil
	}
	defer context.AfterFunc(ctx, end.abort)()
	return struct{}{}, end.in.send(end.ctx, c.Data)
}
