package peer

import (
	"bufio"
	"bytes"
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptrace"
	"net/url"
	"sync"
	"sync/atomic"
	"time"

	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/wire"
)

const (
	// httpDialsMax bounds the concurrent handshakes with one address. Mgmt evicts the
	// handshakes of a host that has too many.
	httpDialsMax = 16
	// httpMissedPingsMax is after how many failed pings in a row a pending request fails.
	httpMissedPingsMax = 2
	// httpReachedFor is how long after a response CheckReachable assumes that the node is still up.
	httpReachedFor = time.Second
)

// HTTPClient sends requests to the HTTPServer of nodes. It is safe for concurrent use.
type HTTPClient struct {
	network   env.Network
	clock     env.Clock
	tls       *tls.Config
	transport *http.Transport
	hosts     sync.Map        // of address to *httpHost
	ctx       context.Context // ends at Close
	cancel    context.CancelFunc
}

// httpHost is the state of an HTTPClient for one address.
type httpHost struct {
	dials        chan struct{} // semaphore
	reachedUntil atomic.Int64  // a time of the clock; see httpReachedFor
}

// NewHTTPClient returns a client without connections. The caller must call Close.
func NewHTTPClient(network env.Network, clock env.Clock, conf *tls.Config) *HTTPClient {
	c := &HTTPClient{network: network, clock: clock, tls: conf}
	c.ctx, c.cancel = context.WithCancel(context.Background())
	c.transport = &http.Transport{
		DialTLSContext: c.dial, DisableCompression: true, MaxConnsPerHost: callsMax, MaxIdleConnsPerHost: callsMax,
		IdleConnTimeout: keepaliveInterval, // nothing checks that an idle connection still works
	}
	return c
}

// Close fails all pending requests and closes all connections.
func (c *HTTPClient) Close() {
	c.cancel()
	c.transport.CloseIdleConnections()
}

// CloseIdle closes the connections that no request uses, so that later requests present the current certificate.
func (c *HTTPClient) CloseIdle() { c.transport.CloseIdleConnections() }

func (c *HTTPClient) hostState(addr string) *httpHost {
	h, _ := c.hosts.LoadOrStore(addr, &httpHost{dials: make(chan struct{}, httpDialsMax)})
	return h.(*httpHost)
}

// dial returns a connection on which a ping has succeeded.
func (c *HTTPClient) dial(ctx context.Context, _, addr string) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, dialTimeout)
	defer cancel()
	dials := c.hostState(addr).dials
	select {
	case dials <- struct{}{}:
		defer func() { <-dials }()
	case <-ctx.Done():
		return nil, unavailableError(ctx.Err(), "cannot reach %s: the handshake timed out", addr)
	}
	conn, err := dialSecure(ctx, c.network, nil, c.tls, addr, func(conn net.Conn) error {
		if _, err := fmt.Fprintf(conn, "GET %s HTTP/1.1\r\nHost: baton\r\n\r\n", pingPath); err != nil {
			return err
		}
		resp, err := http.ReadResponse(bufio.NewReader(conn), nil)
		if err == nil && resp.StatusCode != http.StatusNoContent {
			err = errors.New(resp.Status)
		}
		return err
	})
	if err != nil {
		return nil, err
	}
	return httpConn{conn}, nil
}

// CheckReachable returns nil if the node at addr responds, or has done so a moment ago.
func (c *HTTPClient) CheckReachable(ctx context.Context, addr string) error {
	if c.clock.Now() < time.Duration(c.hostState(addr).reachedUntil.Load()) {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, dialTimeout)
	defer cancel()
	return c.roundTrip(ctx, addr, pingPath, nil, io.Discard)
}

// Post sends a JSON body to path at addr, and copies the body of a successful response to
// out. It returns the errors of [Method.Call] or of out; [WasNeverSent] applies to them.
func (c *HTTPClient) Post(ctx context.Context, addr, path string, body []byte, out io.Writer) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	go c.pingUntilDone(ctx, addr, cancel)
	return c.roundTrip(ctx, addr, path, body, out)
}

