package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"net"
	"os"
	"strings"

	"github.com/spf13/cobra"

	"github.com/baton-cluster/baton/internal/gateway/redis"
	"github.com/baton-cluster/baton/internal/lab/localcluster"
)

type devNodeJSON struct {
	Name     string `json:"name"`
	UserAddr string `json:"user_addr"`
	MgmtAddr string `json:"mgmt_addr"`
	PID      int    `json:"pid"`
}

type devJSON struct {
	Dir   string        `json:"dir"`
	PKI   string        `json:"pki"`
	Nodes []devNodeJSON `json:"nodes"`
	Page  string        `json:"page,omitempty"`
	App   string        `json:"app,omitempty"`
	Redis string        `json:"redis,omitempty"`
}

// devPort is the first node's user port, if that port is free.
const devPort = 7400

// newDevCmd returns the command "dev". app holds the application's page, or is nil.
func newDevCmd(con *console, app fs.FS) *cobra.Command {
	var dir, addr, redisAddr string
	cmd := &cobra.Command{
		Use:     "dev",
		Short:   "Run three nodes on this machine until Ctrl-C",
		Long:    "Runs three real nodes on loopback, on ports 7400 to 7421 if they are free, and prints how to reach\nthem. Without --dir all data is removed afterwards.",
		Example: "  baton dev\n  baton dev --http 127.0.0.1:7402\n  baton dev --redis 127.0.0.1:6379\n  baton dev --dir ./dev --json",
		Args:    cobra.NoArgs,
	}
	cmd.Flags().StringVar(&dir, "dir", "", "keep data and certificates here (default: a temporary directory)")
	cmd.Flags().StringVar(&addr, "http", "", "serve a page here that shows the nodes and their sessions, and the first node's /livez, /readyz and /metrics,\nfor example 127.0.0.1:7402 (default: none, unless the application has a page)")
	cmd.Flags().StringVar(&redisAddr, "redis", "", "serve Redis clients here through an agent, for example 127.0.0.1:6379 (default: none)")
	cmd.RunE = con.wrapRun(func(ctx context.Context, _ []string) error {
		for flag, a := range map[string]string{"--http": addr, "--redis": redisAddr} {
			if a == "" {
				continue
			}
			if err := checkAddrs(flag, []string{a}); err != nil {
				return err
			}
		}
		if addr == "" && app != nil {
			addr = defaultPageAddr()
		}
		return runDev(ctx, con, dir, addr, redisAddr, app)
	})
	return cmd
}

// defaultPageAddr returns the address of the pages if --http is not set: the default HTTP port, or
// any port if that is in use.
func defaultPageAddr() string {
	addr := localcluster.HostPort(devPort + 2)
	l, err := net.Listen("tcp", addr)
	if err != nil {
		return localcluster.HostPort(0)
	}
	_ = l.Close()
	return addr
}

func runDev(ctx context.Context, con *console, dir, addr, redisAddr string, app fs.FS) error {
	f, err := localcluster.New("", dir, devPort)
	if err != nil {
		f, err = localcluster.New("", dir, 0)
	}
	if err != nil {
		return localError{err}
	}
	defer f.Close()
	if addr == "" {
		f.EnableWeb()
	}
	f.App = app
	view, err := f.ServePage(addr, true)
	if err != nil {
		return localError{err}
	}
	defer view.Close()
	agent, err := listenDevAgent(con, f, redisAddr)
	if err != nil {
		return localError{err}
	}
	if err := f.Run(ctx); err != nil {
		if ctx.Err() != nil {
			return nil
		}
		return localError{err}
	}
	failed := make(chan error, 1)
	go func() { failed <- agent(ctx) }()
	printDev(con, f, view, redisAddr)
	ended := f.FirstExit(ctx)
	if view != nil {
		ended = nil // the page has buttons that stop nodes, so an exit is not an error
	}
	select {
	case err := <-failed:
		if ctx.Err() == nil {
			return err
		}
	case <-ctx.Done():
		<-failed
	case n := <-ended:
		return localError{fmt.Errorf("node %s ended: %s", n.Name, n.ExitReason())}
	}
	view.Close()
	f.Stop(true)
	return nil
}

// listenDevAgent enables the nodes' Redis ports and listens on addr. The returned function runs a
// Redis agent on that listener until its context ends. If addr is empty, it only waits.
func listenDevAgent(con *console, f *localcluster.Cluster, addr string) (run func(context.Context) error, err error) {
	if addr == "" {
		return func(ctx context.Context) error { <-ctx.Done(); return nil }, nil
	}
	if err := checkAgentExposure(addr, ""); err != nil {
		return nil, errors.New("--redis: only loopback addresses are allowed")
	}
	addrs, err := f.EnableRedis()
	if err != nil {
		return nil, err
	}
	var nodes []redis.Remote
	for _, a := range addrs {
		nodes = append(nodes, redis.Remote{Addr: a, User: "default"})
	}
	l, err := net.Listen("tcp", addr)
	if err != nil {
		return nil, fmt.Errorf("--redis: %w", err)
	}
	return func(ctx context.Context) error {
		return serveAgent(ctx, con, l, agentFlags{user: "default"}, nodes, "", slog.LevelWarn)
	}, nil
}

func printDev(con *console, f *localcluster.Cluster, view *localcluster.Page, redisAddr string) {
	out := devJSON{Dir: f.Dir, PKI: f.PKI, Page: view.URL(), Redis: redisAddr}
	if f.App != nil {
		out.App = view.URL() + localcluster.AppPath
	}
	for _, n := range f.Nodes {
		out.Nodes = append(out.Nodes, devNodeJSON{n.Name, n.User, n.Mgmt, n.Process.PID()})
	}
	con.print(out, func(w io.Writer) {
		for _, n := range out.Nodes {
			fmt.Fprintf(w, "%s  clients %s  management %s  pid %d\n", n.Name, n.UserAddr, n.MgmtAddr, n.PID)
		}
		fmt.Fprintf(w, "Their logs are in %s\n", f.Dir)
		if out.App != "" {
			fmt.Fprintf(w, "\nOpen %s in a browser; %s shows the nodes\n", out.App, out.Page)
		} else if out.Page != "" {
			fmt.Fprintf(w, "\nOpen %s in a browser\n", out.Page)
		}
		if out.Redis != "" {
			fmt.Fprintf(w, "\nRedis clients connect to %s\n", out.Redis)
		}
		fmt.Fprintf(w, "\nIn another terminal:\n  export BATON_ADDR=%s BATON_PKI=%s\n", strings.Join(f.MgmtAddrs(), ","), f.PKI)
		fmt.Fprintf(w, "  %[1]s status\n  %[1]s session open --id demo\n\n", os.Args[0])
		fmt.Fprintf(w, "Unless the program checks credentials, any client on this machine may open sessions here; `start` requires them.\nCtrl-C ends all three.\n")
	})
}
