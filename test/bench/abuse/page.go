package main

import (
	"context"
	"crypto/rand"
	"crypto/tls"
	"fmt"
	"net"
	"net/http"
	"time"

	"github.com/coder/websocket"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/gateway/web"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/rpcnet"
	"github.com/baton-cluster/baton/test/rig/wschannel"
)

// source makes connections from a loopback address to one port.
type source struct{ host, target string }

// dial returns a TCP connection that is closed when ctx ends.
func (s source) dial(ctx context.Context) (net.Conn, error) {
	d := net.Dialer{LocalAddr: &net.TCPAddr{IP: net.ParseIP(s.host)}}
	c, err := d.DialContext(ctx, "tcp", s.target)
	if err != nil {
		return nil, err
	}
	_ = c.(*net.TCPConn).SetLinger(0) // closed connections must not use up the ports of this machine
	context.AfterFunc(ctx, func() { _ = c.Close() })
	return c, nil
}

// dialWeb is dial for the web port, with TLS unless --plain is set.
func (s source) dialWeb(ctx context.Context, protocol string) (net.Conn, error) {
	c, err := s.dial(ctx)
	if err != nil || *plain {
		return c, err
	}
	secure := tls.Client(
		c,
		&tls.Config{InsecureSkipVerify: true, NextProtos: []string{protocol}, CurvePreferences: []tls.CurveID{tls.X25519}},
	)
	return secure, secure.HandshakeContext(ctx)
}

// dialWebSocket returns the bytes of a WebSocket's messages as a connection.
func (s source) dialWebSocket(ctx context.Context) (net.Conn, error) {
	transport := &http.Transport{DialContext: func(context.Context, string, string) (net.Conn, error) { return s.dialWeb(ctx, "http/1.1") }}
	ws, _, err := websocket.Dial(ctx, "ws://"+s.target+web.Path, &websocket.DialOptions{
		Subprotocols: []string{web.SubprotocolMux}, HTTPClient: &http.Client{Transport: transport},
	})
	if err != nil {
		return nil, err
	}
	return websocket.NetConn(ctx, ws, websocket.MessageBinary), nil
}

// page is a WebSocket with one channel.
type page struct{ *wschannel.Stream }

// logIn connects a page of a user, which opens a session at the node that it has reached.
func logIn(ctx context.Context, operator *admin.Client, from source, user string) (page, error) {
	open := newOpen()
	var err error
	if open.Credentials, err = openTokens(operator, user)(ctx, open.GetSession()); err != nil {
		return page{}, err
	}
	c, err := from.dialWebSocket(ctx)
	if err != nil {
		return page{}, err
	}
	p := page{wschannel.New(c)}
	if err = p.send(&wire.ClientFrame{Kind: &wire.ClientFrame_Open{Open: open}}); err == nil {
		_, err = p.await(func(f *wire.ServerFrame) bool { return f.GetAttached() != nil })
	}
	return p, err
}

// newOpen returns the request for a session with a random id, without credentials.
func newOpen() *wire.OpenReq {
	random := func(n int) []byte {
		b := make([]byte, n)
		rand.Read(b)
		return b
	}
	return &wire.OpenReq{
		Version:  wire.Version,
		Session:  rand.Text(),
		Secret:   random(wire.SecretBytes),
		Nonce:    random(wire.IDBytes),
		Instance: random(wire.IDBytes),
		TtlUs:    uint64(10 * time.Second / time.Microsecond),
		Nearby:   true,
	}
}

func (p page) send(f *wire.ClientFrame) error {
	_, err := p.Write(encode(f))
	return err
}

// await returns the next frame that matches. It fails if the stream ends first.
func (p page) await(matches func(*wire.ServerFrame) bool) (*wire.ServerFrame, error) {
	for {
		b, err := rpcnet.ReadFrame(p, wire.FrameBytesMax, nil)
		if err != nil {
			return nil, err
		}
		f, err := rpcnet.DecodeServerFrame(b)
		switch {
		case err != nil || matches(f):
			return f, err
		case f.GetBye() != nil || f.GetRedirect() != nil:
			return nil, fmt.Errorf("the stream has ended: %v", f)
		}
	}
}

func encode(f *wire.ClientFrame) []byte {
	b, _ := rpcnet.AppendFrame(nil, f, wire.FrameBytesMax) // the frames of this program fit
	return b
}
