package peer

import (
	"context"
	"crypto/tls"
	"errors"
	"io"
	"log/slog"
	"net"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/pki/pkitest"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/rpcnet"
)

// startHTTP serves handler on a management port, and returns its address.
func startHTTP(t *testing.T, handler http.HandlerFunc) string {
	s := NewHTTPServer(handler, slog.New(slog.DiscardHandler))
	t.Cleanup(s.Close)
	return startMgmt(t, nil, map[string]func(net.Conn){rpcnet.ALPNAdmin: s.Serve}).Addr().String()
}

func newHTTPClient(t *testing.T, clock env.Clock, conf *tls.Config) *HTTPClient {
	c := NewHTTPClient(env.OSNetwork{}, clock, conf)
	t.Cleanup(c.Close)
	return c
}

// A caller must be able to tell whether a failed request may have been executed.
func TestHTTPErrors(t *testing.T) {
	addr := startHTTP(t, func(w http.ResponseWriter, r *http.Request) {
		var req struct{ Known int }
		switch err := ReadJSON(w, r, &req); {
		case err != nil:
			WriteError(w, err)
		case r.URL.Path == "/typed":
			WriteError(w, wire.Errorf(wire.Code_NO_TARGET, "none"))
		case r.URL.Path == "/panic":
			panic("boom")
		case r.URL.Path == "/short":
			w.Header().Set("Content-Length", "10")
			_, _ = w.Write([]byte("x"))
		}
	})
	operator := pkitest.Admin(t).PeerClient(rpcnet.ALPNAdmin)
	foreign := pkitest.Foreign().PeerClient(rpcnet.ALPNAdmin)
	foreign.InsecureSkipVerify, foreign.VerifyConnection = true, nil // only the server's check counts
	for name, c := range map[string]struct {
		conf             *tls.Config
		addr, path, body string
		want             wire.Code
		unsent           bool
	}{
		"success":             {operator, addr, "/", `{"Known": 1}`, wire.Code_OK, false},
		"typed error":         {operator, addr, "/typed", "", wire.Code_NO_TARGET, false},
		"panic":               {operator, addr, "/panic", "", wire.Code_INTERNAL, false},
		"truncated response":  {operator, addr, "/short", "", wire.Code_UNAVAILABLE, false},
		"unknown field":       {operator, addr, "/", `{"Other": 1}`, wire.Code_BAD_REQUEST, false},
		"large request":       {operator, addr, "/", strings.Repeat(" ", httpRequestBytesMax+1), wire.Code_FRAME_TOO_LARGE, false},
		"no server":           {operator, "127.0.0.1:1", "/", "", wire.Code_UNAVAILABLE, true},
		"foreign certificate": {foreign, addr, "/", "", wire.Code_NOT_AUTHORISED, true},
	} {
		err := newHTTPClient(t, env.OSClock{}, c.conf).Post(t.Context(), c.addr, c.path, []byte(c.body), io.Discard)
		if wire.CodeOf(err) != c.want || WasNeverSent(err) != c.unsent {
			t.Errorf("%s: %v, unsent %v; want %v, %v", name, err, WasNeverSent(err), c.want, c.unsent)
		}
	}
}

// The handler gets the caller's deadline, and is canceled when the caller gives up.
func TestHTTPContext(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	left := make(chan time.Duration, 1)
	addr := startHTTP(t, func(_ http.ResponseWriter, r *http.Request) {
		deadline, _ := r.Context().Deadline()
		cancel()
		<-r.Context().Done()
		left <- time.Until(deadline)
	})
	err := newHTTPClient(t, env.OSClock{}, pkitest.Admin(t).PeerClient(rpcnet.ALPNAdmin)).Post(ctx, addr, "/", nil, io.Discard)
	if !errors.Is(err, context.Canceled) || WasNeverSent(err) {
		t.Errorf("got %v, unsent %v", err, WasNeverSent(err))
	}
	if d := <-left; d <= 0 || d > 2*time.Minute {
		t.Errorf("the handler ended %v before its deadline", d)
	}
}

// fastClock runs a thousand times as fast as real time.
type fastClock struct{ env.OSClock }

func (c fastClock) Now() time.Duration { return 1000 * c.OSClock.Now() }

func (c fastClock) AfterFunc(d time.Duration, f func()) env.Timer {
	return c.OSClock.AfterFunc(d/1000, f)
}

// A pending request fails when pings fail, although its own connection stays open.
func TestHTTPNodeStopsResponding(t *testing.T) {
	s := NewHTTPServer(
		http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() }),
		slog.New(slog.DiscardHandler),
	)
	t.Cleanup(s.Close)
	var conns atomic.Int32
	m := startMgmt(t, nil, map[string]func(net.Conn){rpcnet.ALPNAdmin: func(c net.Conn) {
		if conns.Add(1) > 1 {
			closeSocket(c)
			return
		}
		s.Serve(c)
	}})
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	err := newHTTPClient(t, fastClock{}, pkitest.Admin(t).PeerClient(rpcnet.ALPNAdmin)).Post(ctx, m.Addr().String(), "/", nil, io.Discard)
	wantCode(t, err, wire.Code_UNAVAILABLE)
}
