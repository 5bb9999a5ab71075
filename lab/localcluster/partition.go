package localcluster

import (
	"fmt"
	"net"
	"runtime"
	"slices"
	"strconv"

	"github.com/baton-cluster/baton/lab/mesh"
)

// CanPartition reports whether NewWithProxies works on this system. Each node needs loopback addresses of its own, and
// only Linux has those without configuration.
const CanPartition = runtime.GOOS == "linux"

// NewWithProxies is like New, but all traffic to a node passes through a proxy in this process, so that CutOff needs no
// root. The voters n1 to n3 are followed by the given number of workers that do not vote: w1, w2 and so on. The cluster
// has a temporary directory, and cannot get further cells.
func NewWithProxies(bin string, workers int) (*Cluster, error) {
	f := newCluster(bin, "", 0)
	if err := f.prepareWithProxies(workers); err != nil {
		f.Close()
		return nil, err
	}
	return f, nil
}

func (f *Cluster) prepareWithProxies(workers int) (err error) {
	if f.proxies, err = mesh.New(mesh.Config{Nodes: Size + workers}); err != nil {
		return err
	}
	if err := f.prepareDir(); err != nil {
		return err
	}
	var join []string
	for i := range Size {
		join = append(join, f.proxies.PublicMgmt(i))
	}
	for i := range Size + workers {
		n := &Node{Name: fmt.Sprintf("n%d", i+1), User: f.proxies.PublicUser(i), Mgmt: f.proxies.PublicMgmt(i)}
		role := []string{"--bootstrap-expect", strconv.Itoa(Size)}
		if i >= Size {
			n.Name = fmt.Sprintf("w%d", i-Size+1)
			n.NonVoter = true
			role = []string{"--role", "worker"}
		}
		host, _, _ := net.SplitHostPort(n.User)
		flags := append(role,
			"--user-addr", f.proxies.RealUser(i), "--advertise-user-addr", n.User,
			"--mgmt-addr", f.proxies.RealMgmt(i), "--advertise-mgmt-addr", n.Mgmt,
		)
		if err := f.addNode(n, host, join, flags); err != nil {
			return err
		}
	}
	return nil
}

// Proxies returns the proxies of a cluster from NewWithProxies.
func (f *Cluster) Proxies() *mesh.Mesh { return f.proxies }

// CutOff blocks all TCP and UDP traffic between n and the other nodes, in both directions, until Heal. No connection is
// reset, the node's process runs on, and clients can still reach it. The cluster must be from NewWithProxies.
func (f *Cluster) CutOff(n *Node) {
	isolated := mesh.Node(slices.Index(f.Nodes, n))
	for i, other := range f.Nodes {
		if other != n {
			f.proxies.Set(isolated, mesh.Node(i), mesh.Policy{Blocked: true})
			f.proxies.Set(mesh.Node(i), isolated, mesh.Policy{Blocked: true})
		}
	}
	f.SetUnreachable(n.Name, true)
}

// Heal ends the partition that CutOff has begun for n.
func (f *Cluster) Heal(n *Node) {
	f.proxies.Heal()
	f.SetUnreachable(n.Name, false)
}
