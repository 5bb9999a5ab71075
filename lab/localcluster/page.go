package localcluster

import (
	"context"
	"embed"
	"encoding/json"
	"fmt"
	"io"
	"io/fs"
	"log"
	"net"
	"net/http"
	"net/http/httputil"
	"net/url"
	"path"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/gateway/web/jsclient"
	"github.com/baton-cluster/baton/rpcnet/httphost"
	"github.com/baton-cluster/baton/server/dashboard"
)

// Page serves two web views of a cluster. The demo view has the nodes and the owner of each session, and each visitor's
// page opens its own session. The application's view has the user's sessions, calls and errors. That view, and the buttons
// that kill, drain and restart nodes, exist only with Controls.
type Page struct {
	cluster  *Cluster
	controls *Controls     // nil if a demo drives the cluster
	admin    *admin.Client // of the dashboard
	http     http.Server
	metrics  string // address of the first node's HTTP port
	addr     net.Addr
	dials    atomic.Int64
	jobs     sync.WaitGroup // the HTTP server

	mu     sync.Mutex // with controls: guards the processes of the cluster's nodes
	pauses map[*Node]pause
}

// AppPath is the path at which a Page serves Cluster.App.
const AppPath = "/app/"

// ServePage serves the cluster's page at addr. It returns nil if addr is empty. Call
// it before Run. If it fails, it may be called again with another address.
func (f *Cluster) ServePage(addr string, controls *Controls) (*Page, error) {
	if addr == "" {
		return nil, nil
	}
	spare, err := FindPorts(0)
	if err != nil {
		return nil, err
	}
	p := &Page{cluster: f, controls: controls, metrics: HostPort(spare[0].User), pauses: map[*Node]pause{}}
	if p.admin, err = admin.Dial(context.Background(), admin.Config{Addrs: f.MgmtAddrs(), PKI: f.PKI}); err != nil {
		return nil, err
	}
	l, err := net.Listen("tcp", addr)
	if err != nil {
		_ = p.admin.Close()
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

// Close stops the server. It does nothing for a nil Page.
func (p *Page) Close() {
	if p == nil {
		return
	}
	_ = p.http.Close()
	_ = p.admin.Close()
	p.jobs.Wait()
}

// handler serves requests whose Host is an IP address, localhost or addr.
func (p *Page) handler(addr string) http.Handler {
	mux := http.NewServeMux()
	mux.Handle("GET /", refuseOtherSites(serveFiles(p.controls != nil && p.controls.HasApplication)))
	mux.Handle("GET /cluster", refuseOtherSites(http.HandlerFunc(p.showCluster)))
	if app := p.cluster.App; app != nil {
		mux.Handle("GET "+AppPath, http.StripPrefix(AppPath, http.FileServerFS(app)))
	}
	if p.controls != nil {
		mux.Handle(
			"GET /dashboard/",
			refuseOtherSites(http.StripPrefix("/dashboard", dashboard.Handler(dashboard.API(p.admin, AdminTimeout)))),
		)
		mux.Handle("GET /session", refuseOtherSites(http.HandlerFunc(p.showSession)))
		mux.Handle("GET /errors", refuseOtherSites(http.HandlerFunc(p.showErrors)))
		mux.HandleFunc("POST /app/{act}", p.handleAppAction)
		mux.HandleFunc("POST /nodes/{node}/{act}", p.handleNodeAction)
		mux.HandleFunc("POST /sessions/{id}/move/{node}", p.moveSession)
	}
	mux.HandleFunc("GET /baton.js", jsclient.Serve)
	// A phone can reach this address, but not the nodes on loopback, so proxy to
	// any node, which relays to the session's owner.
	mux.Handle("GET /baton", p.forward(p.dialNode))
	for _, probe := range []string{"/livez", "/readyz", "/metrics"} {
		mux.Handle("GET "+probe, p.forward(func(ctx context.Context, _, _ string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, "tcp", p.metrics)
		}))
	}
	return httphost.RequireTrustedHost(http.NewCrossOriginProtection().Handler(mux), addr)
}

// refuseOtherSites keeps other web sites from showing a response in a frame, and from causing requests other than by a link.
// Browsers already keep them from reading responses.
func refuseOtherSites(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		site, isPage := r.Header.Get("Sec-Fetch-Site"), path.Ext(r.URL.Path) == ".html" || strings.HasSuffix(r.URL.Path, "/")
		if site != "" && site != "same-origin" && site != "none" && !isPage {
			http.Error(w, "other web sites cannot use this page", http.StatusForbidden)
			return
		}
		w.Header().Set("Content-Security-Policy", "frame-ancestors 'none'")
		w.Header().Set("Cross-Origin-Resource-Policy", "same-origin")
		w.Header().Set("Cache-Control", "no-store")
		next.ServeHTTP(w, r)
	})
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
	Apps     int    `json:"apps"` // that are connected
}

type pageCluster struct {
	Nodes    []pageNode        `json:"nodes"`
	Sessions map[string]string `json:"sessions"` // maps a session's id to its owner's name
	Controls bool              `json:"controls"`
	App      string            `json:"app,omitempty"`     // its command
	AppURL   string            `json:"app_url,omitempty"` // of the application's own page
	Error    string            `json:"error,omitempty"`   // why the cluster's status is unavailable
}

// shownMax bounds how many sessions the page lists individually.
const shownMax = 300

func (p *Page) showCluster(w http.ResponseWriter, r *http.Request) {
	out := pageCluster{Sessions: map[string]string{}, Controls: p.controls != nil}
	if c := p.controls; c != nil {
		out.AppURL = c.AppURL
		if c.App != nil {
			out.App = strings.Join(c.App.Command, " ")
		}
	}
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
	writeJSON(w, out)
}

func writeJSON(w http.ResponseWriter, v any) {
	w.Header().Set("Content-Type", "application/json")
	_ = json.NewEncoder(w).Encode(v)
}

// describeNode returns a node's row on the page. p.mu is held. Without controls
// a demo owns the processes, so they are not inspected.
func (p *Page) describeNode(n *Node, st admin.Status) pageNode {
	out := pageNode{Name: n.Name, URL: "http://" + n.User, State: "starting"}
	if p.controls != nil && (n.Process == nil || n.Process.Ended()) {
		out.State = "down"
		return out
	}
	for _, s := range st.Nodes {
		if s.Name == n.Name {
			out.State, out.Sessions, out.Apps, out.Leader = s.State, s.Sessions, s.Apps, st.Leader == n.Name
		}
	}
	return out
}

func (p *Page) moveSession(w http.ResponseWriter, r *http.Request) {
	ctx, cancel := context.WithTimeout(r.Context(), AdminTimeout)
	defer cancel()
	writeActionResult(w, p.cluster.WithAdmin(ctx, func(ctx context.Context, a *admin.Client) error {
		_, err := a.Migrate(
			ctx,
			admin.MigrateRequest{Session: r.PathValue("id"), To: r.PathValue("node"), Reason: "user_requested", By: "the page"},
		)
		return err
	}))
}

//go:embed pages
var pages embed.FS

// serveFiles serves the folder pages. At / is dev.html, which shows the user's application, or demo.html if there is none.
func serveFiles(hasApplication bool) http.Handler {
	first := "demo.html"
	if hasApplication {
		first = "dev.html"
	}
	files, _ := fs.Sub(pages, "pages") // it fails only for a malformed path
	mux := http.NewServeMux()
	mux.Handle("GET /", http.FileServerFS(files))
	mux.HandleFunc("GET /{$}", func(w http.ResponseWriter, r *http.Request) { http.ServeFileFS(w, r, files, first) })
	return mux
}
