package server

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"net"
	"net/http"
	"net/http/pprof"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"
	"github.com/prometheus/client_golang/prometheus/promhttp"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/internal/connlimit"
	"github.com/baton-cluster/baton/internal/httphost"
	"github.com/baton-cluster/baton/internal/httppace"
	"github.com/baton-cluster/baton/internal/wire"
)

// Faults says what keeps this node from doing its part, as of now; nothing if all
// is well. It asks no other node.
func (n *Node) Faults() []admin.Fault {
	if f := n.Err(); f != nil {
		return []admin.Fault{{Code: "stopped", Message: f.Error()}}
	}
	if n.ctx.Err() != nil {
		return []admin.Fault{{Code: "stopped", Message: "the node is closing"}}
	}
	if !n.serves.Load() {
		message := "the node opens its data"
		if c := n.joining.Load(); c != nil {
			message = "the node has no cluster yet: " + awaited(c)
		}
		return []admin.Fault{{Code: "starting", Message: message}}
	}
	var out []admin.Fault
	for _, f := range n.cluster.Faults() {
		out = append(out, admin.Fault(f))
	}
	if _, ok := n.keeper.LeaseLeft(n.worker.Incarnation()); !ok {
		out = append(out, admin.Fault{Code: "no_lease", Message: "the worker could not renew its lease with a majority of the servers: each of its reads waits for a majority of the voters to confirm it"})
	}
	if n.worker.Stalled() {
		out = append(out, admin.Fault{Code: "stalled", Message: "nothing that the worker proposed comes back: its clients are sent elsewhere"})
	}
	return append(out, n.certFault()...)
}

// Limits of the HTTP port. Its readers are scrapers and probes: few, and near.
const (
	httpHeaderTime  = 5 * time.Second
	httpIdleTime    = time.Minute
	httpHeaderBytes = 16 << 10
	httpConnsMax    = 128
	// A scrape takes about a millisecond, other requests a twentieth of that.
	httpRequestsPerSecond = 500
	httpScrapesPerSecond  = 20
)

// openHTTP serves health and figures from the first moment on: a node that does
// not find its cluster says so there.
func (n *Node) openHTTP(context.Context) error {
	if n.cfg.HTTPAddr == "" {
		return nil
	}
	l, err := n.cfg.Network.Listen(n.cfg.HTTPAddr)
	if err != nil {
		return wire.Errorf(wire.Code_UNAVAILABLE, "the HTTP port %s cannot be had: %v; stop what holds it or choose another --http", n.cfg.HTTPAddr, err)
	}
	n.httpAddr = l.Addr().String()
	handler := n.HTTPHandler()
	if httphost.IsLoopback(n.httpAddr) {
		handler = httphost.Guard(handler, n.cfg.HTTPAddr)
	}
	conns := &connlimit.Set{Max: httpConnsMax}
	n.http = &http.Server{
		ConnState: func(c net.Conn, state http.ConnState) {
			switch state {
			case http.StateNew:
				conns.Add(c)
			case http.StateClosed:
				conns.Remove(c)
			}
		},
		Handler: httppace.Handler(handler, httpRequestsPerSecond), ReadHeaderTimeout: httpHeaderTime, IdleTimeout: httpIdleTime, MaxHeaderBytes: httpHeaderBytes,
	}
	n.spawn(func() {
		if err := n.http.Serve(l); !errors.Is(err, http.ErrServerClosed) && n.ctx.Err() == nil {
			n.cfg.Log.Warn("the HTTP port stopped", "err", err)
		}
	})
	return nil
}

// HTTPHandler serves /livez, /readyz and /metrics, /debug/pprof/ to callers at this
// machine's loopback address, and a list of them at /. It is what Config.HTTPAddr
// listens with.
//
// /readyz is 200 while the node can do its part, else 503 with the reasons; /livez
// is 503 only once the process ought to be started again. Both are JSON.
func (n *Node) HTTPHandler() http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("GET /readyz", func(w http.ResponseWriter, _ *http.Request) { answerHealth(w, n.Faults()) })
	mux.HandleFunc("GET /livez", func(w http.ResponseWriter, _ *http.Request) {
		var dead []admin.Fault
		for _, f := range n.Faults() {
			if f.Code == "stopped" {
				dead = append(dead, f)
			}
		}
		answerHealth(w, dead)
	})
	mux.HandleFunc("GET /{$}", func(w http.ResponseWriter, _ *http.Request) {
		_, _ = io.WriteString(w, "/readyz\n/livez\n/metrics\n/debug/pprof/ (on the loopback address only)\n")
	})
	registry := prometheus.NewPedanticRegistry()
	registry.MustRegister(&metrics{node: n}, collectors.NewGoCollector(), collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}))
	mux.Handle("GET /metrics", httppace.Handler(promhttp.HandlerFor(registry, promhttp.HandlerOpts{}), httpScrapesPerSecond))
	for path, fn := range map[string]http.HandlerFunc{
		"/debug/pprof/": pprof.Index, "/debug/pprof/profile": pprof.Profile, "/debug/pprof/symbol": pprof.Symbol,
		"/debug/pprof/trace": pprof.Trace, "/debug/pprof/cmdline": pprof.Cmdline,
		"/debug/pprof/block": serveContention("block"), "/debug/pprof/mutex": serveContention("mutex"),
	} {
		mux.Handle(path, httphost.Guard(nearby(fn), n.cfg.HTTPAddr))
	}
	return mux
}

// nearby refuses who does not call from a loopback address, to one: profiles show
// what clients sent.
func nearby(fn http.HandlerFunc) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		local, _ := r.Context().Value(http.LocalAddrContextKey).(net.Addr)
		if local == nil || !httphost.IsLoopback(local.String()) || !httphost.IsLoopback(r.RemoteAddr) {
			http.Error(w, "profiles are served on the loopback address only", http.StatusForbidden)
			return
		}
		fn(w, r)
	}
}

func answerHealth(w http.ResponseWriter, faults []admin.Fault) {
	w.Header().Set("Content-Type", "application/json")
	w.Header().Set("Cache-Control", "no-store")
	if len(faults) > 0 {
		w.WriteHeader(http.StatusServiceUnavailable)
	}
	if faults == nil {
		faults = []admin.Fault{}
	}
	_ = json.NewEncoder(w).Encode(struct {
		OK      bool          `json:"ok"`
		Reasons []admin.Fault `json:"reasons"`
	}{len(faults) == 0, faults}) // a caller that has left is no fault
}

// HTTPAddr is the address of the HTTP port, empty if there is none.
func (n *Node) HTTPAddr() string { return n.httpAddr }

// certFault says that no connection can be made any more.
func (n *Node) certFault() []admin.Fault {
	leaf, authority := n.identity.NotAfter()
	end := leaf
	if authority.Before(end) {
		end = authority
	}
	if n.cfg.Clock.Wall().Before(end) {
		return nil
	}
	return []admin.Fault{{Code: "certificate_expired", Message: "the node's certificate ended at " + end.UTC().Format(time.RFC3339) +
		": run `baton pki renew` where the authority's key is, and copy " + n.cfg.Name + ".crt here"}}
}
