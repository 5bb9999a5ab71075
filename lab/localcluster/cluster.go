// Package localcluster runs three real nodes on this machine, each in its own
// process, and shows them on a web page. The package is not a stable API.
package localcluster

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"net"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/lab/mesh"
	"github.com/baton-cluster/baton/pki"
)

const (
	// Size is how many nodes a new Cluster has, and each further cell.
	Size = 3
	// FormTimeout is how long a new cluster may take to form, on a busy machine.
	FormTimeout = 30 * time.Second
	// TerminateTimeout is how long a node may take to exit after SIGTERM.
	TerminateTimeout = 20 * time.Second
	// Host is the address that the nodes listen on.
	Host = "127.0.0.1"
)

// Cluster is three real nodes on loopback, each in its own process. AddCell adds three more.
type Cluster struct {
	Dir string
	PKI string
	// App, if set before ServePage, holds the files of an application's page.
	App      fs.FS
	bin      string
	spawn    *spawner
	Nodes    []*Node
	basePort int
	tempDir  bool       // Dir is temporary, and Close removes it
	proxies  *mesh.Mesh // nil unless the cluster is from NewWithProxies

	mu          sync.Mutex
	admin       *admin.Client
	unreachable map[string]bool // nodes that admin calls skip: killed, stopped or restarting
}

// Node holds a node's settings, which outlive its processes.
type Node struct {
	Name, User, Mgmt string
	Cell             string // empty: the first cell
	NonVoter         bool   // a worker of NewWithProxies
	Args             []string
	Log              string
	Process          *Process
}

// New prepares certificates and ports; Run starts the nodes. An empty dir means
// a temporary directory. If basePort is 0, free ports are chosen; otherwise
// node i gets user port basePort+10i and the management port after it.
func New(bin, dir string, basePort int) (*Cluster, error) {
	f := newCluster(bin, dir, basePort)
	if err := f.prepare(); err != nil {
		f.Close()
		return nil, err
	}
	return f, nil
}

func newCluster(bin, dir string, basePort int) *Cluster {
	return &Cluster{bin: bin, Dir: dir, basePort: basePort, spawn: newSpawner(), unreachable: map[string]bool{}}
}

func (f *Cluster) prepare() error {
	ports, err := FindPorts(f.basePort) // first, because New may be retried with other ports
	if err != nil {
		return err
	}
	if err := f.prepareDir(); err != nil {
		return err
	}
	return f.addNodes("", ports)
}

// prepareDir finds the nodes' program, and creates the cluster's directory and its CA.
func (f *Cluster) prepareDir() (err error) {
	if f.bin == "" {
		if f.bin, err = os.Executable(); err != nil {
			return err
		}
	}
	if f.Dir == "" {
		if f.Dir, err = os.MkdirTemp("", "baton-nodes-"); err != nil {
			return err
		}
		f.tempDir = true
	} else if err = os.MkdirAll(f.Dir, 0o700); err != nil {
		return err
	}
	f.PKI = filepath.Join(f.Dir, "pki")
	if _, err = os.Stat(f.PKI); errors.Is(err, os.ErrNotExist) {
		err = pki.Init(f.PKI)
	}
	return err
}

// AddCell prepares three more nodes that form the cell with the given name, and returns them. Run starts them,
// even if the cluster is already running. A method that sets flags affects only the nodes added before its call.
// The cell gets no sessions before the cells are balanced. AddCell must not run concurrently with other methods.
func (f *Cluster) AddCell(name string) ([]*Node, error) {
	base := f.basePort
	if base != 0 {
		base += 10 * len(f.Nodes)
	}
	ports, err := FindPorts(base)
	if err == nil {
		err = f.addNodes(name, ports)
	}
	if err != nil {
		return nil, err
	}
	return f.Nodes[len(f.Nodes)-Size:], nil
}

// addNodes appends the nodes of a cell. They join each other and the first cell's nodes.
func (f *Cluster) addNodes(cell string, ports []portPair) error {
	join := f.MgmtAddrs()[:min(len(f.Nodes), Size)]
	for _, p := range ports {
		join = append(join, HostPort(p.Mgmt))
	}
	for _, p := range ports {
		n := &Node{Name: fmt.Sprintf("n%d", len(f.Nodes)+1), Cell: cell, User: HostPort(p.User), Mgmt: HostPort(p.Mgmt)}
		flags := []string{"--user-addr", n.User, "--mgmt-addr", n.Mgmt, "--bootstrap-expect", strconv.Itoa(Size)}
		if cell != "" {
			flags = append(flags, "--cell", cell)
		}
		if err := f.addNode(n, Host, join, flags); err != nil {
			return err
		}
	}
	return nil
}

