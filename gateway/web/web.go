package web

import (
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"net"
	"net/http"
	"net/netip"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/baton-cluster/baton/gateway/web/jsclient"
	"github.com/baton-cluster/baton/internal/env/livefile"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/rpcnet"
	"github.com/baton-cluster/baton/rpcnet/channels"
	"github.com/baton-cluster/baton/rpcnet/connlimit"
	"github.com/baton-cluster/baton/rpcnet/httphost"
	"github.com/baton-cluster/baton/rpcnet/httppace"
	"github.com/baton-cluster/baton/worker/admission"
)

const (
	// Path is the URL path for WebSockets.
	Path = channels.Path
	// Limits of HTTP requests, which are few, small and quick to serve.
	headerBytesMax = 16 << 10
	headerTimeout  = 5 * time.Second
	requestTimeout = 10 * time.Second
	idleTimeout    = 30 * time.Second
	// requestsPerSecond limits the requests that do not open a connection: file
	// downloads and rejected requests.
	requestsPerSecond = 1000
	// warnEvery is the minimum interval between warnings about rejected pages.
	// They retry constantly, and an attacker's page may do so on purpose.
	warnEvery = time.Minute
)

// Config configures a Gateway.
type Config struct {
	// CertFile and KeyFile hold a public certificate for the host names that
	// pages use to reach the nodes. They are reloaded when they change. Without
	// them the port serves plain HTTP: for development, or behind a proxy that
	// terminates TLS.
	CertFile, KeyFile string
	// HasLeader reports whether the node is in contact with a leader, and applies its entries. Pages leave any other node.
	HasLeader func() bool
	// Host is the name that the node advertises.
	Host string
	// OwnHostOnly refuses the requests for another host than an IP address, localhost or Host.
	OwnHostOnly bool
	// CheckPlainClient, if set, decides about each request to a port without a certificate, given the ends of its connection.
	CheckPlainClient func(local, remote string) error
	// Origins, if set, returns patterns of the page origins that may connect, besides the
	// node's own host. For example https://app.example.com,
	// https://*.example.com, or * for all.
	Origins func() []string
	// Proxies, if set, returns those whose forwarded addresses replace the RemoteAddr of requests.
	Proxies func() admission.Proxies
	// Page, if set, holds files to serve at /.
	Page fs.FS
	// Handlers serves further paths on the TCP port. A key is a path, or a first segment such as
	// "/v1/", which matches all paths below it that have no key of their own. The gateway
	// neither paces these requests nor checks their origin: see AllowOrigin. A handler sets
	// its own write deadline with http.ResponseController before it responds. It logs in the request's
	// connlimit.Holding when it has accepted the credentials.
	Handlers map[string]http.Handler
	// Now is the wall clock.
	Now func() time.Time
	Log *slog.Logger
}

// Gateway serves browsers on a node's web port.
type Gateway struct {
	cfg    Config
	cert   func(*tls.ClientHelloInfo) (*tls.Certificate, error)
	http   *http.Server
	http2  *http.Server
	server *rpcnet.Server

	workers sync.WaitGroup // every goroutine of the gateway
	warned  atomic.Int64   // time of the last warning, in Unix nanoseconds: see warnEvery
}

// New returns a gateway. It fails if the certificate cannot be loaded.
func New(cfg Config) (*Gateway, error) {
	if cfg.Origins == nil {
		cfg.Origins = func() []string { return nil }
	}
	if cfg.Proxies == nil {
		cfg.Proxies = func() admission.Proxies { return nil }
	}
	g := &Gateway{cfg: cfg}
	if cfg.CertFile != "" || cfg.KeyFile != "" {
		var err error
		if g.cert, err = livefile.OpenCertificate(cfg.CertFile, cfg.KeyFile, cfg.Log); err != nil {
			return nil, err
		}
	}
	handler := g.withHandlers(g.handler())
	if cfg.OwnHostOnly {
		handler = httphost.RequireTrustedHost(handler, cfg.Host)
	}
	handler = requestCounter{cfg.Proxies, handler}
	if cfg.CertFile == "" && cfg.CheckPlainClient != nil {
		handler = requirePlainClient(handler, cfg.CheckPlainClient)
	}
	g.http = &http.Server{
		Handler:           handler,
		ConnContext:       withSocket,
		MaxHeaderBytes:    headerBytesMax,
		ReadHeaderTimeout: headerTimeout,
		ReadTimeout:       requestTimeout,
		WriteTimeout:      requestTimeout,
		IdleTimeout:       idleTimeout,
		ErrorLog:          slog.NewLogLogger(cfg.Log.Handler(), slog.LevelDebug),
	}
	g.http2 = newHTTP2Server(g.http)
	return g, nil
}

