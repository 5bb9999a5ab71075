package tunnel

import (
	"cmp"
	"context"
	"io"
	"net"

	"github.com/quic-go/quic-go"
	"google.golang.org/protobuf/proto"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/rpcnet"
	"github.com/baton-cluster/baton/rpcnet/channels"
)

// passBufferBytes is the buffer for each direction of a tunnel between two other nodes.
const passBufferBytes = 4 << 10

// confirmation is the owner's first byte in a tunnel.
var confirmation = []byte{0}

// DeliverTo makes userPort serve the tunnels to this node. Until then they are refused.
func (t *Tunnels) DeliverTo(userPort *rpcnet.Server) { t.userPort.Store(userPort) }

// Serve serves the tunnels of an inbound connection until it ends. It is the handler of rpcnet.ALPNRelay for peer.Mgmt.
func (t *Tunnels) Serve(c net.Conn) {
	secure := c.(rpcnet.SecureConn)
	defer func() { _ = secure.NetConn().Close() }()
	caller, checkCluster, err := t.peers.Accept(secure)
	if err != nil || caller.Role != rpcnet.RelayRole { // the owner believes what a relay says about its client
		return
	}
	conn := channels.Server(t.lineOver(secure))
	for {
		stream, err := conn.AcceptStream(context.Background())
		if err != nil || checkCluster() != nil {
			return
		}
		t.workers.Go(func() {
			t.serveTunnel(conn, stream, caller.Name)
			stream.CancelWrite(0)
			_, _ = io.Copy(io.Discard, stream) // a channel keeps its place until it was read to its end
		})
	}
}

func (t *Tunnels) serveTunnel(conn *channels.Conn, stream rpcnet.MuxStream, caller string) {
	var req wire.TunnelOpen
	if b, err := rpcnet.ReadFrame(stream, openBytesMax, nil); err != nil || proto.Unmarshal(b, &req) != nil {
		return
	}
	if req.PassTo != "" {
		if owner, err := t.open(conn.Context(), req.PassTo, &wire.TunnelOpen{From: caller}, openTimeout); err == nil {
			t.passOn(stream, owner)
		}
		return
	}
	if userPort := t.userPort.Load(); userPort != nil {
		ctx, cancel := context.WithCancel(conn.Context())
		defer cancel()
		context.AfterFunc(ctx, func() { stream.CancelWrite(0) })
		_, _ = stream.Write(confirmation) // if it fails, so does the next read
		userPort.ServeTunnel(soleStream{conn, ctx, cancel}, stream, cmp.Or(req.From, caller))
	}
}

// passOn copies bytes in both directions until the owner ends its side, or a connection is lost.
func (t *Tunnels) passOn(relay, owner rpcnet.MuxStream) {
	defer owner.CancelWrite(0)
	t.workers.Go(func() {
		_, _ = io.CopyBuffer(owner, relay, make([]byte, passBufferBytes))
		_ = owner.Close()
	})
	if _, err := relay.Write(confirmation); err == nil {
		_, _ = io.CopyBuffer(relay, owner, make([]byte, passBufferBytes))
	}
}

// soleStream presents a tunnel as a connection of its own, so that closing it spares the other tunnels.
type soleStream struct {
	rpcnet.MuxConn
	ctx    context.Context
	cancel context.CancelFunc
}

func (c soleStream) Context() context.Context { return c.ctx }

func (c soleStream) CloseWithError(quic.ApplicationErrorCode, string) error {
	c.cancel()
	return nil
}
