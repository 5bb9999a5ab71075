package channels

import (
	"context"
	"crypto/tls"
	"errors"
	"net"
	"net/http"
	"strings"

	"github.com/coder/websocket"

	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/rpcnet"
)

const (
	// Path is the URL path of the WebSocket.
	Path = "/baton"
	// Subprotocol is the WebSocket subprotocol that a client must offer. It may also offer bearer.TOKEN, which puts the
	// token in a header rather than in a URL that would be logged.
	Subprotocol = "baton.mux.1"
)

// DialWebSocket connects to the web port at url, through a proxy if the environment names one. A nil conf verifies the
// server with the system's roots. ctx bounds only the dial. The error is that of ctx, NOT_AUTHORISED or UNAVAILABLE.
func DialWebSocket(ctx context.Context, network env.Network, url string, conf *tls.Config, cfg Config) (rpcnet.MuxConn, error) {
	dialing, cancel := context.WithCancel(ctx)
	defer cancel()
	var socket net.Conn
	var keepSocket func() bool
	transport := &http.Transport{Proxy: http.ProxyFromEnvironment, TLSClientConfig: conf.Clone()}
	// net/http would let a dial and its handshake outlive the request.
	transport.DialContext = func(_ context.Context, _, addr string) (net.Conn, error) {
		c, err := network.Dial(dialing, addr)
		if err == nil {
			socket = c
			keepSocket = context.AfterFunc(dialing, func() { _ = c.Close() })
		}
		return c, err
	}
	ws, _, err := websocket.Dial(dialing, strings.TrimSuffix(url, "/")+Path, &websocket.DialOptions{
		Subprotocols: []string{Subprotocol},
		HTTPClient:   &http.Client{Transport: transport, CheckRedirect: refuseRedirect},
	})
	if err != nil {
		return nil, dialError(ctx, url, err)
	}
	if ws.Subprotocol() != Subprotocol || !keepSocket() {
		_ = ws.CloseNow()
		return nil, dialError(ctx, url, errors.New("the server does not speak "+Subprotocol))
	}
	cfg.Remote = socket.RemoteAddr()
	cfg.IsWebSocket = true
	cfg.ChannelsMax = PerWebSocketMax
	conn := Client(NewLine(websocket.NetConn(context.Background(), ws, websocket.MessageBinary), socket, cfg.Workers), cfg)
	context.AfterFunc(conn.ctx, func() { _ = ws.CloseNow() })
	return conn, nil
}

// refuseRedirect keeps a server from sending the client to plain text, or to a host that nobody has configured.
func refuseRedirect(*http.Request, []*http.Request) error {
	return errors.New("the server redirects: give the final URL")
}

func dialError(ctx context.Context, url string, err error) error {
	if ctx.Err() != nil {
		return ctx.Err()
	}
	if bad, ok := errors.AsType[*tls.CertificateVerificationError](err); ok {
		return wire.Errorf(
			wire.Code_NOT_AUTHORISED,
			"%s could not be authenticated (%v); for a private authority, set WebTLS",
			url,
			bad.Err,
		)
	}
	return wire.Errorf(wire.Code_UNAVAILABLE, "cannot open a WebSocket to %s: %v", url, err)
}
