package tunnel

import (
	"context"
	"errors"
	"io"
	"slices"
	"time"

	"github.com/quic-go/quic-go"

	"github.com/baton-cluster/baton/internal/net/peer"
	"github.com/baton-cluster/baton/rpcnet"
)

// openTimeout bounds the wait for the other node in Open.
const openTimeout = time.Second

// Open opens a tunnel to the node whose management port is at addr (host:port). The tunnel ends with ctx, or when either
// direction is cancelled. The errors are those of peer.Method.Call; a node of release 0.3 returns UNKNOWN_METHOD.
func Open(ctx context.Context, peers *peer.Peers, addr string) (rpcnet.MuxStream, error) {
	opening, cancel := context.WithTimeout(ctx, openTimeout)
	defer cancel()
	id, err := methodOpen.Call(opening, peers, addr, struct{}{})
	if err != nil {
		return nil, err
	}
	e := &relayEnd{peers: peers, addr: addr, id: id}
	e.ctx, e.abort = context.WithCancel(ctx)
	return e, nil
}

// relayEnd is the stream of the relaying node. It implements rpcnet.MuxStream.
type relayEnd struct {
	peers  *peer.Peers
	addr   string
	id     uint64
	ctx    context.Context
	abort  context.CancelFunc
	unread []byte // the rest of the last chunk
}

func (e *relayEnd) Read(b []byte) (int, error) {
	if len(e.unread) == 0 {
		c, err := methodRead.Call(e.ctx, e.peers, e.addr, e.id)
		if err != nil {
			return 0, err
		}
		if c.End {
			return 0, io.EOF
		}
		e.unread = c.Data
	}
	n := copy(b, e.unread)
	e.unread = e.unread[n:]
	return n, nil
}

func (e *relayEnd) Write(b []byte) (n int, err error) {
	for part := range slices.Chunk(b, chunkBytes) {
		if _, err := methodWrite.Call(e.ctx, e.peers, e.addr, chunk{Tunnel: e.id, Data: part}); err != nil {
			e.abort()
			return n, err
		}
		n += len(part)
	}
	return n, nil
}

// TryWriteAll writes nothing, because a tunnel has no buffer.
func (e *relayEnd) TryWriteAll([]byte) error { return quic.ErrWouldBlock }

// Close tells the owner that no more bytes follow. Like the Close of a QUIC stream, it does not wait.
func (e *relayEnd) Close() error {
	go func() {
		if _, err := methodWrite.Call(e.ctx, e.peers, e.addr, chunk{Tunnel: e.id, End: true}); err != nil {
			e.abort()
		}
	}()
	return nil
}

func (e *relayEnd) CancelRead(quic.StreamErrorCode)  { e.abort() }
func (e *relayEnd) CancelWrite(quic.StreamErrorCode) { e.abort() }
func (e *relayEnd) SetReadDeadline(time.Time) error  { return errors.ErrUnsupported }
