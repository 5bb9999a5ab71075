package web

import (
	"bytes"
	"io"
	"log/slog"
	"net"
	"slices"
	"testing"
	"testing/iotest"

	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/rpcnet/connlimit"
	"github.com/baton-cluster/baton/test/rig"
)

// inputConn is a connection with given input.
type inputConn struct {
	net.Conn
	input io.Reader
}

func (c inputConn) Read(b []byte) (int, error) { return c.input.Read(b) }
func (c inputConn) Close() error               { return nil }

// P9: the server gets no more headers than the budget has space for, although no handler has run.
func TestRequestsCountBeforeTheyAreDecoded(t *testing.T) {
	const room = 3
	frames := make([]byte, prefaceBytes)
	var request []byte
	for i := range byte(10) {
		headers := []byte{0, 0, 2, frameTypeHeaders, 0, 0, 0, 0, 2*i + 1, 0x82, 0x87}
		data := []byte{0, 0, http2HeaderBytes, 0, 0, 0, 0, 0, 2*i + 1, 0, 0, 0, frameTypeHeaders, 0, 0, 0, 0, 99}
		request = slices.Concat(headers, data, headers) // with a trailer
		frames = append(frames, request...)
	}
	limits := connlimit.Limits{Bytes: room*unstartedRequestBytes + connBytes}
	budget := connlimit.NewBudget(
		connlimit.Config{Unauthenticated: limits, Users: limits, Clock: env.OSClock{}, Log: slog.New(slog.DiscardHandler)},
	)
	input := inputConn{input: iotest.OneByteReader(bytes.NewReader(frames))}
	s := &socket{Conn: input}
	s.holding, _ = budget.Add(connlimit.Conn{Address: "a", Bytes: connBytes, Evict: s.abort})
	c := &http2Conn{Conn: input, socket: s, skip: prefaceBytes, closed: make(chan struct{})}

	if _, err := io.CopyN(io.Discard, c, int64(prefaceBytes+len(request))); err != nil {
		t.Fatal(err)
	}
	c.startRequest()
	n, err := io.Copy(io.Discard, c)
	if got := int(n) / len(request); got != room || err != connlimit.ErrNoSpace {
		t.Errorf("%d further requests were read, and then came the error %v", got, err)
	}
	_ = c.Close()
	rig.ShortTimeout.Eventually(t, "only the connection counts", func() bool {
		unauthenticated, _ := budget.Stats()
		return unauthenticated.Bytes == connBytes
	})
}
