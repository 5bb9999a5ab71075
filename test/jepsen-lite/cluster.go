package main

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/lab/mesh"
	"github.com/baton-cluster/baton/pki"
	"github.com/baton-cluster/baton/test/jepsen-lite/check"
	"github.com/baton-cluster/baton/test/jepsen-lite/control"
	"github.com/baton-cluster/baton/test/jepsen-lite/netns"
	"github.com/baton-cluster/baton/test/jepsen-lite/proc"
)

// cluster is the nodes under test, their network and an administrator.
type cluster struct {
	mesh     *mesh.Mesh
	spaces   *netns.Net // hosts have networks of their own; nil: addresses on loopback
	spawner  *proc.Spawner
	bin      string // the node program
	dir      string
	timeline *slog.Logger // gets the faults, and each attempt of a client to attach
	sockets  string       // directory of the control sockets, short as their names must be
	control  []*control.Client
	pki      string
	n        int
	cells    int // that the n nodes form
	voters   int // how many nodes of a cell vote; the others follow, as spares
	started  int // of n, so far, without the nodes of removed cells
	clients  int
	admin    *admin.Client   // asks any node
	each     []*admin.Client // asks one

	// moveOfVoteFailed is set if a Replace has failed. It may have promoted the replacement without demoting the voter.
	moveOfVoteFailed atomic.Bool

	mu        sync.Mutex
	procs     []*proc.Process
	places    map[int]int       // the hosts that Place has given to nodes
	expected  []bool            // the process was asked to end
	names     map[string]string // of node ids
	intervals map[intervalKey]check.OwnershipInterval
	live      func() []string // ids of the sessions that have load
	displace  func()
	complain  func(check, detail string)
	deaths    []string // processes that ended by themselves
}

type intervalKey struct {
	session     string
	epoch       uint64
	node        string
	incarnation uint64
}

// privateNet is where hosts are that have networks of their own; nothing outside
// can be reached from there.
var privateNet = [3]byte{10, 99, 0}

var errNoSpaces = errors.New("network namespaces cannot be had")

// newCluster makes certificates and proxies and starts every node of the first cell.
func newCluster(ctx context.Context, bin, dir string, nodes, cells, clients int, seed uint64, spaces bool) (*cluster, error) {
	c := &cluster{
		bin:       bin,
		dir:       dir,
		pki:       filepath.Join(dir, "pki"),
		n:         nodes,
		cells:     cells,
		voters:    nodes/cells - 1 + nodes/cells%2,
		clients:   clients,
		spawner:   proc.NewSpawner(),
		procs:     make([]*proc.Process, nodes),
		expected:  make([]bool, nodes),
		places:    map[int]int{},
		names:     map[string]string{},
		intervals: map[intervalKey]check.OwnershipInterval{},
		live:      func() []string { return nil },
		displace:  func() {},
		complain:  func(string, string) {},
	}
	var err error
	if c.sockets, err = os.MkdirTemp("", "jl-"); err != nil {
		c.close()
		return nil, err
	}
	for i := range nodes {
		c.control = append(c.control, control.NewClient(c.socket(i)))
	}
	hosts := nodes + 1 // see Place
	conf := mesh.Config{Seed: seed, Nodes: hosts, Clients: clients}
	if spaces {
		own, operator := mesh.Own(privateNet, hosts)
		if c.spaces, err = netns.New(mesh.Hosts(privateNet, hosts, clients), own, operator); err != nil {
			c.close()
			return nil, fmt.Errorf("%w: %w", errNoSpaces, err)
		}
		conf.Net, conf.Drop = &privateNet, c.spaces.Drop
	}
	if c.mesh, err = mesh.New(conf); err != nil {
		c.close()
		return nil, err
	}
	if err := c.boot(ctx); err != nil {
		c.close()
		return nil, err
	}
	return c, nil
}

func (c *cluster) boot(ctx context.Context) error {
	if err := pki.Init(c.pki); err != nil {
		return err
	}
	var mgmt []string
	for i := range c.n {
		host, _, _ := net.SplitHostPort(c.mesh.PublicUser(i))
		if err := pki.Issue(c.pki, mesh.Node(i), []string{host}); err != nil {
			return err
		}
		mgmt = append(mgmt, c.mesh.RealMgmt(i))
	}
	for _, addr := range mgmt {
		a, err := admin.Dial(ctx, admin.Config{Addrs: []string{addr}, PKI: c.pki})
		if err != nil {
			return err
		}
		c.each = append(c.each, a)
	}
	mgmt = mgmt[:c.n/c.cells]
	// A cluster is formed by as many as are expected; spares join it.
	if err := c.startUpTo(ctx, c.voters, mgmt); err != nil {
		return err
	}
	return c.startUpTo(ctx, len(mgmt), mgmt)
}