// pingUntilDone pings addr until ctx ends, and calls fail if the node stops responding. TCP does not
// detect a process that is frozen.
func (c *HTTPClient) pingUntilDone(ctx context.Context, addr string, fail context.CancelCauseFunc) {
	for missed := 0; missed < httpMissedPingsMax; {
		if env.Sleep(ctx, c.clock, keepaliveInterval) != nil {
			return
		}
		missed++
		if c.CheckReachable(ctx, addr) == nil {
			missed = 0
		}
	}
	fail(wire.Errorf(wire.Code_UNAVAILABLE, "%s has stopped responding", addr))
}

func (c *HTTPClient) roundTrip(ctx context.Context, addr, path string, body []byte, out io.Writer) error {
	if c.ctx.Err() != nil {
		return unsentError{errClientClosed}
	}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	defer context.AfterFunc(c.ctx, func() { cancel(errClientClosed) })()
	// The transport tries another connection only if it wrote nothing to the previous one.
	var sent atomic.Bool
	trace := &httptrace.ClientTrace{GetConn: func(string) { sent.Store(false) }, GotConn: func(httptrace.GotConnInfo) { sent.Store(true) }}
	target := url.URL{Scheme: "https", Host: addr, Path: path}
	req, err := http.NewRequestWithContext(httptrace.WithClientTrace(ctx, trace), http.MethodPost, target.String(), bytes.NewReader(body))
	if err != nil {
		return unsentError{wire.Errorf(wire.Code_BAD_REQUEST, "invalid address %q: %v", addr, err)}
	}
	req.Header.Set("Content-Type", "application/json")
	if deadline, ok := ctx.Deadline(); ok {
		req.Header.Set(timeoutHeader, fmt.Sprint(time.Until(deadline).Microseconds()+1, "us"))
	}
	resp, err := c.transport.RoundTrip(req)
	if err != nil {
		err = c.transportFailure(ctx, err, addr, path)
		if !sent.Load() {
			return unsentError{err}
		}
		if ctx.Err() == nil {
			c.transport.CloseIdleConnections() // idle connections may lead to the same dead process
		}
		return err
	}
	defer resp.Body.Close()
	c.hostState(addr).reachedUntil.Store(int64(c.clock.Now() + httpReachedFor))
	in := readerFunc(func(b []byte) (int, error) {
		n, err := resp.Body.Read(b)
		if err != nil && err != io.EOF {
			err = c.transportFailure(ctx, err, addr, path)
		}
		return n, err
	})
	if resp.StatusCode >= http.StatusMultipleChoices {
		return readError(in, addr, resp.Status)
	}
	_, err = io.Copy(out, in)
	return err
}

var errClientClosed = wire.Errorf(wire.Code_SHUTTING_DOWN, "the client is closed")

// transportFailure gives a code to an error of net/http, and makes the next CheckReachable of
// addr ping.
func (c *HTTPClient) transportFailure(ctx context.Context, err error, addr, path string) error {
	c.hostState(addr).reachedUntil.Store(0)
	var typed *wire.Error
	switch {
	case errors.As(err, &typed): // from dial, watch or Close
		return err
	case ctx.Err() != nil:
		return contextError(ctx.Err(), path, addr)
	}
	return unavailableError(err, "the connection to %s ended: %v", addr, err)
}

// readError returns the error in the body of an error response.
func readError(body io.Reader, addr, status string) error {
	text, err := io.ReadAll(body)
	if err != nil {
		return err
	}
	var e errorBody
	if json.Unmarshal(text, &e) != nil {
		return wire.Errorf(wire.Code_INTERNAL, "%s responded with %s", addr, status)
	}
	code, _ := wire.CodeNamed(e.Code)
	return &wire.Error{Code: code, Message: e.Message}
}

type readerFunc func([]byte) (int, error)

func (f readerFunc) Read(b []byte) (int, error) { return f(b) }
