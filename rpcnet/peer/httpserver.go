package peer

import (
	"bytes"
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"io"
	"log/slog"
	"net"
	"net/http"
	"runtime/debug"
	"sync"
	"time"

	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/rpcnet"
)

// Limits of the HTTP server. Its clients have been authenticated by Mgmt.
const (
	httpHeaderBytesMax  = 16 << 10
	httpRequestBytesMax = 2 << 20 // fits the largest value of a session in base64
	// httpReadTimeout bounds reading a request, and httpWriteTimeout each write of a response.
	// Neither bounds the handler: a move can take minutes.
	httpReadTimeout  = 10 * time.Second
	httpWriteTimeout = time.Minute
	httpIdleTimeout  = time.Minute
)

const (
	// pingPath returns an empty response, also while the node is starting.
	pingPath = "/ping"
	// timeoutHeader holds the time that the client will wait, as time.ParseDuration reads it.
	timeoutHeader = "Baton-Timeout"
)

// HTTPServer serves HTTP/1.1 on connections of the management port.
type HTTPServer struct {
	handler  http.Handler
	log      *slog.Logger
	origins  http.CrossOriginProtection
	server   http.Server
	listener connListener
	wg       sync.WaitGroup // the accept loop and the connections
}

// tlsStateKey is the context key of a connection's *tls.ConnectionState.
type tlsStateKey struct{}

// NewHTTPServer starts a server for handler, whose requests have the field TLS. The caller must call Close.
func NewHTTPServer(handler http.Handler, log *slog.Logger) *HTTPServer {
	s := &HTTPServer{handler: handler, log: log}
	ctx, cancel := context.WithCancel(context.Background())
	s.listener = connListener{conns: make(chan net.Conn), closed: ctx.Done(), cancel: cancel}
	s.server = http.Server{
		Handler: http.HandlerFunc(s.serveHTTP), ErrorLog: slog.NewLogLogger(log.Handler(), slog.LevelDebug),
		ReadTimeout: httpReadTimeout, IdleTimeout: httpIdleTimeout, MaxHeaderBytes: httpHeaderBytesMax,
		BaseContext: func(net.Listener) context.Context { return ctx },
		ConnContext: func(ctx context.Context, c net.Conn) context.Context {
			var state tls.ConnectionState
			if secure, ok := c.(httpConn).Conn.(rpcnet.SecureConn); ok {
				state = secure.ConnectionState()
			}
			return context.WithValue(ctx, tlsStateKey{}, &state)
		},
		ConnState: func(_ net.Conn, state http.ConnState) {
			switch state {
			case http.StateNew:
				s.wg.Add(1)
			case http.StateClosed:
				s.wg.Done()
			}
		},
	}
	s.wg.Go(func() { _ = s.server.Serve(s.listener) }) // Serve fails only after Close
	return s
}

// Serve takes over an authenticated connection. It is the handler for Mgmt.Handle.
func (s *HTTPServer) Serve(c net.Conn) {
	select {
	case s.listener.conns <- httpConn{c}:
	case <-s.listener.closed:
		closeSocket(c)
	}
}

// Close closes all connections, cancels the running requests and waits for their handlers.
func (s *HTTPServer) Close() {
	s.listener.cancel()
	_ = s.server.Close()
	s.wg.Wait()
}

// serveHTTP applies the limits that all requests share, and turns a panic into INTERNAL.
func (s *HTTPServer) serveHTTP(w http.ResponseWriter, r *http.Request) {
	if r.URL.Path == pingPath {
		w.WriteHeader(http.StatusNoContent)
		return
	}
	// A browser presents an installed certificate for the requests of any page.
	if err := s.origins.Check(r); err != nil {
		WriteError(w, wire.Errorf(wire.Code_NOT_AUTHORISED, "%v", err))
		return
	}
	timeout := callTimeoutMax
	if text := r.Header.Get(timeoutHeader); text != "" {
		d, err := time.ParseDuration(text)
		if err != nil {
			WriteError(w, wire.Errorf(wire.Code_BAD_REQUEST, "invalid %s %q", timeoutHeader, text))
			return
		}
		timeout = min(timeout, d)
	}
	ctx, cancel := context.WithTimeout(r.Context(), timeout)
	defer cancel()
	defer func() {
		p := recover()
		if p == http.ErrAbortHandler {
			panic(p) // net/http closes the connection
		}
		if p != nil {
			s.log.Error("a request panicked", "path", r.URL.Path, "panic", p, "stack", string(debug.Stack()))
			WriteError(w, wire.Errorf(wire.Code_INTERNAL, "%s panicked: %v", r.URL.Path, p))
		}
	}()
	r = r.WithContext(ctx)
	r.TLS = ctx.Value(tlsStateKey{}).(*tls.ConnectionState)
	s.handler.ServeHTTP(w, r)
}