// startUpTo has n nodes run, and waits until they are well.
func (c *cluster) startUpTo(ctx context.Context, n int, mgmt []string) error {
	for ; c.started < n; c.started++ {
		if err := c.Start(c.started); err != nil {
			return err
		}
	}
	// The administrator goes around the proxies where it can, and through them
	// as a source that is never held up.
	var dead error
	err := proc.Poll(ctx, 100*time.Millisecond, func() error {
		if d := c.died(); len(d) > 0 {
			dead = errors.New(d[0])
			return nil
		}
		var err error
		if c.admin == nil {
			c.admin, err = admin.Dial(ctx, admin.Config{Addrs: mgmt, PKI: c.pki})
		}
		if err != nil {
			return fmt.Errorf("no node answers: %w; see %s", err, c.dir)
		}
		return c.healthy(ctx)
	})
	return errors.Join(dead, err)
}

// close ends every process that this run started, and the network.
func (c *cluster) close() {
	for _, a := range append(c.each, c.admin) {
		if a != nil {
			a.Close()
		}
	}
	for i := range c.procs {
		_ = c.Kill(i)
	}
	c.spawner.Close()
	if c.mesh != nil {
		c.mesh.Close()
	}
	if c.spaces != nil {
		c.spaces.Close()
	}
	_ = os.RemoveAll(c.sockets)
}

func (c *cluster) socket(i int) string { return filepath.Join(c.sockets, mesh.Node(i)) }

func (c *cluster) data(i int) string { return filepath.Join(c.dir, mesh.Node(i)) }

func (c *cluster) logPath(i int) string { return filepath.Join(c.dir, mesh.Node(i)+".log") }

func (c *cluster) args(i int) []string {
	var join []string
	for j := range c.n {
		if k := c.cellOf(j); k == 0 || k == c.cellOf(i) {
			join = append(join, c.mesh.PublicMgmt(j))
		}
	}
	at := c.hostOf(i)
	return append(c.cellArgs(i),
		"--name", mesh.Node(i), "--data", c.data(i), "--pki", c.pki, "--control", c.socket(i),
		"--user-addr", c.mesh.RealUser(at), "--mgmt-addr", c.mesh.RealMgmt(at), "--redis-addr", c.mesh.RealRedis(at),
		"--advertise-user-addr", c.mesh.PublicUser(at), "--advertise-mgmt-addr", c.mesh.PublicMgmt(at),
		"--join", strings.Join(join, ","), "--bootstrap-expect", fmt.Sprint(c.voters),
	)
}

// healthy is nil when every node is active, as many vote as are to, and there is a
// leader.
func (c *cluster) healthy(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	s, err := c.admin.Status(ctx)
	if err != nil {
		return err
	}
	c.mu.Lock()
	for _, n := range s.Nodes {
		c.names[n.ID] = n.Name
	}
	c.mu.Unlock()
	if !s.NodesHealthy || len(s.Nodes) != c.started || s.Leader == "" {
		return fmt.Errorf("the cluster is not healthy: leader %q, %d nodes", s.Leader, len(s.Nodes))
	}
	voters := 0
	for _, n := range s.Nodes {
		if n.State != "active" || !n.Reachable {
			return fmt.Errorf("node %s is %s, reachable %v", n.Name, n.State, n.Reachable)
		}
		if n.Voter {
			voters++
		}
	}
	switch want := c.voters * (c.cellOf(c.started-1) + 1); {
	case voters > want:
		return fmt.Errorf("%w: %d nodes vote, not %d", errSurplusVoter, voters, want)
	case voters < want:
		return fmt.Errorf("%d nodes vote, not %d", voters, want)
	}
	return nil
}

var errSurplusVoter = errors.New("a voter is surplus")

// network is the operating system's, from a client host's own address.
type network struct {
	env.OSNetwork
	ip     string
	host   string
	spaces *netns.Net // nil: the host is an address only
}

func (n network) ListenPacket(string) (conn net.PacketConn, err error) {
	listen := func() error {
		conn, err = n.OSNetwork.ListenPacket(net.JoinHostPort(n.ip, "0"))
		return err
	}
	if n.spaces == nil {
		return conn, listen()
	}
	err = n.spaces.Do(n.host, listen)
	return conn, err
}

// Dial connects from the host's own address.
func (n network) Dial(ctx context.Context, addr string) (conn net.Conn, err error) {
	dial := func() error {
		d := net.Dialer{LocalAddr: &net.TCPAddr{IP: net.ParseIP(n.ip)}}
		conn, err = d.DialContext(ctx, "tcp4", addr)
		return err
	}
	if n.spaces == nil {
		err = dial()
	} else {
		err = n.spaces.Do(n.host, dial)
	}
	return conn, err
}

// network is that of client host i.
func (c *cluster) network(i int) network {
	return network{ip: c.mesh.ClientIP(i), host: mesh.Client(i), spaces: c.spaces}
}

// usesURLs reports whether the Go client of a client host connects over WebSockets rather than QUIC.
func usesURLs(host int) bool { return host%3 == 1 }

