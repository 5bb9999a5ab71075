package cli

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/baton-cluster/baton/cluster/datadir"
)

// devDialTimeout bounds the test of whether a node of "dev" runs.
const devDialTimeout = time.Second

// localCluster is a cluster that has nodes on this machine, running or stopped.
type localCluster struct {
	id    string // hexadecimal; empty if it cannot be read
	nodes []localNode
}

// nodeIndexDir returns the directory with a symbolic link to the data directory of each node that this user has started,
// or "". It is not in the default data directory, which a restore needs empty.
func nodeIndexDir(con *console) string {
	if dir := defaultDataDir(con); dir != "" {
		return dir + "-nodes"
	}
	return ""
}

// listNodeLinks returns the paths of the links in the index.
func listNodeLinks(con *console) (links []string) {
	entries, _ := os.ReadDir(nodeIndexDir(con))
	for _, e := range entries {
		if e.Type() == fs.ModeSymlink {
			links = append(links, filepath.Join(nodeIndexDir(con), e.Name()))
		}
	}
	return links
}

// indexDataDir adds an absolute data directory to the index, and removes the links to directories that are gone.
func indexDataDir(con *console, data string) error {
	for _, link := range listNodeLinks(con) {
		if _, err := os.Stat(link); errors.Is(err, fs.ErrNotExist) {
			_ = os.Remove(link) // commands ignore it anyway
		}
	}
	dir := nodeIndexDir(con)
	if dir == "" || data == defaultDataDir(con) || data == systemDataDir { // commands always look there
		return nil
	}
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	sum := sha256.Sum256([]byte(data))
	if err := os.Symlink(data, filepath.Join(dir, fmt.Sprintf("%x", sum[:8]))); !errors.Is(err, fs.ErrExist) {
		return err
	}
	return nil
}

// listLocalDataDirs returns the directories that may hold a node of this machine.
func listLocalDataDirs(con *console) []string {
	dirs := []string{systemDataDir}
	if own := defaultDataDir(con); own != "" {
		dirs = append(dirs, own)
	}
	for _, link := range listNodeLinks(con) {
		if dir, err := os.Readlink(link); err == nil {
			dirs = append(dirs, dir)
		}
	}
	slices.Sort(dirs)
	return slices.Compact(dirs)
}

// findLocalClusters returns the clusters of this machine's nodes.
//
// A stopped node counts until its data directory is deleted. Otherwise the commands would turn to a copy whenever the real
// node restarts. A node of "dev" counts only while it runs.
func findLocalClusters(con *console) (clusters []*localCluster) {
	for _, dir := range listLocalDataDirs(con) {
		n, err := readLocalNode(dir)
		if errors.Is(err, fs.ErrPermission) {
			// The node belongs to another user. A command that needs its certificates then reports that.
			n, err = localNode{Name: "of another user", Data: dir, PKI: filepath.Join(dir, "pki")}, nil
		}
		if err != nil || n.IsDev && !n.isListening() {
			continue
		}
		record, found, err := datadir.ReadRecord(dir)
		if err == nil && (!found || record.Left) {
			continue
		}
		n.Data = dir
		i := slices.IndexFunc(clusters, func(c *localCluster) bool { return c.id != "" && c.id == record.ClusterID })
		if i < 0 {
			i = len(clusters)
			clusters = append(clusters, &localCluster{id: record.ClusterID})
		}
		clusters[i].nodes = append(clusters[i].nodes, n)
	}
	return clusters
}

func (n localNode) isListening() bool {
	if len(n.Addrs) == 0 {
		return false
	}
	conn, err := net.DialTimeout("tcp", n.Addrs[0], devDialTimeout)
	return err == nil && conn.Close() == nil
}

// addrs returns the management addresses of the local nodes, and then those at which they have joined.
func (c *localCluster) addrs() (addrs []string) {
	var joined []string
	for _, n := range c.nodes {
		if len(n.Addrs) > 0 {
			addrs = append(addrs, n.Addrs[0])
			joined = append(joined, n.Addrs[1:]...)
		}
	}
	for _, addr := range joined {
		if !slices.Contains(addrs, addr) {
			addrs = append(addrs, addr)
		}
	}
	return addrs
}

// defaultNode returns the node whose certificates a command without flags uses. That is a node in one of the usual
// directories, or one that keeps its own certificates. Other certificates were issued by hand, and commands use them only
// if the operator names them, or names the cluster's address.
func (c *localCluster) defaultNode(con *console) (localNode, bool) {
	for _, n := range c.nodes {
		if n.Data == systemDataDir || n.Data == defaultDataDir(con) || n.PKI == filepath.Join(n.Data, "pki") {
			return n, true
		}
	}
	return localNode{}, false
}

// pki returns a directory with the cluster's certificates.
func (c *localCluster) pki(con *console) string {
	n, _ := c.defaultNode(con)
	return cmp.Or(n.PKI, c.nodes[0].PKI)
}

// findByAddr returns the cluster that has one of the addresses, or nil if that is in doubt.
func findByAddr(ctx context.Context, con *console, clusters []*localCluster, addrs []string) *localCluster {
	known := slices.DeleteFunc(slices.Clone(clusters), func(c *localCluster) bool {
		return !slices.ContainsFunc(c.addrs(), func(addr string) bool { return slices.Contains(addrs, addr) })
	})
	if len(known) == 1 {
		return known[0]
	}
	if len(clusters) > 1 { // the address has another spelling, or is that of another machine
		for _, c := range clusters {
			if requestClusterID(ctx, addrs, c.pki(con)) != "" {
				return c
			}
		}
	}
	return nil
}

// severalClustersError refuses a command that does not say which of this machine's clusters it means.
type severalClustersError struct {
	// choices has a line for each cluster, with the flags that select it.
	choices []string
}

func newSeveralClustersError(con *console, clusters []*localCluster) (err severalClustersError) {
	for _, c := range clusters {
		var nodes []string
		for _, n := range c.nodes {
			nodes = append(nodes, n.Name+" in "+n.Data)
		}
		addr := append(c.addrs(), "HOST:PORT")[0]
		err.choices = append(err.choices, fmt.Sprintf("--addr %s --pki %s for cluster %s, with node %s",
			addr, c.pki(con), cmp.Or(c.id, "(unknown)"), strings.Join(nodes, " and ")))
	}
	return err
}

func (e severalClustersError) Error() string {
	return fmt.Sprintf("this machine has nodes of %d clusters, so name one with flags, or with BATON_ADDR and BATON_PKI:\n  %s\n"+
		"A stopped cluster counts until you delete its data directories.", len(e.choices), strings.Join(e.choices, "\n  "))
}
