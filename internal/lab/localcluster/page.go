package localcluster

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httputil"
	"net/url"
	"sync"
	"sync/atomic"
	"time"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/internal/gateway/web/jsclient"
	"github.com/baton-cluster/baton/internal/lab/pages"
	"github.com/baton-cluster/baton/internal/net/httphost"
)

// Page serves a web view of a cluster: its nodes, the owner of each session,
// and, unless a demo drives the cluster, buttons to kill, drain and restart
// nodes. Each visitor's page opens its own session.
type Page struct {
	cluster  *Cluster
	controls bool
	http     http.Server
	metrics  string // address of the first node's HTTP port
	addr     net.Addr
	dials    atomic.Int64
	jobs     sync.WaitGroup // restarts in progress, and the HTTP server

	mu     sync.Mutex // with controls: guards the processes of the cluster's nodes
	closed bool
}

// AppPath is the path at which a Page serves Cluster.App.
const AppPath = "/app/"

// ServePage serves the cluster's page at addr. It returns nil if addr is empty. Call
// it before Run.
func (f *Cluster) ServePage(addr string, controls bool) (*Page, error) {
	if addr == "" {
		return nil, nil
	}
	free, err := net.Listen("tcp", net.JoinHostPort(Host, "0"))
	if err != nil {
		return nil, err
	}
	p := &Page{cluster: f, controls: controls, metrics: free.Addr().String()}
	_ = free.Close()
	l, err := net.Listen("tcp", addr)
	if err != nil {
		return nil, fmt.Errorf("--http: %w", err)
	}
	f.enableHTTP(p.metrics)
	f.EnableWeb()
	p.addr = l.Addr()
	p.http = http.Server{Handler: p.handler(addr), ReadHeaderTimeout: 5 * time.Second, ErrorLog: log.New(io.Discard, "", 0)}
	p.jobs.Go(func() { _ = p.http.Serve(l) })
	return p, nil
}

// URL returns the page's URL, or "" for a nil Page.
func (p *Page) URL() string {
	if p == nil {
		return ""
	}
	return "http://" + p.addr.String()
}

// Close stops the server and waits for restarts in progress. It does nothing
// for a nil Page.
func (p *Page) Close() {
	if p == nil {
		return
	}
	p.mu.Lock()
	p.closed = true
	p.mu.Unlock()
	_ = p.http.Close()
	p.jobs.Wait()
}

// handler serves requests whose Host is an IP address, localhost or addr.
func (p *Page) handler(addr string) http.Handler {
	mux := http.NewServeMux()
	mux.Handle("GET /", pages.Handler())
	mux.HandleFunc("GET /cluster", p.showCluster)
	if app := p.cluster.App; app != nil {
		mux.Handle("GET "+AppPath, http.StripPrefix(AppPath, http.FileServerFS(app)))
	}
	if p.controls {
		mux.HandleFunc("POST /nodes/{node}/{act}", p.handleNodeAction)
		mux.HandleFunc("POST /sessions/{id}/move/{node}", p.moveSession)
	}
	mux.HandleFunc("GET /baton.js", jsclient.Serve)
	// A phone can reach this address, but not the nodes on loopback, so proxy to
	// any node, which relays to the session's owner.
	mux.Handle("GET /baton", p.forward(p.dialNode))
	for _, path := range []string{"/livez", "/readyz", "/metrics"} {
		mux.Handle("GET "+path, p.forward(func(ctx context.Context, _, _ string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, "tcp", p.metrics)
		}))
	}
	return httphost.RequireTrustedHost(http.NewCrossOriginProtection().Handler(mux), addr)
}

// forward proxies requests, including WebSockets, over connections from dial.
func (p *Page) forward(dial func(ctx context.Context, network, addr string) (net.Conn, error)) http.Handler {
	return &httputil.ReverseProxy{
		Rewrite: func(r *httputil.ProxyRequest) {
			r.SetURL(&url.URL{Scheme: "http", Host: "baton"})
			// Nodes do not know this page's host name, so accept its own origin here.
			// The node checks all other origins.
			r.Out.Host = Host
			if r.In.Header.Get("Origin") == "http://"+r.In.Host {
				r.Out.Header.Del("Origin")
			}
		},
		Transport: &http.Transport{DialContext: dial, DisableKeepAlives: true},
		ErrorLog:  log.New(io.Discard, "", 0),
	}
}

// dialNode connects to any running node, in round-robin order.
func (p *Page) dialNode(ctx context.Context, _, _ string) (c net.Conn, err error) {
	first := int(p.dials.Add(1))
	for i := range p.cluster.Nodes {
		n := p.cluster.Nodes[(first+i)%len(p.cluster.Nodes)]
		if c, err = new(net.Dialer).DialContext(ctx, "tcp", n.User); err == nil {
			return c, nil
		}
	}
	return nil, err
}

