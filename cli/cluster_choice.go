package cli

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/baton-cluster/baton/admin"
)

// clusterIDTimeout bounds the request for a cluster's id. A node waits for up to two seconds for nodes that are down.
const clusterIDTimeout = 3 * time.Second

// changesNothing holds the annotations of a command that only reads, but connects as a client or needs the role admin.
// Without them, such a command would name its cluster.
var changesNothing = map[string]string{changesNothingKey: "true"}

const changesNothingKey = "changes-nothing"

// clusterChoice says whether a command's flags select a cluster, and names that cluster before the first change. It travels
// in the command's context, so that each way to connect finds it.
type clusterChoice struct {
	// refusal is set if the cluster is in doubt. It takes effect when the command connects, which some commands never do.
	refusal error
	con     *console // nil if the cluster is not to be named
	named   sync.Once
	// search completes the flags from this machine's nodes. A command that waits for a node's first start repeats it.
	search func() error
}

type clusterChoiceKey struct{}

func clusterChoiceOf(ctx context.Context) *clusterChoice {
	if c, ok := ctx.Value(clusterChoiceKey{}).(*clusterChoice); ok {
		return c
	}
	return &clusterChoice{}
}

// chooseCluster completes --addr and --pki of a command that has them, and puts a clusterChoice into its context.
// configuredData is the data directory in the configuration file, or "".
func chooseCluster(con *console, cmd *cobra.Command, configuredData string) error {
	flags := cmd.Flags()
	if flags.Lookup("addr") == nil || flags.Lookup("pki") == nil {
		return nil
	}
	choice := &clusterChoice{}
	if !con.global.quiet && !con.global.json && cmd.Annotations[changesNothingKey] == "" {
		choice.con = con
	}
	cmd.SetContext(context.WithValue(cmd.Context(), clusterChoiceKey{}, choice))
	choice.search = func() error {
		err := useLocalNode(cmd.Context(), con, flags, configuredData)
		choice.refusal = nil
		switch {
		case errors.As(err, new(severalClustersError)):
			choice.refusal = usageError{err, cmd.CommandPath()}
		case errors.Is(err, errNoNodeThere):
			choice.refusal = err
		default:
			return err
		}
		return nil
	}
	return choice.search()
}

var errNoNodeThere = errors.New("no node has started there: see its log, or correct BATON_DATA, or give --addr and --pki")

// useLocalNode sets --pki and --addr from this machine's nodes, unless --pki is set. Only a named data directory
// overrides a default that exists. It returns a
// severalClustersError or errNoNodeThere rather than guess.
func useLocalNode(ctx context.Context, con *console, flags *pflag.FlagSet, configuredData string) error {
	hasAddr, hasDefaultPKI := flags.Changed("addr"), isDir(defaultPKI)
	if flags.Changed("pki") || hasAddr && hasDefaultPKI {
		return nil
	}
	if dir := namedDataDir(con, configuredData); dir != "" {
		switch n, err := readLocalNode(dir); {
		case err == nil:
			return setCluster(flags, n.PKI, n.Addrs)
		case errors.Is(err, fs.ErrPermission), hasAddr: // the command then reports if it cannot read the certificates
			return setCluster(flags, filepath.Join(dir, "pki"), nil)
		}
		return fmt.Errorf("the data directory %s: %w", dir, errNoNodeThere)
	}
	clusters := findLocalClusters(con)
	if hasAddr {
		addrs, _ := flags.GetStringSlice("addr")
		if c := findByAddr(ctx, con, clusters, addrs); c != nil {
			return setCluster(flags, c.pki(con), nil)
		}
	}
	hasDefault := slices.ContainsFunc(clusters, func(c *localCluster) bool {
		_, ok := c.defaultNode(con)
		return ok
	})
	switch {
	case len(clusters) > 1 && (hasDefault || !hasDefaultPKI):
		return newSeveralClustersError(con, clusters)
	case hasDefault && !hasDefaultPKI:
		return setCluster(flags, clusters[0].pki(con), clusters[0].addrs())
	}
	return nil
}

// setCluster sets --pki, and --addr unless the user has.
func setCluster(flags *pflag.FlagSet, pki string, addrs []string) (err error) {
	if !flags.Changed("addr") && len(addrs) > 0 {
		err = flags.Set("addr", strings.Join(addrs, ","))
	}
	return errors.Join(err, flags.Set("pki", pki))
}

// name prints the cluster's id and addresses on standard error, once for each command.
func (c *clusterChoice) name(ctx context.Context, addrs []string, pki string) {
	if c.con == nil {
		return
	}
	c.named.Do(func() {
		if id := requestClusterID(ctx, addrs, pki); id != "" {
			fmt.Fprintf(c.con.Stderr, "cluster %s at %s\n", id, strings.Join(addrs, ","))
		} else {
			fmt.Fprintf(c.con.Stderr, "cluster at %s\n", strings.Join(addrs, ","))
		}
	})
}

// requestClusterID returns the id of the cluster at the addresses, or "" if that does not tell in time. It leaves most of the
// time of ctx to the caller's own request.
func requestClusterID(ctx context.Context, addrs []string, pki string) string {
	timeout := clusterIDTimeout
	if deadline, ok := ctx.Deadline(); ok {
		timeout = min(timeout, time.Until(deadline)/4)
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	a, err := admin.Dial(ctx, admin.Config{Addrs: addrs, PKI: pki})
	if err != nil {
		return ""
	}
	defer a.Close()
	status, _ := a.Status(ctx)
	return status.ClusterID
}