// dial makes a client on client host i.
func (c *cluster) dial(ctx context.Context, i int) (*baton.Client, error) {
	var addrs []string
	for j := range c.n {
		addrs = append(addrs, c.mesh.PublicUser((i+j)%c.n))
		if usesURLs(i) {
			addrs[j] = "http://" + addrs[j]
		}
	}
	return baton.Dial(ctx, baton.ClientConfig{
		Addrs: addrs, PKI: c.pki, Network: c.network(i), Credentials: userCredentials,
		OnAttempt: func(a baton.Attempt) {
			c.timeline.Info("attempt", "client", mesh.Client(i), "session", a.Session, "at", a.Addr, "relay", a.Relay, "err", a.Err)
		},
	})
}

// dialPinned makes a client that connects only to node i, whatever happens to that node.
func (c *cluster) dialPinned(ctx context.Context, i int) (*baton.Client, error) {
	return baton.Dial(ctx, baton.ClientConfig{
		Addrs: []string{
			c.mesh.PublicUser(i),
		},
		RelayOnly:   true,
		NoStandby:   true,
		PKI:         c.pki,
		Network:     c.network(i % c.clients),
		Credentials: userCredentials,
	})
}

// collect asks the nodes for their serving intervals, once every step, until
// ctx ends. A node forgets them at kill -9, but what it has reported is kept.
func (c *cluster) collect(ctx context.Context, step time.Duration) {
	t := time.NewTicker(step)
	defer t.Stop()
	for {
		select {
		case <-t.C:
			_ = c.collectOnce(ctx) // nodes are down now and then
		case <-ctx.Done():
			return
		}
	}
}

func (c *cluster) collectOnce(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, 3*time.Second)
	defer cancel()
	errs := make([]error, len(c.each))
	var wg sync.WaitGroup
	for i, a := range c.each {
		if p := c.proc(i); p == nil || p.Ended() {
			continue
		}
		wg.Add(1)
		go func() {
			defer wg.Done()
			var list []admin.OwnershipInterval
			list, errs[i] = a.OwnershipIntervals(ctx)
			c.note(list, c.cellOf(i))
		}()
	}
	wg.Wait()
	return errors.Join(errs...)
}

func (c *cluster) note(list []admin.OwnershipInterval, cell int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, s := range list {
		if s.First == 0 {
			continue // activated, and nothing served yet
		}
		k := intervalKey{s.Session, s.Epoch, s.Worker, s.Incarnation}
		v, had := c.intervals[k]
		if !had {
			v = check.OwnershipInterval{
				Session:     s.Session,
				Epoch:       s.Epoch,
				Node:        s.Worker,
				Incarnation: s.Incarnation,
				Cell:        cell,
				First:       s.First,
				Last:        s.Last,
			}
		}
		v.First, v.Last = min(v.First, s.First), max(v.Last, s.Last)
		c.intervals[k] = v
	}
}

// served returns what was collected.
func (c *cluster) served() []check.OwnershipInterval {
	c.mu.Lock()
	defer c.mu.Unlock()
	var out []check.OwnershipInterval
	for _, s := range c.intervals {
		out = append(out, s)
	}
	return out
}

// nameOf maps node ids to names.
func (c *cluster) nameOf() map[string]string {
	c.mu.Lock()
	defer c.mu.Unlock()
	out := map[string]string{}
	for k, v := range c.names {
		out[k] = v
	}
	return out
}

// died returns the processes that ended unexpectedly.
func (c *cluster) died() []string {
	c.mu.Lock()
	defer c.mu.Unlock()
	return append([]string(nil), c.deaths...)
}

// recover undoes whatever may be left and waits until the cluster is whole.
func (c *cluster) recover(ctx context.Context) error {
	c.mesh.Heal()
	for i := range c.started {
		if c.spaces != nil {
			_ = c.LinkDown(i, false)
		}
		_ = c.Resume(i)
		set, cancel := context.WithTimeout(ctx, adminLimit)
		_ = c.control[i].Set(set, control.Faults{})
		cancel()
		if p := c.proc(i); p == nil || p.Ended() {
			if err := c.Start(i); err != nil {
				return err
			}
		}
	}
	return proc.Poll(ctx, 200*time.Millisecond, func() error {
		err := c.healthy(ctx)
		if errors.Is(err, errSurplusVoter) && c.moveOfVoteFailed.Load() { // an operator repeats the command, too
			_, _ = c.MoveVote(ctx, 0)
		}
		if err != nil {
			for i := range c.started { // a drain may have been left by one who was refused
				_ = c.Undrain(ctx, i)
			}
		}
		return err
	})
}

// tempDir makes the run's directory; keep names one that stays.
func tempDir(keep string) (dir string, remove func(), err error) {
	if keep != "" {
		dir, err = filepath.Abs(keep)
		if err == nil {
			err = os.MkdirAll(dir, 0o700)
		}
		return dir, func() {}, err
	}
	dir, err = os.MkdirTemp("", "jepsen-lite-")
	return dir, func() { os.RemoveAll(dir) }, err
}
