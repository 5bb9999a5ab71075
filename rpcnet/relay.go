package rpcnet

import (
	"bufio"
	"context"
	"encoding/binary"
	"errors"
	"io"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/quic-go/quic-go"
	"google.golang.org/protobuf/proto"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/rpcnet/connlimit"
)

// Relay forwards the stream st, which began with first, to another node until
// either side ends. All relayed sessions to that node share a connection to its
// user port; while that port is blocked, each has a tunnel. Frames are forwarded
// unchanged and in order. While the owner does not read, Relay does not read
// from the client.
//
// It returns nil when the client ended, or when the node's last frame (such as
// a Redirect or a Bye) was forwarded. Otherwise the node could not be reached
// or was lost: Relay sends UNAVAILABLE to the client and returns the same
// *wire.Error.
//
// The client gets RETRY instead if first attaches to a move's target and the
// connection was lost before any response: it may have been a stale connection
// to a former process. Other first frames are not retried, because they may
// have had an effect. The client also gets RETRY if the node's user port turns
// out to be blocked, because its next attempt then takes a tunnel, and again
// when that blockage ends.
func (s *Server) Relay(ctx context.Context, st *Stream, first *wire.ClientFrame, to RelayTarget) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(st.Context(), cancel)()
	st.holding.Grow(relayBytes)
	owner, err := s.relays.open(ctx, to)
	if err != nil {
		err = wire.Errorf(wire.Code_UNAVAILABLE, "cannot reach the owner at %s: %v", strings.Join(to.Addrs, ", "), err)
		st.Bye(wire.Code_UNAVAILABLE, wire.AsError(err).Message)
		return err
	}
	defer s.relays.release(owner)
	if b := owner.blockage; b != nil {
		defer context.AfterFunc(b.ctx, func() { st.Bye(wire.Code_RETRY, "the way to the owner has changed: retry") })()
	}
	expectAck := func() { s.relays.expectAck(owner, to) }

	qs, up := owner.stream, owner.queue
	up.holding = st.holding
	defer qs.CancelRead(quic.StreamErrorCode(wire.Code_MOVED)) // a no-op once the stream was read to its end
	expectAck()
	if err := up.Send(forwardedFrame(first), false); err != nil {
		st.Bye(wire.Code_UNAVAILABLE, wire.AsError(err).Message)
		return err
	}
	// If the client's stream ends for any reason, reset the stream to the owner
	// too.
	stop := context.AfterFunc(ctx, func() { up.Reset(wire.Code_MOVED) })

	// An owner reads no further frame while an attach waits. Such frames would use up the flow control window of all
	// clients that share the connection to the owner, so they wait here for its response.
	mayWait := first.GetAttach() != nil && first.GetAttach().GetMigration() == 0
	response := firstRead{Reader: qs, done: make(chan struct{})}
	beforeSend := func() {
		if mayWait {
			<-response.done
		}
		expectAck()
	}
	var clientDone atomic.Bool
	var wg sync.WaitGroup
	wg.Go(func() {
		relayToOwner(st, up, beforeSend)
		clientDone.Store(true)
	})
	err = relayToClient(ctx, &response, st, first.GetAttach().GetMigration() != 0)
	if err == nil {
		stop() // the client reads the last frame first, and then finishes
	}
	if err != nil && clientDone.Load() {
		err = nil
	}
	if err != nil && owner.conn != nil && s.relays.blockageOf(to.Node) != nil {
		err = wire.Errorf(wire.Code_RETRY, "the owner's user port is blocked: retry")
	}
	if err != nil {
		st.Bye(wire.CodeOf(err), wire.AsError(err).Message)
		up.Reset(wire.Code_UNAVAILABLE)
	} else {
		st.endWithoutBye()
	}
	wg.Wait()
	return err
}

// firstRead is a reader that closes done when its first Read has returned.
type firstRead struct {
	io.Reader
	done chan struct{}
	once sync.Once
}

func (r *firstRead) Read(b []byte) (int, error) {
	defer r.once.Do(func() { close(r.done) })
	return r.Reader.Read(b)
}

// forwardedFrame returns a relayed stream's first frame for the owner. The
// owner needs no credentials: this node has authorized the client.
func forwardedFrame(first *wire.ClientFrame) *wire.ClientFrame {
	f := proto.Clone(first).(*wire.ClientFrame)
	if a := f.GetAttach(); a != nil {
		a.Relay, a.RelayTo, a.Credentials, a.Pass = false, "", nil, nil
	}
	return f
}

// relayToOwner forwards the client's frames to the owner until the stream ends. It calls beforeSend for each.
func relayToOwner(st *Stream, up *SendQueue, beforeSend func()) {
	var frame []byte
	var buffer connlimit.Gauge
	for {
		buffer.Set(st.holding, cap(frame))
		b, err := st.recvRaw()
		if err == nil && st.meter != nil {
			f, _ := decodeClientFrame(b) // the owner refuses an invalid frame
			err = st.meter.AwaitFrame(st.ctx, f)
		}
		if err == io.EOF {
			up.Finish()
			return
		}
		if err != nil {
			up.Reset(wire.Code_UNAVAILABLE)
			return
		}
		frame = binary.BigEndian.AppendUint32(frame[:0], uint32(len(b)))
		frame = append(frame, b...)
		buffer.Set(st.holding, cap(frame))
		if drained := up.BacklogDrained(); drained != nil {
			<-drained
		}
		beforeSend()
		if up.sendRaw(frame, false) != nil {
			return
		}
		if cap(frame) > FrameKeepBytes {
			frame = nil
		}
	}
}

// relayToClient forwards the owner's frames to the client, up to the last frame. If
// retry is set, a failure before the first frame has the code RETRY.
func relayToClient(ctx context.Context, qs io.Reader, st *Stream, retry bool) error {
	r := bufio.NewReaderSize(qs, StreamReadBytes)
	var buf, frame []byte
	var buffers connlimit.Gauge
	for ; ; retry = false {
		buffers.Set(st.holding, cap(buf)+cap(frame))
		b, err := ReadFrame(r, wire.FrameBytesMax, buf)
		if err != nil {
			if ctx.Err() != nil || st.isEnded() {
				return nil // the client's side ended first
			}
			if errors.Is(err, io.EOF) {
				err = io.ErrUnexpectedEOF // a stream must end with a last frame
			}
			code := wire.Code_UNAVAILABLE
			if retry {
				code = wire.Code_RETRY
			}
			return wire.Errorf(code, "the owner's end of the relay was lost: %v", err)
		}
		buf = b
		frame = binary.BigEndian.AppendUint32(frame[:0], uint32(len(b)))
		frame = append(frame, b...)
		last := endsStream(b)
		if !last && !st.MarkAuthenticated() {
			return connlimit.ErrNoSpace
		}
		switch kind := frameKindField(b); {
		case kind == serverFieldAttached:
			st.markAttached()
		case kind == serverFieldResponse && st.meter != nil:
			st.meter.ChargeResponse(len(b))
		}
		// A client that does not read is dropped. Waiting for it would use up the
		// flow control window of all clients that share the connection to the
		// owner.
		if st.sendRaw(frame, last) != nil || last {
			return nil
		}
		if cap(buf) > FrameKeepBytes {
			buf, frame = nil, nil
		}
	}
}