// ReadJSON decodes the body of r into v. An empty body leaves v unchanged. An unknown field is
// an error, so that a misspelled option is not silently ignored.
func ReadJSON(w http.ResponseWriter, r *http.Request, v any) error {
	body, err := io.ReadAll(http.MaxBytesReader(w, r.Body, httpRequestBytesMax))
	if tooLarge := (*http.MaxBytesError)(nil); errors.As(err, &tooLarge) {
		return wire.Errorf(wire.Code_FRAME_TOO_LARGE, "the request has more than %d bytes", tooLarge.Limit)
	}
	if err == nil && len(body) > 0 {
		err = UnmarshalStrictly(body, v)
	}
	if err != nil {
		return wire.Errorf(wire.Code_BAD_REQUEST, "cannot decode the request: %v", err)
	}
	return nil
}

// UnmarshalStrictly is json.Unmarshal, except that an unknown field is an error.
func UnmarshalStrictly(body []byte, v any) error {
	dec := json.NewDecoder(bytes.NewReader(body))
	dec.DisallowUnknownFields()
	err := dec.Decode(v)
	if err == nil && dec.More() {
		err = errors.New("data after the JSON value")
	}
	return err
}

// WriteJSON sends v as a successful response.
func WriteJSON(w http.ResponseWriter, v any) {
	body, err := json.Marshal(v)
	if err != nil {
		WriteError(w, wire.Errorf(wire.Code_INTERNAL, "cannot encode the response: %v", err))
		return
	}
	writeBody(w, http.StatusOK, body)
}

// errorBody is the body of an error response.
type errorBody struct {
	Code    string `json:"code"` // see wire.Code.Label
	Message string `json:"message"`
}

// WriteError sends the code and message of err as an error response.
func WriteError(w http.ResponseWriter, err error) {
	e := responseError(err)
	body, _ := json.Marshal(errorBody{e.Code.Label(), e.Message}) // strings always encode
	writeBody(w, httpStatus(e.Code), body)
}

func writeBody(w http.ResponseWriter, status int, body []byte) {
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(status)
	_, _ = w.Write(append(body, '\n')) // Write fails only if the client is gone
}

// httpStatus returns the status of an error response. HTTPClient uses only the code in the body. The statuses differ from those
// of the HTTP API in codes.yaml, because operators authenticate by certificates, and most of their refusals are conflicts.
func httpStatus(code wire.Code) int {
	switch code {
	case wire.Code_BAD_REQUEST, wire.Code_BAD_SESSION_ID:
		return http.StatusBadRequest
	case wire.Code_NOT_AUTHORISED, wire.Code_BAD_SECRET, wire.Code_PERMISSION_DENIED:
		return http.StatusForbidden
	case wire.Code_UNKNOWN_METHOD, wire.Code_UNKNOWN_SESSION, wire.Code_UNKNOWN_MIGRATION, wire.Code_UNKNOWN_WORKER,
		wire.Code_UNKNOWN_JOB, wire.Code_UNKNOWN_SERVER, wire.Code_TOKEN_UNKNOWN:
		return http.StatusNotFound
	case wire.Code_FRAME_TOO_LARGE:
		return http.StatusRequestEntityTooLarge
	case wire.Code_OVERLOADED:
		return http.StatusTooManyRequests
	case wire.Code_INTERNAL:
		return http.StatusInternalServerError
	case wire.Code_UNAVAILABLE, wire.Code_NOT_LEADER, wire.Code_RETRY, wire.Code_SHUTTING_DOWN:
		return http.StatusServiceUnavailable
	case wire.Code_DEADLINE_EXCEEDED:
		return http.StatusGatewayTimeout
	}
	return http.StatusConflict // the state of the cluster does not allow the request
}

// httpConn is an established connection for net/http, which must not repeat its handshake.
type httpConn struct{ net.Conn }

func (c httpConn) Write(b []byte) (int, error) {
	_ = c.SetWriteDeadline(env.DeadlineAfter(httpWriteTimeout))
	return c.Conn.Write(b)
}

func (c httpConn) Close() error {
	closeSocket(c.Conn)
	return nil
}

// connListener is a net.Listener for connections that Mgmt has accepted.
type connListener struct {
	conns  chan net.Conn
	closed <-chan struct{}
	cancel context.CancelFunc // closes closed
}

func (l connListener) Accept() (net.Conn, error) {
	select {
	case c := <-l.conns:
		return c, nil
	case <-l.closed:
		return nil, net.ErrClosed
	}
}

func (l connListener) Close() error {
	l.cancel()
	return nil
}

func (connListener) Addr() net.Addr { return &net.TCPAddr{} }
