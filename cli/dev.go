package cli

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/spf13/cobra"
	"golang.org/x/sync/errgroup"

	"github.com/baton-cluster/baton/lab/localcluster"
)

type devNodeJSON struct {
	Name     string `json:"name"`
	Cell     string `json:"cell,omitempty"` // empty in the first cell
	UserAddr string `json:"user_addr"`
	MgmtAddr string `json:"mgmt_addr"`
	PID      int    `json:"pid"`
}

type devJSON struct {
	Dir   string        `json:"dir"`
	PKI   string        `json:"pki"`
	Nodes []devNodeJSON `json:"nodes"`
	Page  string        `json:"page"`
	App   string        `json:"app,omitempty"`
	Redis string        `json:"redis,omitempty"`
	// URLs are the web ports, and Token is the bearer token for their HTTP API.
	URLs  []string `json:"urls"`
	Token string   `json:"token"`
}

// devPort is the first node's user port, if that port is free.
const devPort = 7400

// devCellsMax bounds --cells.
const devCellsMax = 16

// newDevCmd returns the command "dev". app holds the application's page, or is nil.
func newDevCmd(con *console, app fs.FS, hasHandlers bool) *cobra.Command {
	var dir, addr, redisAddr, page string
	var cells, port int
	cmd := &cobra.Command{
		Use:     "dev [-- COMMAND [ARG…]]",
		Short:   "Run three nodes on this machine until Ctrl-C",
		Long:    "Runs three real nodes on loopback, on ports 7400 to 7421 if they are free, and prints how to reach\nthem. Without --dir all data is removed afterwards. A node that you kill starts again.\nA page shows your sessions, calls and errors. Any name is a user's credentials.\n\nA command after -- is an app. It gets BATON_NODES, BATON_APP_TOKEN and BATON_TOKEN, and is restarted\nwhen it exits or a source file below the current directory changes.",
		Example: "  baton dev\n  baton dev -- node app.js\n  baton dev --port 8400\n  baton dev --redis 127.0.0.1:6379\n  baton dev --dir ./dev --json",
		Args: func(cmd *cobra.Command, args []string) error {
			if len(args) > 0 && cmd.ArgsLenAtDash() != 0 {
				return fmt.Errorf("unexpected argument %q: an app's command follows --", args[0])
			}
			return nil
		},
	}
	cmd.Flags().StringVar(&dir, "dir", "", "keep data and certificates here (default: a temporary directory)")
	cmd.Flags().
		StringVar(&addr, "http", "", "serve the page that shows your application here, and the first node's /livez, /readyz and /metrics\n(default: two ports above --port, or any free port)")
	cmd.Flags().
		IntVar(&port, "port", devPort, "the first node's port; the others follow, and 0 takes any free ports (if the default is in use, so does it)")
	cmd.Flags().StringVar(&redisAddr, "redis", "", "serve Redis clients here through an agent, for example 127.0.0.1:6379 (default: none)")
	cmd.Flags().
		StringVar(&page, "page", "", "serve this directory on the nodes' web ports (default with an app: ./"+devPageDir+", if it exists)")
	cmd.Flags().IntVar(&cells, "cells", 1, "run this many cells of three nodes, which share the sessions")
	cmd.RunE = con.wrapRun(func(ctx context.Context, command []string) error {
		if cells < 1 || cells > devCellsMax {
			return usageError{fmt.Errorf("--cells must be 1 to %d", devCellsMax), "baton dev"}
		}
		for flag, a := range map[string]string{"--http": addr, "--redis": redisAddr} {
			if a == "" {
				continue
			}
			if err := checkAddrs(flag, []string{a}); err != nil {
				return err
			}
		}
		user, err := newDevApp(command, page)
		if err != nil {
			return err
		}
		f, err := newDevCluster(dir, cells, port)
		if err != nil && !cmd.Flags().Changed("port") {
			port = 0
			f, err = newDevCluster(dir, cells, port)
		}
		if err != nil {
			return localError{err}
		}
		defer f.Close()
		f.App = app
		controls := user.newControls(con, f, hasHandlers)
		view, err := serveDevPage(f, addr, port, controls)
		if err != nil {
			return localError{err}
		}
		defer view.Close()
		return runDev(ctx, con, f, view, controls, redisAddr, user)
	})
	return cmd
}