func (g *Gateway) hasPublicCert() bool { return g.cfg.CertFile != "" }

// Certificate returns the certificate that the port serves now, or nil if it has none.
func (g *Gateway) Certificate() *tls.Certificate {
	if g.cert == nil {
		return nil
	}
	cert, _ := g.cert(nil) // it fails only when it is opened
	return cert
}

// Serve starts accepting WebSockets on l and passing them to server. It does
// not block.
func (g *Gateway) Serve(server *rpcnet.Server, l net.Listener) {
	g.server = server
	l = &listener{Listener: l, server: server, proxies: g.cfg.Proxies, hasTLS: g.hasPublicCert(), workers: &g.workers}
	if !g.hasPublicCert() && !httphost.IsLoopback(l.Addr().String()) {
		g.cfg.Log.Warn("browsers connect without encryption: set --web-cert, or terminate TLS in front of the node", "addr", l.Addr())
	}
	if g.hasPublicCert() {
		l = tls.NewListener(l, &tls.Config{MinVersion: tls.VersionTLS12, GetCertificate: g.cert, NextProtos: []string{"h2", "http/1.1"}})
	}
	g.workers.Go(func() {
		if err := g.http.Serve(l); !errors.Is(err, http.ErrServerClosed) {
			g.cfg.Log.Warn("the TCP port for browsers stopped", "err", err)
		}
	})
}

// Drain closes the TCP port, and waits until the running HTTP requests have finished or ctx ends.
// Open WebSockets are not affected.
func (g *Gateway) Drain(ctx context.Context) {
	var servers sync.WaitGroup
	servers.Go(func() { _ = g.http2.Shutdown(ctx) })
	_ = g.http.Shutdown(ctx)
	servers.Wait()
}

// StopAccepting refuses new WebSockets. Open WebSockets are not affected.
func (g *Gateway) StopAccepting() { _ = g.http.Close() }

// Close stops the gateway and waits for its goroutines. Close the rpcnet.Server
// first.
func (g *Gateway) Close() {
	_ = g.http.Close()
	g.workers.Wait()
}

// handler returns the handler of WebSockets and files.
func (g *Gateway) handler() http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc(Path, g.refuseNonUpgradeRequest)
	mux.HandleFunc("GET /baton.js", jsclient.Serve)
	mux.HandleFunc("GET /readyz", g.serveReadiness)
	if g.cfg.Page != nil {
		mux.Handle("/", http.FileServerFS(g.cfg.Page))
	}
	paced := httppace.Handler(mux, requestsPerSecond)
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == Path && r.ProtoMajor == 1 && g.allowOrigin(r) && offersSubprotocol(r) {
			g.serveWebSocket(w, r)
			return
		}
		ctx, cancel := context.WithTimeout(r.Context(), requestTimeout) // bounds the requests that wait for their turn
		defer cancel()
		paced.ServeHTTP(w, r.WithContext(ctx))
	})
}

// serveReadiness answers a proxy's health check. The port stays open without a quorum, so a connection proves nothing.
func (g *Gateway) serveReadiness(w http.ResponseWriter, _ *http.Request) {
	if !g.cfg.HasLeader() {
		http.Error(w, "this node has no contact with a leader", http.StatusServiceUnavailable)
	}
}

// withHandlers returns a handler that passes a request to its entry in Config.Handlers, or else to next.
func (g *Gateway) withHandlers(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		path := r.URL.Path
		h := g.cfg.Handlers[path]
		if h == nil && path != "" {
			h = g.cfg.Handlers[path[:strings.IndexByte(path[1:], '/')+2]]
		}
		if h == nil {
			h = next
		} else {
			suspendWriteDeadline(w, r)
		}
		h.ServeHTTP(w, r)
	})
}

