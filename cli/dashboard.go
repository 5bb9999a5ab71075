package cli

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"time"

	"github.com/spf13/cobra"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/internal/httphost"
	"github.com/baton-cluster/baton/internal/lab/pages"
)

// jobsShown is how many of the latest jobs the dashboard shows.
const jobsShown = 10

func newDashboardCmd(con *console) *cobra.Command {
	var r clusterFlags
	var addr string
	cmd := &cobra.Command{
		Use:   "dashboard",
		Short: "Show the cluster in a browser until Ctrl-C",
		Long: "Serves a page on this machine with the cluster's nodes, sessions, moves and failovers, and with the history of\n" +
			"each session. It queries the nodes with your certificate, and changes nothing.",
		Example: "  baton dashboard\n  baton dashboard --addr 10.0.0.1:7401 --http 127.0.0.1:8080",
		Args:    cobra.NoArgs,
	}
	r.addFlags(cmd)
	cmd.Flags().StringVar(&addr, "http", "127.0.0.1:7480", "serve the page here, on a loopback address")
	cmd.RunE = con.wrapRun(func(ctx context.Context, _ []string) error {
		if err := checkAddrs("--http", []string{addr}); err != nil {
			return err
		}
		if !httphost.IsLoopback(addr) {
			return usageError{errors.New("--http is not a loopback address: anyone who can open the page would see all sessions; use ssh -L to reach it from elsewhere"), "baton dashboard"}
		}
		a, err := r.dialAdmin(ctx)
		if err != nil {
			return err
		}
		defer a.Close()
		l, err := net.Listen("tcp", addr)
		if err != nil {
			return localError{fmt.Errorf("--http: %w", err)}
		}
		d := dashboard{a, r.timeout}
		s := http.Server{Handler: d.handler(), ReadHeaderTimeout: 5 * time.Second}
		defer context.AfterFunc(ctx, func() { _ = s.Close() })()
		out := struct {
			Page string `json:"page"`
		}{"http://" + l.Addr().String()}
		con.print(out, func(w io.Writer) { fmt.Fprintf(w, "Open %s in a browser. Ctrl-C ends it.\n", out.Page) })
		if err := s.Serve(l); !errors.Is(err, http.ErrServerClosed) {
			return localError{err}
		}
		return nil
	})
	return cmd
}

// dashboard serves a page that shows a cluster.
type dashboard struct {
	a       *admin.Client
	timeout time.Duration
}

func (d dashboard) handler() http.Handler {
	mux := http.NewServeMux()
	mux.Handle("GET /", pages.Handler("dashboard.html"))
	mux.HandleFunc("GET /cluster", d.serveJSON(func(ctx context.Context, _ *http.Request) (any, error) { return d.fetchCluster(ctx) }))
	mux.HandleFunc("GET /session", d.serveJSON(func(ctx context.Context, r *http.Request) (any, error) {
		return d.fetchSession(ctx, r.FormValue("id"))
	}))
	return httphost.RequireTrustedHost(mux)
}

// serveJSON returns a handler that sends the result of fetch as JSON, or its error as text.
func (d dashboard) serveJSON(fetch func(context.Context, *http.Request) (any, error)) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		ctx, cancel := context.WithTimeout(r.Context(), d.timeout)
		defer cancel()
		out, err := fetch(ctx, r)
		if err != nil {
			http.Error(w, err.Error(), http.StatusBadGateway)
			return
		}
		w.Header().Set("Content-Type", "application/json")
		w.Header().Set("Cache-Control", "no-store")
		_ = json.NewEncoder(w).Encode(out)
	}
}

type dashboardCluster struct {
	Status    admin.Status     `json:"status"`
	Trouble   string           `json:"trouble,omitempty"` // the reason why the cluster is unhealthy
	Advice    []string         `json:"advice"`
	Jobs      []admin.JobInfo  `json:"jobs"`
	Failovers []admin.Failover `json:"failovers"`
}

// fetchCluster returns the cluster's status, jobs and failovers. Jobs and failovers are left empty
// if their requests fail.
func (d dashboard) fetchCluster(ctx context.Context) (out dashboardCluster, err error) {
	if out.Status, err = d.a.Status(ctx); err != nil {
		return out, err
	}
	if !out.Status.Healthy {
		out.Trouble = out.Status.WhyUnhealthy(0)
	}
	out.Advice = nonNil(collectAdvice(out.Status))
	jobs, _ := d.a.Jobs(ctx, jobsShown)
	failovers, _ := d.a.Failovers(ctx)
	out.Jobs, out.Failovers = nonNil(jobs), nonNil(failovers)
	return out, nil
}

type dashboardSession struct {
	Session *admin.SessionInfo `json:"session"` // null if the session no longer exists
	History admin.Explanation  `json:"history"`
}

func (d dashboard) fetchSession(ctx context.Context, id string) (out dashboardSession, err error) {
	if out.History, err = d.a.Explain(ctx, id); err != nil || out.History.Gone != "" {
		return out, err
	}
	s, err := d.a.Session(ctx, id)
	out.Session = &s
	return out, err
}
