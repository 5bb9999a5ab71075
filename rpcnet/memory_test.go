package rpcnet

import (
	"bytes"
	"context"
	"encoding/binary"
	"io"
	"log/slog"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/quic-go/quic-go"

	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/rpcnet/connlimit"
	"github.com/baton-cluster/baton/test/rig"
)

// newSmallNode returns a node whose pools have 4 MiB each. It logs in every stream, and reads its frames. It keeps a call of
// the method "keep", stops reading after "pause", and responds to "large" with 512 KiB.
func newSmallNode(t *testing.T) (*fakeNode, *connlimit.Budget) {
	limits := connlimit.Limits{Bytes: 4 << 20}
	budget := connlimit.NewBudget(
		connlimit.Config{Unauthenticated: limits, Users: limits, Clock: env.OSClock{}, Log: slog.New(slog.DiscardHandler)},
	)
	return newFakeCluster(t, 1, func(c *ServerConfig) {
		c.Budget = budget
		c.Serve = func(st *Stream, _ *wire.ClientFrame) {
			st.SetGrant(&wire.Grant{Identity: "eve"})
			for st.MarkAuthenticated() {
				f, err := st.Recv()
				if err != nil {
					return
				}
				switch r := f.GetRequest(); r.GetMethod() {
				case "keep":
					st.CountMemory(len(r.GetPayload()))
				case "pause":
					<-st.Context().Done()
				case "large":
					_ = st.Send(&wire.ServerFrame{Kind: &wire.ServerFrame_Response{Response: &wire.Response{Seq: r.GetSeq(), Payload: make([]byte, 512<<10)}}})
				}
			}
		}
	}).nodes[0], budget
}

// P9: each way to make a node hold memory is counted, and ends at the sum, although no stream exceeds a limit of its own.
func TestUsersHaveASum(t *testing.T) {
	for name, abuse := range map[string][]byte{
		"unfinished frames": append(binary.BigEndian.AppendUint32(nil, wire.FrameBytesMax), make([]byte, 512<<10)...),
		"kept calls":        requestBytes(t, &wire.Request{Seq: 1, Method: "keep", Payload: make([]byte, 512<<10)}),
		"unread responses":  bytes.Repeat(requestBytes(t, &wire.Request{Seq: 1, Method: "large"}), 2),
	} {
		t.Run(name, func(t *testing.T) {
			n, budget := newSmallNode(t)
			qc := rawConn(t, n)
			for range 16 {
				if qs, err := qc.OpenStream(); err == nil { // otherwise the node has closed the connection already
					_, _ = qs.Write(append(openBytes(t, "s"), abuse...))
				}
			}
			rig.ShortTimeout.Eventually(t, "the node sheds the user", func() bool {
				_, users := budget.Stats()
				return users.Shed > 0
			})
			_ = qc.CloseWithError(0, "")
			rig.ShortTimeout.Eventually(t, "all memory is given back", func() bool {
				unauthenticated, users := budget.Stats()
				return unauthenticated.Bytes+users.Bytes == 0
			})
		})
	}
}

// A connection that has sent much, on streams that have ended in each way, counts no more than a new one.
func TestFinishedStreamsLeaveNoFrames(t *testing.T) {
	n, budget := newSmallNode(t)
	qc := rawConn(t, n)
	frames := append(
		openBytes(t, "s"),
		bytes.Repeat(requestBytes(t, &wire.Request{Seq: 1, Method: "ignored", Payload: make([]byte, 1000)}), 50)...)
	rawStream(t, qc, append(frames, invalidFrame...))
	for range 10 {
		for _, end := range []func(*quic.Stream){
			func(qs *quic.Stream) { _ = qs.Close() },
			func(qs *quic.Stream) { qs.CancelWrite(0) },
			func(qs *quic.Stream) {
				_, _ = qs.Write(append(invalidFrame, frames...))
				_ = qs.Close()
			},
		} {
			qs, err := qc.OpenStream()
			rig.Must(t, err)
			_, err = qs.Write(frames)
			rig.Must(t, err)
			end(qs)
			_, _ = io.Copy(io.Discard, qs) // until the node has ended the stream too
		}
	}
	rig.ShortTimeout.Eventually(t, "only the connection counts", func() bool {
		_, users := budget.Stats()
		return users.Bytes < quicConnBytes+streamBytes
	})
}

