package monitor

import (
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

// Limits of the HTTP port. Its readers are scrapers and probes: few, and near.
const (
	httpHeaderTime  = 5 * time.Second
	httpIdleTime    = time.Minute
	httpHeaderBytes = 16 << 10
	ConnsMax        = 128
	// A scrape takes about a millisecond, other requests a twentieth of that.
	httpRequestsPerSecond = 500
	httpScrapesPerSecond  = 20
)

// openHTTP serves health and figures from the first moment on: a node that does
// not find its cluster says so there.
func (m *Monitor) Listen() (addr string, closePort func(), err error) {
	l, err := m.cfg.Network.Listen(m.cfg.Addr)
	if err != nil {
		return "", nil, wire.Errorf(wire.Code_UNAVAILABLE, "the HTTP port %s cannot be had: %v; stop what holds it or choose another --http", m.cfg.Addr, err)
	}
	addr = l.Addr().String()
	handler := m.Handler()
	if httphost.IsLoopback(addr) {
		handler = httphost.Guard(handler, m.cfg.Addr)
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
		Handler: httppace.Handler(handler, httpRequestsPerSecond), ReadHeaderTimeout: httpHeaderTime, IdleTimeout: httpIdleTime, MaxHeaderBytes: httpHeaderBytes,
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

// Handler serves /livez, /readyz and /metrics, /debug/pprof/ to callers at this
// machine's loopback address, and a list of them at /. It is what Config.HTTPAddr
// listens with.
//
// /readyz is 200 while the node can do its part, else 503 with the reasons; /livez
// is 503 only once the process ought to be started again. Both are JSON.
func (m *Monitor) Handler() http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("GET /readyz", func(w http.ResponseWriter, _ *http.Request) { answerHealth(w, m.Faults()) })
	mux.HandleFunc("GET /livez", func(w http.ResponseWriter, _ *http.Request) {
		var dead []admin.Fault
		for _, f := range m.Faults() {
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
	registry.MustRegister(collector{m}, collectors.NewGoCollector(), collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}))
	mux.Handle("GET /metrics", httppace.Handler(promhttp.HandlerFor(registry, promhttp.HandlerOpts{}), httpScrapesPerSecond))
	for path, fn := range map[string]http.HandlerFunc{
		"/debug/pprof/": pprof.Index, "/debug/pprof/profile": pprof.Profile, "/debug/pprof/symbol": pprof.Symbol,
		"/debug/pprof/trace": pprof.Trace, "/debug/pprof/cmdline": pprof.Cmdline,
		"/debug/pprof/block": serveContention("block"), "/debug/pprof/mutex": serveContention("mutex"),
	} {
		mux.Handle(path, httphost.Guard(nearby(fn), m.cfg.Addr))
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
