package batontest

import (
	"context"
	"net"
	"net/http"
)

// HTTPClient returns a client that sends every request to handler, in memory and in virtual time, as a
// stand-in for a service that a task uses. It ignores the host of a URL, and uses no TLS for https.
// Responses stream, and a cancelled request ends the handler's context.
func HTTPClient(handler http.Handler) *http.Client {
	dial := func(context.Context, string, string) (net.Conn, error) {
		near, far := net.Pipe()
		_ = (&http.Server{Handler: handler}).Serve(&oneConnListener{conn: far}) // returns at once; a goroutine serves the connection
		return near, nil
	}
	return &http.Client{Transport: &http.Transport{DialContext: dial, DialTLSContext: dial, DisableKeepAlives: true}}
}

// oneConnListener accepts one connection, and then fails.
type oneConnListener struct {
	conn     net.Conn
	accepted bool
}

func (l *oneConnListener) Accept() (net.Conn, error) {
	if l.accepted {
		return nil, net.ErrClosed
	}
	l.accepted = true
	return l.conn, nil
}

func (l *oneConnListener) Close() error   { return nil }
func (l *oneConnListener) Addr() net.Addr { return l.conn.LocalAddr() }
