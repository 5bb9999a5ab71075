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

const (
	// openTimeout bounds the wait for the owner in Open.
	openTimeout = time.Second
	// directTimeout replaces it for the direct attempt if there is a third node to try. The connection is already open.
	directTimeout = 300 * time.Millisecond
)

// Open opens a tunnel to the node whose management port is at addr (host:port). If that node does not respond, and via is
// not empty, it tries again through the node whose management port is at via.
//
// The tunnel ends with ctx, or when either direction is cancelled. The errors are those of peer.Method.Call.
func Open(ctx context.Context, peers *peer.Peers, addr, via string) (rpcnet.MuxStream, error) {
	if via == "" {
		return (&relayEnd{peers: peers, addr: addr}).open(ctx, openTimeout)
	}
	if stream, err := (&relayEnd{peers: peers, addr: addr}).open(ctx, directTimeout); err == nil {
		return stream, nil
	}
	return (&relayEnd{peers: peers, addr: via, passTo: addr}).open(ctx, openTimeout)
}

// relayEnd is the stream of the relaying node. It implements rpcnet.MuxStream.
type relayEnd struct {
	peers        *peer.Peers
	addr, passTo string // the node that gets the calls, and message.PassTo
	id           uint64
	ctx          context.Context
	abort        context.CancelFunc
	unread       []byte // the rest of the last chunk
}

func (e *relayEnd) open(ctx context.Context, timeout time.Duration) (rpcnet.MuxStream, error) {
	opening, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	resp, err := e.call(opening, methodOpen, message{})
	if err != nil {
		return nil, err
	}
	e.id = resp.Tunnel
	e.ctx, e.abort = context.WithCancel(ctx)
	return e, nil
}

func (e *relayEnd) call(ctx context.Context, m method, req message) (message, error) {
	req.PassTo = e.passTo
	req.Tunnel = e.id
	return m.Call(ctx, e.peers, e.addr, req)
}

func (e *relayEnd) Read(b []byte) (int, error) {
	if len(e.unread) == 0 {
		resp, err := e.call(e.ctx, methodRead, message{})
		if err != nil {
			return 0, err
		}
		if resp.End {
			return 0, io.EOF
		}
		e.unread = resp.Data
	}
	n := copy(b, e.unread)
	e.unread = e.unread[n:]
	return n, nil
}

func (e *relayEnd) Write(b []byte) (n int, err error) {
	for part := range slices.Chunk(b, chunkBytes) {
		if _, err := e.call(e.ctx, methodWrite, message{Data: part}); err != nil {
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
		if _, err := e.call(e.ctx, methodWrite, message{End: true}); err != nil {
			e.abort()
		}
	}()
	return nil
}

func (e *relayEnd) CancelRead(quic.StreamErrorCode)  { e.abort() }
func (e *relayEnd) CancelWrite(quic.StreamErrorCode) { e.abort() }
func (e *relayEnd) SetReadDeadline(time.Time) error  { return errors.ErrUnsupported }