// AdmitAnyone is the flag in Node.Args that founds the cluster without authorization.
const AdmitAnyone = "--set=auth=anyone"

// addNode appends a node that is reached at host, and gives it a certificate and its command line, which ends with flags.
func (f *Cluster) addNode(n *Node, host string, join, flags []string) error {
	if _, err := os.Stat(filepath.Join(f.PKI, n.Name+".crt")); errors.Is(err, os.ErrNotExist) {
		if err := pki.Issue(f.PKI, n.Name, []string{host, "localhost"}); err != nil {
			return err
		}
	}
	n.Log = filepath.Join(f.Dir, n.Name+".log")
	n.Args = []string{
		"start", "--name", n.Name, "--data", filepath.Join(f.Dir, n.Name), "--pki", f.PKI,
		"--join", strings.Join(join, ","), "--profile", "local", AdmitAnyone,
	}
	n.Args = append(n.Args, flags...)
	f.Nodes = append(f.Nodes, n)
	return nil
}

// AddFlags gives all nodes further flags of the command start, which win over earlier ones. Call it before Run.
func (f *Cluster) AddFlags(flags ...string) {
	for _, n := range f.Nodes {
		n.Args = append(n.Args, flags...)
	}
}

// SetLogLevel sets the nodes' log level. Call it before Run.
func (f *Cluster) SetLogLevel(level string) { f.AddFlags("--log-level", level) }

// KeepPlacement switches the spreading of sessions off, for measurements that place their sessions.
// Call it before Run.
func (f *Cluster) KeepPlacement() { f.AddFlags("--set", "spread=off") }

// UseKV makes the nodes run the key-value application, also in a program that
// has handlers of its own. Call it before Run.
func (f *Cluster) UseKV() { f.AddFlags("--app", "kv") }

// enableHTTP gives the first node an HTTP port, unless addr is empty. Call it
// before Run.
func (f *Cluster) enableHTTP(addr string) {
	if addr != "" {
		f.Nodes[0].Args = append(f.Nodes[0].Args, "--http", addr)
	}
}

// EnableWeb lets browsers connect to the nodes. Call it before Run.
func (f *Cluster) EnableWeb() { f.AddFlags("--web") }

// SetWebPage makes the nodes serve a directory on their web ports, unless dir is empty. Call it before Run.
func (f *Cluster) SetWebPage(dir string) {
	if dir != "" {
		f.AddFlags("--web-page", dir)
	}
}

// WebURLs returns the URLs of the nodes' web ports.
func (f *Cluster) WebURLs() (urls []string) {
	for _, n := range f.Nodes {
		urls = append(urls, "http://"+n.User)
	}
	return urls
}

// EnableRedis gives each node a Redis port that is free now, and returns the
// addresses. Call it before Run.
func (f *Cluster) EnableRedis() (addrs []string, err error) {
	for _, n := range f.Nodes {
		spare, err := FindPorts(0)
		if err != nil {
			return nil, err
		}
		addrs = append(addrs, HostPort(spare[0].User))
		n.Args = append(n.Args, "--redis", HostPort(spare[0].User))
	}
	return addrs, nil
}

func HostPort(port int) string { return net.JoinHostPort(Host, strconv.Itoa(port)) }

// SetProfile sets the nodes' timing profile, instead of "local". Call it before
// Run.
func (f *Cluster) SetProfile(name string) { f.AddFlags("--profile", name) }

type portPair struct{ User, Mgmt int }

var (
	spareFrom  = rand.Uint32()
	spareCount atomic.Uint32
)

// sparePort returns a different port at each call. The ports lie above Linux's
// ephemeral range, so that no outgoing connection takes one while its node is
// down.
func sparePort() int {
	const first, count = 61_000, 4096
	return first + int((spareFrom+spareCount.Add(1))%count)
}

// FindPorts finds ports for all nodes. It holds each port until all are found,
// so that no two nodes get the same port.
func FindPorts(base int) ([]portPair, error) {
	var held []interface{ Close() error }
	defer func() {
		for _, h := range held {
			_ = h.Close()
		}
	}()
	hold := func(port int) error {
		l, err := net.Listen("tcp", HostPort(port))
		if err != nil {
			return err
		}
		held = append(held, l)
		c, err := net.ListenPacket("udp", HostPort(port))
		if err == nil {
			held = append(held, c)
		}
		return err
	}
	find := func(offset int) (port int, err error) {
		if base != 0 {
			return base + offset, hold(base + offset)
		}
		for range 100 {
			port = sparePort()
			if err = hold(port); err == nil {
				break
			}
		}
		return port, err
	}
	var out []portPair
	for i := range Size {
		user, err := find(10 * i)
		if err != nil {
			return nil, err
		}
		mgmt, err := find(10*i + 1)
		if err != nil {
			return nil, err
		}
		out = append(out, portPair{user, mgmt})
	}
	return out, nil
}

