package cli

import (
	"archive/tar"
	"compress/gzip"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"sync"
	"time"

	"github.com/spf13/cobra"

	"github.com/baton-cluster/baton/admin"
)

// bundleJSON describes the content of a bundle.
type bundleJSON struct {
	File  string       `json:"file"`
	Nodes []bundleNode `json:"nodes"`
}

type bundleNode struct {
	Node  string `json:"node"`
	Error string `json:"error,omitempty"` // set if the node's data could not be collected
}

func newDebugCmd(con *console) *cobra.Command {
	var r clusterFlags
	cmd := &cobra.Command{
		Use:   "debug [FILE]",
		Short: "Collect logs, metrics, state and profiles of all nodes in one archive",
		Long: "Writes a .tar.gz (default: baton-debug-TIME.tar.gz) with the status, jobs, migrations and\n" +
			"failovers of the cluster, and of each node the last lines of its log, metrics, goroutines and heap.\n" +
			"Keys, secrets and the sessions' state are not in it; names of nodes and ids of sessions are.",
		Example: "  baton debug incident.tar.gz",
		Args:    cobra.MaximumNArgs(1),
	}
	r.addFlags(cmd)
	cmd.RunE = con.wrapRun(func(ctx context.Context, args []string) error {
		path := "baton-debug-" + time.Now().UTC().Format("20060102T150405Z") + ".tar.gz"
		if len(args) > 0 {
			path = args[0]
		}
		if err := refuseStandardOutput(path, cmd.CommandPath()); err != nil {
			return err
		}
		return r.callAdmin(ctx, func(ctx context.Context, a *admin.Client) error {
			out, err := r.writeBundle(ctx, a, path)
			if err != nil {
				return err
			}
			con.print(out, func(w io.Writer) {
				fmt.Fprintln(w, out.File)
				for _, n := range out.Nodes {
					if n.Error != "" {
						fmt.Fprintf(w, "without %s: %s\n", n.Node, n.Error)
					}
				}
			})
			return nil
		})
	})
	return cmd
}

// tarball writes files into a .tar.gz.
type tarball struct {
	tar *tar.Writer
	now time.Time
}

func (a tarball) add(name string, data []byte) error {
	err := a.tar.WriteHeader(&tar.Header{Name: name, Mode: 0o600, Size: int64(len(data)), ModTime: a.now})
	if err == nil {
		_, err = a.tar.Write(data)
	}
	return err
}

// addJSON adds v to the archive as the file name.json. If failed is not nil, the file contains that
// error instead.
func (a tarball) addJSON(name string, v any, failed error) error {
	if failed != nil {
		v = map[string]string{"error": failed.Error()}
	}
	data, err := json.MarshalIndent(v, "", "  ")
	if err != nil {
		return err
	}
	return a.add(name+".json", data)
}

// writeBundle collects the debug data of the cluster and of each node into a new archive at path.
func (r *clusterFlags) writeBundle(ctx context.Context, a *admin.Client, path string) (out bundleJSON, err error) {
	st, err := a.Status(ctx)
	if err != nil {
		return out, err
	}
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return out, localError{err}
	}
	zip := gzip.NewWriter(f)
	to := tarball{tar.NewWriter(zip), time.Now()}
	out = bundleJSON{File: path, Nodes: []bundleNode{}}
	err = addClusterFiles(ctx, a, st, to)
	parts, failed := r.fetchAllDebug(ctx, st.Nodes)
	for i, n := range st.Nodes {
		one := bundleNode{Node: n.Name}
		if failed[i] != nil {
			one.Error = failed[i].Error()
		}
		out.Nodes = append(out.Nodes, one)
		if err == nil {
			err = addNodeFiles(to, n.Name, parts[i], failed[i])
		}
	}
	if errors.Is(ctx.Err(), context.Canceled) {
		err = ctx.Err()
	}
	for _, end := range []func() error{to.tar.Close, zip.Close, f.Close} {
		e := end()
		if err == nil {
			err = e
		}
	}
	if err != nil {
		_ = os.Remove(path)
		return out, localError{err}
	}
	return out, nil
}

// bundleJobs is how many of the latest jobs a bundle contains.
const bundleJobs = 100

func addClusterFiles(ctx context.Context, a *admin.Client, st admin.Status, to tarball) error {
	err := to.addJSON("status", st, nil)
	if len(st.Cells) == 0 && err == nil {
		return addCellFiles(ctx, a, "", to)
	}
	for _, c := range st.Cells {
		if c.Reachable && err == nil {
			err = addCellFiles(ctx, a.InCell(c.Name), "cell-"+c.Name+"/", to)
		}
	}
	return err
}

// addCellFiles adds the lists that a covers, under names that begin with prefix.
func addCellFiles(ctx context.Context, a *admin.Client, prefix string, to tarball) (err error) {
	for _, part := range []struct {
		name string
		get  func() (any, error)
	}{
		{"jobs", func() (any, error) { return a.Jobs(ctx, bundleJobs) }},
		{"migrations", func() (any, error) { return a.Migrations(ctx, 0) }},
		{"failovers", func() (any, error) { return a.Failovers(ctx) }},
	} {
		if err == nil {
			v, failed := part.get()
			err = to.addJSON(prefix+part.name, v, failed)
		}
	}
	return err
}

// fetchAllDebug fetches the debug data of all nodes concurrently, because an unresponsive node uses
// up the whole timeout.
func (r *clusterFlags) fetchAllDebug(ctx context.Context, nodes []admin.NodeStatus) (parts []admin.Debug, failed []error) {
	parts, failed = make([]admin.Debug, len(nodes)), make([]error, len(nodes))
	var asked sync.WaitGroup
	for i, n := range nodes {
		asked.Go(func() { parts[i], failed[i] = r.fetchDebug(ctx, n) })
	}
	asked.Wait()
	return parts, failed
}

// fetchDebug fetches one node's debug data from that node's own management address.
func (r *clusterFlags) fetchDebug(ctx context.Context, n admin.NodeStatus) (d admin.Debug, err error) {
	a, err := admin.Dial(ctx, admin.Config{
		Addrs: []string{n.Endpoint.MgmtAddr()}, PKI: r.pki,
	})
	if err != nil {
		return d, err
	}
	defer func() { _ = a.Close() }()
	return a.Debug(ctx)
}

func addNodeFiles(to tarball, node string, d admin.Debug, failed error) error {
	if failed != nil {
		return to.addJSON(node+"/error", nil, failed)
	}
	err := to.addJSON(node+"/faults", d.Faults, nil)
	for _, file := range []struct {
		name string
		data []byte
	}{{"log.txt", []byte(d.Log)}, {"metrics.txt", []byte(d.Metrics)}, {"goroutines.txt", []byte(d.Goroutines)}, {"heap.pb.gz", d.Heap}} {
		if err == nil {
			err = to.add(node+"/"+file.name, file.data)
		}
	}
	return err
}