type pageNode struct {
	Name     string `json:"name"`
	URL      string `json:"url"`
	State    string `json:"state"` // active, draining, …, down, starting
	Leader   bool   `json:"leader"`
	Sessions int    `json:"sessions"`
}

type pageCluster struct {
	Nodes    []pageNode        `json:"nodes"`
	Sessions map[string]string `json:"sessions"` // maps a session's id to its owner's name
	Controls bool              `json:"controls"`
	Error    string            `json:"error,omitempty"` // why the cluster's status is unavailable
}

// shownMax bounds how many sessions the page lists individually.
const shownMax = 300

func (p *Page) showCluster(w http.ResponseWriter, r *http.Request) {
	out := pageCluster{Sessions: map[string]string{}, Controls: p.controls}
	var st admin.Status
	ctx, cancel := context.WithTimeout(r.Context(), time.Second)
	defer cancel()
	err := p.cluster.WithAdmin(ctx, func(ctx context.Context, a *admin.Client) (err error) {
		if st, err = a.Status(ctx); err != nil {
			return err
		}
		sessions, err := a.Sessions(ctx, admin.SessionFilter{Limit: shownMax})
		for _, s := range sessions {
			out.Sessions[s.ID] = s.Owner
		}
		return err
	})
	if err != nil {
		out.Error = err.Error()
	}
	p.mu.Lock()
	for _, n := range p.cluster.Nodes {
		out.Nodes = append(out.Nodes, p.describeNode(n, st))
	}
	p.mu.Unlock()
	w.Header().Set("Content-Type", "application/json")
	w.Header().Set("Cache-Control", "no-store")
	_ = json.NewEncoder(w).Encode(out)
}

// describeNode returns a node's row on the page. p.mu is held. Without controls
// a demo owns the processes, so they are not inspected.
func (p *Page) describeNode(n *Node, st admin.Status) pageNode {
	out := pageNode{Name: n.Name, URL: "http://" + n.User, State: "starting"}
	if p.controls && (n.Process == nil || n.Process.Ended()) {
		out.State = "down"
		return out
	}
	for _, s := range st.Nodes {
		if s.Name == n.Name {
			out.State, out.Sessions, out.Leader = s.State, s.Sessions, st.Leader == n.Name
		}
	}
	return out
}

// handleNodeAction performs a button's action. It responds once the action has
// started.
func (p *Page) handleNodeAction(w http.ResponseWriter, r *http.Request) {
	n := p.cluster.Node(r.PathValue("node"))
	if n == nil {
		http.Error(w, "there is no such node", http.StatusNotFound)
		return
	}
	ctx, cancel := context.WithTimeout(r.Context(), AdminTimeout)
	defer cancel()
	var err error
	switch r.PathValue("act") {
	case "kill":
		err = p.stopNode(n, false)
	case "restart":
		err = p.stopNode(n, true)
	case "drain":
		err = p.cluster.WithAdmin(ctx, func(ctx context.Context, a *admin.Client) error {
			_, err := a.StartDrain(ctx, n.Name, admin.DrainOptions{By: "the page"})
			return err
		})
	case "undrain":
		err = p.cluster.WithAdmin(ctx, func(ctx context.Context, a *admin.Client) error { return a.Undrain(ctx, n.Name) })
	default:
		err = errors.New("a node can be killed, restarted, drained and undrained")
	}
	writeActionResult(w, err)
}

func writeActionResult(w http.ResponseWriter, err error) {
	if err != nil {
		http.Error(w, err.Error(), http.StatusConflict)
		return
	}
	w.WriteHeader(http.StatusNoContent)
}

// stopNode kills a node, or, if restart is set, terminates it gracefully and
// starts it again.
func (p *Page) stopNode(n *Node, restart bool) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.closed {
		return errors.New("the nodes are being stopped")
	}
	was := n.Process
	if !restart {
		p.cluster.SetUnreachable(n.Name, true)
		was.Kill()
		return nil
	}
	p.jobs.Go(func() {
		_ = was.Terminate(TerminateTimeout)
		p.mu.Lock()
		defer p.mu.Unlock()
		if n.Process == was && !p.closed {
			_ = p.cluster.StartNode(n) // the page shows whether it runs
			p.cluster.SetUnreachable(n.Name, false)
		}
	})
	return nil
}

func (p *Page) moveSession(w http.ResponseWriter, r *http.Request) {
	ctx, cancel := context.WithTimeout(r.Context(), AdminTimeout)
	defer cancel()
	writeActionResult(w, p.cluster.WithAdmin(ctx, func(ctx context.Context, a *admin.Client) error {
		_, err := a.Migrate(ctx, admin.MigrateRequest{Session: r.PathValue("id"), To: r.PathValue("node"), Reason: "user_requested", By: "the page"})
		return err
	}))
}