// Run starts the nodes that are not running, and waits until all nodes form a healthy cluster.
func (f *Cluster) Run(ctx context.Context) error {
	for _, n := range f.Nodes {
		if n.Process != nil && !n.Process.Ended() {
			continue
		}
		if err := f.StartNode(n); err != nil {
			return err
		}
	}
	return f.WaitHealthy(ctx, FormTimeout)
}

func (f *Cluster) StartNode(n *Node) (err error) {
	n.Process, err = f.spawn.start(f.bin, n.Args, n.Log)
	return err
}

// WaitHealthy waits until the cluster is healthy and all nodes but the NonVoters vote. It
// fails at once if a process has exited.
func (f *Cluster) WaitHealthy(ctx context.Context, limit time.Duration) error {
	ctx, cancel := context.WithTimeoutCause(ctx, limit, fmt.Errorf("the cluster was not healthy within %s", limit))
	defer cancel()
	last := errors.New("no response")
	size := Size // each cell has that many voters; callers may have appended nodes of the first cell
	nonVoters := 0
	for _, n := range f.Nodes {
		if n.NonVoter {
			nonVoters++
		} else if n.Cell != "" {
			size++
		}
	}
	for {
		for _, n := range f.Nodes {
			if n.Process == nil || n.Process.Ended() {
				return fmt.Errorf("node %s ended: %s", n.Name, n.ExitReason())
			}
		}
		st, err := f.Status(ctx)
		switch {
		case err == nil && st.NodesHealthy && len(st.Nodes) == size+nonVoters && countVoters(st) == size:
			return nil
		case err == nil:
			last = errors.New(st.WhyUnhealthy(size + nonVoters))
		case ctx.Err() == nil:
			last = err
		}
		select {
		case <-ctx.Done():
			return fmt.Errorf("%w: %w", context.Cause(ctx), last)
		case <-time.After(healthPollEvery):
		}
	}
}

// Balance gives each cell its share of the sessions, and waits until they have moved.
func (f *Cluster) Balance(ctx context.Context) error {
	for begun := false; ; {
		var cells admin.CellsStatus
		call, cancel := context.WithTimeout(ctx, AdminTimeout)
		err := f.WithAdmin(call, func(ctx context.Context, a *admin.Client) (err error) {
			if !begun {
				if err := a.BalanceCells(ctx); err != nil {
					return err
				}
			}
			begun = true
			cells, err = a.Cells(ctx)
			return err
		})
		cancel()
		if cells.Settled || err != nil && !IsUnreachable(err) && !baton.CodeOf(err).Retryable() {
			return err
		}
		select {
		case <-ctx.Done():
			return errors.Join(fmt.Errorf("the cells are not balanced: %s: %w", cells.Obstacles(), ctx.Err()), err)
		case <-time.After(healthPollEvery):
		}
	}
}

func countVoters(st admin.Status) int {
	n := 0
	for _, e := range st.Nodes {
		if e.Voter {
			n++
		}
	}
	return n
}

// ExitReason returns the end of the node's log, or its exit error.
func (n *Node) ExitReason() string {
	if n.Process == nil {
		return "never started"
	}
	if t := n.Process.Tail(3); t != "" {
		return t
	}
	return fmt.Sprint(n.Process.err)
}

const (
	// AdminTimeout is the timeout of one admin request.
	AdminTimeout = 5 * time.Second
	// healthPollEvery is how often WaitHealthy polls the cluster's status.
	healthPollEvery = 100 * time.Millisecond
)

// IsUnreachable reports whether err means that no node could serve the request.
func IsUnreachable(err error) bool {
	switch baton.CodeOf(err).String() {
	case "unavailable", "not_leader", "deadline_exceeded":
		return true
	}
	return errors.Is(err, context.DeadlineExceeded)
}

// WithAdmin calls fn with an admin client, which is reused until it fails.
func (f *Cluster) WithAdmin(ctx context.Context, fn func(context.Context, *admin.Client) error) error {
	a, err := f.dialAdmin(ctx)
	if err != nil {
		return err
	}
	if err = fn(ctx, a); err != nil && IsUnreachable(err) {
		f.dropAdmin(a)
	}
	return err
}

