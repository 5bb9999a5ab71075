package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"time"

	"github.com/spf13/cobra"

	"github.com/baton-cluster/baton/rpcnet/httphost"
	"github.com/baton-cluster/baton/server/dashboard"
)

func newDashboardCmd(con *console) *cobra.Command {
	var r clusterFlags
	var addr string
	cmd := &cobra.Command{
		Use:   "dashboard",
		Short: "Show the cluster in a browser until Ctrl-C",
		Long: "Serves a page on this machine with the cluster's nodes, methods, sessions, deploys and crashes. It queries the\n" +
			"nodes with your certificate, and changes nothing. Nodes serve the same page at /dashboard/ on their HTTP port,\n" +
			"for a token from `baton token create NAME --role dashboard`.",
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
			return usageError{
				errors.New(
					"--http is not a loopback address: anyone who can open the page would see all sessions; use ssh -L, or /dashboard/ on the HTTP port of a node",
				),
				"baton dashboard",
			}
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
		s := http.Server{Handler: localDashboard(a, r.timeout), ReadHeaderTimeout: 5 * time.Second}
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

// localDashboard returns a dashboard that needs no token, for a loopback address.
func localDashboard(source dashboard.Source, timeout time.Duration) http.Handler {
	return httphost.RequireTrustedHost(dashboard.Handler(dashboard.API(source, timeout)))
}