// P9: frames that wait in QUIC count with their memory, although flow control has kept their data small.
func TestUnreadFramesAreCounted(t *testing.T) {
	n, budget := newSmallNode(t)
	qs, err := rawConn(t, n).OpenStream()
	rig.Must(t, err)
	const unreadBytes = 48 << 10
	_, err = qs.Write(slices.Concat(openBytes(t, "s"), requestBytes(t, &wire.Request{Seq: 1, Method: "pause"}), make([]byte, unreadBytes)))
	rig.Must(t, err)
	rig.ShortTimeout.Eventually(t, "the frames count", func() bool {
		unauthenticated, users := budget.Stats()
		return unauthenticated.Bytes == 0 && users.Bytes > quicConnBytes+streamBytes+unreadBytes
	})
}

var invalidFrame = []byte{0, 0, 0, 1, 0xff}

func requestBytes(t *testing.T, r *wire.Request) []byte {
	return clientBytes(t, &wire.ClientFrame{Kind: &wire.ClientFrame_Request{Request: r}})
}

// loginClock ends the wait for a first login when the test says so.
type loginClock struct {
	env.OSClock
	deadlines chan func()
}

func (c loginClock) AfterFunc(d time.Duration, f func()) env.Timer {
	if d == LoginTimeout {
		c.deadlines <- f
		d = time.Hour
	}
	return c.OSClock.AfterFunc(d, f)
}

func TestConnectionMustLogIn(t *testing.T) {
	clock := loginClock{deadlines: make(chan func(), 1)}
	n := newFakeCluster(t, 1, func(c *ServerConfig) {
		c.Clock = clock
		c.Serve = func(st *Stream, _ *wire.ClientFrame) { _ = st.Send(standingFrame()) }
	}).nodes[0]

	user := rawConn(t, n)
	rawStream(t, user, openBytes(t, "s"))
	(<-clock.deadlines)()
	rawStream(t, user, openBytes(t, "s")) // the connection is still open

	noLogin := rawConn(t, n)
	rawStream(t, noLogin, clientBytes(t, &wire.ClientFrame{Kind: &wire.ClientFrame_Hello{Hello: &wire.Hello{Version: wire.Version}}}))
	(<-clock.deadlines)()
	_, err := noLogin.AcceptStream(rig.Context(t))
	wantCode(t, StreamError(err), wire.Code_DEADLINE_EXCEEDED)
}

// eagerConn has opened all its streams.
type eagerConn struct {
	MuxConn
	left int
}

func (c *eagerConn) AcceptStream(ctx context.Context) (MuxStream, error) {
	if c.left == 0 {
		<-ctx.Done()
		return nil, ctx.Err()
	}
	c.left--
	return discard{}, nil
}

func TestLobbyServesFewStreamsUntilLogin(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		untilLogin, logIn := context.WithCancel(t.Context())
		l := newLobby(nil)
		go l.acceptStreams(untilLogin, &eagerConn{left: 100})
		var served atomic.Int32
		go func() {
			for l.next() != nil {
				served.Add(1)
			}
		}()
		for _, step := range []struct {
			do   func()
			want int32
		}{{func() {}, unauthenticatedStreamsMax}, {l.leave, unauthenticatedStreamsMax + 1}, {logIn, 100}} {
			step.do()
			synctest.Wait()
			if served.Load() != step.want {
				t.Errorf("%d streams are served, want %d", served.Load(), step.want)
			}
		}
	})
}

// countingConn has sent as many bytes as the test says.
type countingConn struct {
	MuxConn
	sent uint64
}

func (c *countingConn) ConnectionStats() quic.ConnectionStats {
	return quic.ConnectionStats{BytesSent: c.sent}
}

func TestUnsentBytesAreBounded(t *testing.T) {
	conn := &countingConn{sent: 1 << 30} // the past gives no credit
	u := unsentBytes{conn: conn}
	fill := func() (taken int) {
		for u.tryAdd(1 << 10) {
			taken += 1 << 10
		}
		return taken
	}
	if taken := fill(); taken > 2*unsentBytesMax {
		t.Errorf("QUIC has taken %d bytes, and sent none", taken)
	}
	conn.sent += 10 << 10
	if taken := fill(); taken != 10<<10 {
		t.Errorf("QUIC has taken %d more bytes after it has sent %d", taken, 10<<10)
	}
}

func TestFloodLeavesHandshakesToOthers(t *testing.T) {
	r := handshakeRate{bucket: tokenBucket{perSecond: 80}}
	for now := time.Hour; now < time.Hour+3*time.Second; now += time.Second / 2 {
		for ok := true; ok; {
			_, ok = r.take(now, "flood")
		}
		if _, ok := r.take(now, "honest"); !ok {
			t.Fatal("a flood has used up the rate of another address")
		}
	}
}