// dropAdmin closes an admin client, so that the next request dials again.
func (f *Cluster) dropAdmin(a *admin.Client) {
	f.mu.Lock()
	if f.admin == a {
		f.admin = nil
	}
	f.mu.Unlock()
	if a != nil {
		// Concurrent calls on this client fail, and are retried.
		_ = a.Close()
	}
}

// SetUnreachable sets whether admin requests skip a node. A stopped process would
// accept a request and never respond.
func (f *Cluster) SetUnreachable(name string, unreachable bool) {
	f.mu.Lock()
	f.unreachable[name] = unreachable
	a := f.admin
	f.mu.Unlock()
	if unreachable {
		f.dropAdmin(a)
	}
}

func (f *Cluster) dialAdmin(ctx context.Context) (*admin.Client, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.admin != nil {
		return f.admin, nil
	}
	var addrs []string
	for _, n := range f.Nodes {
		if !f.unreachable[n.Name] {
			addrs = append(addrs, n.Mgmt)
		}
	}
	a, err := admin.Dial(ctx, admin.Config{Addrs: addrs, PKI: f.PKI})
	if err == nil {
		f.admin = a
	}
	return a, err
}

// Status returns the cluster's status from any node.
func (f *Cluster) Status(ctx context.Context) (st admin.Status, err error) {
	ctx, cancel := context.WithTimeout(ctx, AdminTimeout)
	defer cancel()
	err = f.WithAdmin(ctx, func(ctx context.Context, a *admin.Client) (err error) {
		st, err = a.Status(ctx)
		return err
	})
	return st, err
}

// Node returns the node with that name, or nil.
func (f *Cluster) Node(name string) *Node {
	for _, n := range f.Nodes {
		if n.Name == name {
			return n
		}
	}
	return nil
}

// UserAddrs lists the user addresses, node i's first.
func (f *Cluster) UserAddrs(i int) []string {
	var out []string
	for k := range f.Nodes {
		out = append(out, f.Nodes[(i+k)%len(f.Nodes)].User)
	}
	return out
}

func (f *Cluster) MgmtAddrs() []string {
	var out []string
	for _, n := range f.Nodes {
		out = append(out, n.Mgmt)
	}
	return out
}

// Stop stops all nodes: with SIGTERM if graceful is set, otherwise with
// SIGKILL.
func (f *Cluster) Stop(graceful bool) {
	var g errgroup.Group
	for _, n := range f.Nodes {
		if n.Process == nil {
			continue
		}
		g.Go(func() error {
			if graceful {
				_ = n.Process.Signal(syscall.SIGCONT)
				_ = n.Process.Terminate(TerminateTimeout)
				return nil
			}
			n.Process.Kill()
			return nil
		})
	}
	_ = g.Wait()
}

// CPUExcept returns the processor time used so far by all running nodes except
// skip.
func (f *Cluster) CPUExcept(skip *Node) (sum time.Duration) {
	for _, n := range f.Nodes {
		if n != skip && n.Process != nil && !n.Process.Ended() {
			sum += n.Process.CPU()
		}
	}
	return sum
}

// CPU returns the processor time used by the nodes that have exited.
func (f *Cluster) CPU() time.Duration {
	var sum time.Duration
	for _, n := range f.Nodes {
		if n.Process != nil && n.Process.Ended() && n.Process.cmd.ProcessState != nil {
			sum += n.Process.cmd.ProcessState.UserTime() + n.Process.cmd.ProcessState.SystemTime()
		}
	}
	return sum
}

// KeepDir prevents Close from removing the directory with data and logs.
func (f *Cluster) KeepDir() { f.tempDir = false }

// Close kills the running nodes and removes the directory if New created a
// temporary one. It may be called repeatedly.
func (f *Cluster) Close() {
	f.mu.Lock()
	if f.admin != nil {
		_ = f.admin.Close()
		f.admin = nil
	}
	f.mu.Unlock()
	f.killSupervisors()
	f.Stop(false)
	f.spawn.close()
	if f.proxies != nil {
		f.proxies.Close()
	}
	if f.tempDir {
		_ = os.RemoveAll(f.Dir)
	}
}

// killSupervisors suspends the running nodes, so that they start no new supervisor, and kills their supervisors. Those
// would otherwise outlive the cluster by a second, while they try to report the end of their nodes.
func (f *Cluster) killSupervisors() {
	for _, n := range f.Nodes {
		if n.Process != nil && !n.Process.Ended() {
			_ = n.Process.Signal(syscall.SIGSTOP)
			KillChildren(n.Process.PID())
		}
	}
}