// logRefusedPage logs why a page cannot connect, because browsers hide the reason from
// the page.
func (g *Gateway) logRefusedPage(r *http.Request, why string) {
	last, now := g.warned.Load(), g.cfg.Now().UnixNano()
	if now-last >= int64(warnEvery) && g.warned.CompareAndSwap(last, now) {
		g.cfg.Log.Warn(why, "origin", r.Header.Get("Origin"), "remote", r.RemoteAddr)
	}
}

// refuseNonUpgradeRequest responds to a request that opens no WebSocket, with the reason.
func (g *Gateway) refuseNonUpgradeRequest(w http.ResponseWriter, r *http.Request) {
	if !g.allowOrigin(r) {
		r.Context().Value(socketKey{}).(*socket).onRefusal(wire.Code_PERMISSION_DENIED)
		g.logRefusedPage(r, "a page may not connect: allow its origin in the setting web-origins")
		http.Error(
			w,
			"pages of this origin may not connect; the setting web-origins lacks "+r.Header.Get("Origin"),
			http.StatusForbidden,
		)
		return
	}
	http.Error(w, "this is for WebSockets over HTTP/1.1, with the subprotocol "+SubprotocolMux, http.StatusBadRequest)
}

func offersSubprotocol(r *http.Request) bool {
	for _, h := range r.Header.Values("Sec-WebSocket-Protocol") {
		for p := range strings.SplitSeq(h, ",") {
			if strings.TrimSpace(p) == SubprotocolMux {
				return true
			}
		}
	}
	return false
}

// listener counts its connections against the limits of the user port as soon
// as they are accepted.
type listener struct {
	net.Listener
	server  *rpcnet.Server
	proxies func() admission.Proxies
	hasTLS  bool
	workers *sync.WaitGroup
}

func (l *listener) Accept() (net.Conn, error) {
	for {
		c, err := l.Listener.Accept()
		if err != nil {
			return nil, err
		}
		if s := l.admit(c); s != nil {
			return s, nil
		}
		_ = c.Close()
	}
}

// admit returns the socket for a new connection, or nil if a limit refuses it.
func (l *listener) admit(c net.Conn) *socket {
	remote := c.RemoteAddr().String()
	from, _ := netip.ParseAddrPort(remote) // no proxy has the zero address
	s := &socket{Conn: c, workers: l.workers, isProxy: l.proxies().Has(from.Addr()), since: time.Now()}
	release, ok := l.server.AdmitGatewayConn(c.RemoteAddr(), s.isProxy)
	if !ok {
		return nil
	}
	conn := connlimit.Conn{Address: connlimit.AddressOf(remote), Bytes: connBytes, HasFile: true, Evict: s.abort}
	if s.isProxy {
		conn.Address = remote // each stands for another client, which its request will name
	}
	if l.hasTLS {
		conn.Bytes += tlsBytes
	}
	s.onRefusal = l.server.CountRefusal
	if s.holding, ok = l.server.Budget().Add(conn); !ok {
		s.onRefusal(connlimit.ErrNoSpace.Code)
		release()
		return nil
	}
	limitUnsent(c)
	s.release = sync.OnceFunc(release)
	s.input.holding = s.holding
	return s
}

// requirePlainClient refuses the requests that check refuses, in the form of the HTTP API's errors.
func requirePlainClient(next http.Handler, check func(local, remote string) error) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		local, _ := r.Context().Value(http.LocalAddrContextKey).(net.Addr)
		err := check(fmt.Sprint(local), r.RemoteAddr)
		if err == nil {
			next.ServeHTTP(w, r)
			return
		}
		w.Header().Set("Content-Type", "application/json")
		w.Header().Set("Connection", "close")
		w.WriteHeader(http.StatusForbidden)
		_ = json.NewEncoder(w).Encode(map[string]string{"code": "permission_denied", "message": err.Error()})
	})
}
