package monitor

import (
	"encoding/json"
	"errors"
	"io"
	"net"
	"net/http"
	"net/http/pprof"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"
	"github.com/prometheus/client_golang/prometheus/promhttp"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/rpcnet/connlimit"
	"github.com/baton-cluster/baton/rpcnet/httphost"
	"github.com/baton-cluster/baton/rpcnet/httppace"
)

// Limits of the HTTP port. Its clients are a few scrapers and probes on the local network.
const (
	headerTimeout  = 5 * time.Second
	idleTimeout    = time.Minute
	headerBytesMax = 16 << 10
	ConnsMax       = 128
	// A scrape takes about a millisecond, other requests a twentieth of that.
	requestsPerSecond = 500
	scrapesPerSecond  = 20
)

// Listen serves Handler on Config.Addr. It returns the bound address, and a function that
// closes the port.
func (m *Monitor) Listen() (addr string, closePort func(), err error) {
	l, err := m.cfg.Network.Listen(m.cfg.Addr)
	if err != nil {
		return "", nil, wire.Errorf(
			wire.Code_UNAVAILABLE,
			"cannot listen on the HTTP port %s: %w; stop the process that uses it or choose another --http",
			m.cfg.Addr,
			err,
		)
	}
	addr = l.Addr().String()
	handler := m.Handler()
	if httphost.IsLoopback(addr) {
		handler = httphost.RequireTrustedHost(handler, m.cfg.Addr)
	}
	conns := &connlimit.Set{Max: ConnsMax}
	srv := &http.Server{
		ConnState: func(c net.Conn, state http.ConnState) {
			switch state {
			case http.StateNew:
				conns.Add(c)
			case http.StateClosed:
				conns.Remove(c)
			}
		},
		Handler: httppace.Handler(
			handler,
			requestsPerSecond,
		),
		ReadHeaderTimeout: headerTimeout,
		IdleTimeout:       idleTimeout,
		MaxHeaderBytes:    headerBytesMax,
	}
	done := make(chan struct{})
	go func() {
		defer close(done)
		if err := srv.Serve(l); !errors.Is(err, http.ErrServerClosed) {
			m.cfg.Log.Warn("the HTTP port stopped", "err", err)
		}
	}()
	return addr, func() {
		_ = srv.Close()
		<-done
	}, nil
}

// Handler serves /livez, /readyz, /metrics, /dashboard/, and a list of them at /. It serves
// /debug/pprof/ only on the loopback address.
//
// /readyz returns 503 with the faults if there are any. /livez returns 503 only if the process
// should be restarted.
func (m *Monitor) Handler() http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("GET /readyz", func(w http.ResponseWriter, _ *http.Request) { writeHealth(w, m.Faults()) })
	mux.HandleFunc("GET /livez", func(w http.ResponseWriter, _ *http.Request) {
		var dead []admin.Fault
		for _, f := range m.Faults() {
			if f.Code == "stopped" {
				dead = append(dead, f)
			}
		}
		writeHealth(w, dead)
	})
	mux.HandleFunc("GET /{$}", func(w http.ResponseWriter, _ *http.Request) {
		_, _ = io.WriteString(w, "/readyz\n/livez\n/metrics\n/dashboard/\n/debug/pprof/ (on the loopback address only)\n")
	})
	mux.HandleFunc("/dashboard/", m.serveDashboard)
	mux.Handle("GET /metrics", httppace.Handler(m.metricsHandler(), scrapesPerSecond))
	for path, fn := range map[string]http.HandlerFunc{
		"/debug/pprof/": pprof.Index, "/debug/pprof/profile": pprof.Profile, "/debug/pprof/symbol": pprof.Symbol,
		"/debug/pprof/trace": pprof.Trace, "/debug/pprof/cmdline": pprof.Cmdline,
		"/debug/pprof/block": serveContention("block"), "/debug/pprof/mutex": serveContention("mutex"),
	} {
		mux.Handle(path, httphost.RequireTrustedHost(loopbackOnly(fn), m.cfg.Addr))
	}
	return mux
}

// metricsHandler serves the metrics. Once the cluster has had a second cell, all of Baton's have the label "cell".
func (m *Monitor) metricsHandler() http.Handler {
	newHandler := func(labels prometheus.Labels) http.Handler {
		registry := prometheus.NewPedanticRegistry()
		registry.MustRegister(collectors.NewGoCollector(), collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}))
		prometheus.WrapRegistererWith(labels, registry).MustRegister(collector{m})
		return promhttp.HandlerFor(registry, promhttp.HandlerOpts{})
	}
	var once sync.Once // a node never changes its cell
	var withCell http.Handler
	withoutCell := newHandler(nil)
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		cell := m.cellName()
		if cell == "" {
			withoutCell.ServeHTTP(w, r)
			return
		}
		once.Do(func() { withCell = newHandler(prometheus.Labels{"cell": cell}) })
		withCell.ServeHTTP(w, r)
	})
}

func (m *Monitor) serveDashboard(w http.ResponseWriter, r *http.Request) {
	src := m.cfg.Sources()
	if src == nil {
		http.Error(w, "this node does not serve yet: see /readyz, or use another node", http.StatusServiceUnavailable)
		return
	}
	http.StripPrefix("/dashboard", src.Dashboard).ServeHTTP(w, r)
}

// loopbackOnly rejects a request unless both ends of its connection are loopback addresses.
// Profiles can contain data of clients.
func loopbackOnly(fn http.HandlerFunc) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		local, _ := r.Context().Value(http.LocalAddrContextKey).(net.Addr)
		if local == nil || !httphost.IsLoopback(local.String()) || !httphost.IsLoopback(r.RemoteAddr) {
			http.Error(w, "profiles are served on the loopback address only", http.StatusForbidden)
			return
		}
		fn(w, r)
	}
}

func writeHealth(w http.ResponseWriter, faults []admin.Fault) {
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
	}{len(faults) == 0, faults}) // it fails only if the client is gone
}