// serveDevPage serves the page at addr. If that is empty, it takes the HTTP port that goes with the first node's port, or any free port.
func serveDevPage(f *localcluster.Cluster, addr string, port int, controls *localcluster.Controls) (*localcluster.Page, error) {
	if addr == "" && port != 0 {
		if view, err := f.ServePage(localcluster.HostPort(port+2), controls); err == nil {
			return view, nil
		}
	}
	return f.ServePage(cmp.Or(addr, localcluster.HostPort(0)), controls)
}

// newDevCluster prepares the nodes of all cells. The other arguments are those of localcluster.New.
func newDevCluster(dir string, cells, basePort int) (*localcluster.Cluster, error) {
	f, err := localcluster.New("", dir, basePort)
	if err != nil {
		return nil, err
	}
	for i := 1; i < cells && err == nil; i++ {
		_, err = f.AddCell(fmt.Sprintf("c%d", i))
	}
	if err == nil && isDir(filepath.Join(f.Dir, fmt.Sprintf("n%d", len(f.Nodes)+1))) {
		err = fmt.Errorf("the cluster in %s has more cells: raise --cells, or use another --dir", f.Dir)
	}
	if err != nil {
		f.Close()
		return nil, err
	}
	return f, nil
}

func runDev(
	ctx context.Context,
	con *console,
	f *localcluster.Cluster,
	view *localcluster.Page,
	controls *localcluster.Controls,
	redisAddr string,
	user devApp,
) error {
	f.AddFlags("--" + devNamesFlag)
	f.SetWebPage(user.page)
	agent := devAgent{con: *con, addr: redisAddr}
	if err := agent.listen(f); err != nil {
		return localError{err}
	}
	err := f.Run(ctx)
	if err == nil {
		err = user.createTokens(ctx, f)
	}
	if err == nil && len(f.Nodes) > localcluster.Size {
		err = f.Balance(ctx)
	}
	if err != nil {
		if ctx.Err() != nil {
			return nil
		}
		return localError{err}
	}
	printDev(con, f, view, redisAddr, user)
	parts, ctx := errgroup.WithContext(ctx)
	parts.Go(func() error { return agent.run(ctx) })
	parts.Go(func() error { return user.run(ctx, f, controls.App) })
	parts.Go(func() error { return view.KeepRunning(ctx, con.Stderr) })
	for _, n := range f.Nodes {
		parts.Go(func() error { return controls.Errors.FollowNode(ctx, n) })
	}
	if err := parts.Wait(); err != nil {
		return localError{err}
	}
	view.Close()
	f.Stop(true)
	return nil
}

func printDev(con *console, f *localcluster.Cluster, view *localcluster.Page, redisAddr string, user devApp) {
	out := devJSON{Dir: f.Dir, PKI: f.PKI, Page: view.URL(), Redis: redisAddr, URLs: f.WebURLs(), Token: devToken}
	if f.App != nil {
		out.App = view.URL() + localcluster.AppPath
	}
	for _, n := range f.Nodes {
		out.Nodes = append(out.Nodes, devNodeJSON{n.Name, n.Cell, n.User, n.Mgmt, n.Process.PID()})
	}
	con.print(out, func(w io.Writer) {
		all := "all three"
		for _, n := range out.Nodes {
			cell := ""
			if len(out.Nodes) > localcluster.Size {
				all, cell = "all nodes", "  cell "+cmp.Or(n.Cell, "first")
			}
			fmt.Fprintf(w, "%s  clients %s  management %s  pid %d%s\n", n.Name, n.UserAddr, n.MgmtAddr, n.PID, cell)
		}
		fmt.Fprintf(w, "Their logs are in %s\n", f.Dir)
		if user.page != "" {
			fmt.Fprintf(w, "\nYour page is at %s", out.URLs[0])
		} else if out.App != "" {
			fmt.Fprintf(w, "\nYour page is at %s", out.App)
		}
		fmt.Fprintf(w, "\nWatch the sessions, and kill nodes, at %s\n", out.Page)
		fmt.Fprintf(w, "\nThe HTTP API is at %s/v1, with the header 'Authorization: Bearer %s'\n", out.URLs[0], out.Token)
		if out.Redis != "" {
			fmt.Fprintf(w, "\nRedis clients connect to %s\n", out.Redis)
		}
		fmt.Fprintf(w, "\nIn another terminal:\n  export BATON_ADDR=%s BATON_PKI=%s\n", strings.Join(f.MgmtAddrs(), ","), f.PKI)
		fmt.Fprintf(w, "  %[1]s status\n  %[1]s session open --id demo\n\n", os.Args[0])
		fmt.Fprintf(w, "Every user of this machine can use this cluster; `start` requires credentials.\nCtrl-C ends %s.\n", all)
	})
}
