package cells

import (
	"context"
	"crypto/rand"
	"crypto/tls"
	"fmt"
	"log/slog"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/lab/memlog"
	"github.com/baton-cluster/baton/migrate"
	"github.com/baton-cluster/baton/rpcnet"
	"github.com/baton-cluster/baton/rpcnet/peer"
	"github.com/baton-cluster/baton/store/state"
)

// testCell is a log in memory and its nodes. The first node leads. It lives in a synctest bubble.
type testCell struct {
	takenBytes atomic.Uint64 // of its disks

	*memlog.Log
	t     *testing.T
	id    uint32
	began time.Time
	nodes []*testNode
	tasks Tasks
}

// testNode has a real Client and real Peers, and no worker.
type testNode struct {
	starting atomic.Bool
	*Client
	cell   *testCell
	owner  *wire.Owner
	addr   string
	peers  *peer.Peers
	frozen readGate // while it is shut, the node reads nothing
	serves atomic.Bool
}

// newCells returns a cluster of two cells of the given size that know each other. The first cell has all slots.
func newCells(t *testing.T, size int) (first, second *testCell) {
	first, second = newCell(t), newCell(t)
	first.must(
		&wire.Command{
			Kind: &wire.Command_InitCluster{InitCluster: &wire.InitCluster{ClusterId: []byte("c"), FeatureLevel: wire.FeatureLevel}},
		},
	)
	added := first.must(&wire.Command{Kind: &wire.Command_AddCell{AddCell: &wire.AddCell{Name: "second", LogId: []byte("2")}}})
	second.id = added.GetCell()
	second.must(&wire.Command{Kind: &wire.Command_InitCluster{InitCluster: &wire.InitCluster{
		ClusterId: []byte(
			"c",
		),
		FeatureLevel: wire.FeatureLevel,
		Cell:         &wire.NewCell{Id: second.id, Name: "second", LogId: []byte("2"), Epochs: added.GetEpoch()},
	}}})
	network := pipeNetwork{nodes: map[string]*testNode{}}
	for range size {
		first.addNode(network)
		second.addNode(network)
	}
	first.must(copyCommand(&wire.CopyRoster{Records: []*wire.CellRecord{second.record()}}))
	second.must(copyCommand(&wire.CopyRoster{Records: []*wire.CellRecord{first.record()}}))
	return first, second
}

func newCell(t *testing.T) *testCell {
	c := &testCell{t: t, began: time.Now()}
	c.Log = memlog.New(memlog.Config{Stamp: func() (uint64, int64) { return c.timeUS(), time.Now().UnixMicro() }})
	t.Cleanup(c.Log.Close)
	return c
}

func (c *testCell) timeUS() uint64 { return uint64(time.Since(c.began).Microseconds()) }

func (c *testCell) must(cmd *wire.Command) *wire.Result {
	c.t.Helper()
	res := c.Commit(cmd)[0]
	if res.GetCode() != wire.Code_OK {
		c.t.Fatalf("%v: %v", cmd, res.GetCode())
	}
	return res
}

func (c *testCell) record() (r *wire.CellRecord) {
	c.View(func(st *state.Reader) { r = proto.CloneOf(st.Cells().Record(c.id)) })
	return r
}

func (c *testCell) addNode(network pipeNetwork) {
	id := fmt.Sprintf("c%dn%d", c.id, len(c.nodes))
	endpoint := &wire.Endpoint{Host: id, UserPort: 1, MgmtPort: 2}
	res := c.must(
		&wire.Command{
			Kind: &wire.Command_RegisterWorker{
				RegisterWorker: &wire.RegisterWorker{Id: id, Name: id, Nonce: []byte(rand.Text()), Endpoint: endpoint},
			},
		},
	)
	services := peer.NewServices()
	n := &testNode{cell: c, owner: &wire.Owner{Worker: id, Incarnation: res.GetEpoch()}, addr: endpoint.MgmtAddr()}
	n.peers = peer.New(peer.Config{Self: id, Services: services, Network: network, TLS: &tls.Config{}})
	n.serves.Store(true)
	n.Client = NewClient(Config{
		Self:       id,
		Log:        nodeLog{n},
		View:       c.View,
		Peers:      n.peers,
		Services:   services,
		Clock:      bubbleClock{began: c.began},
		Logger:     slog.New(slog.DiscardHandler),
		CheckReady: n.checkReady,
		Serves:     n.serves.Load,
		SpareBytes: func(context.Context) uint64 { return 1<<40 - c.takenBytes.Load() },
	})
	MethodLocate.Register(services, func(context.Context, *wire.LocateReq) (*wire.LocateResp, error) {
		return &wire.LocateResp{Location: &wire.Location{Owner: n.owner}}, nil
	})
	c.nodes, network.nodes[n.addr] = append(c.nodes, n), n
	c.t.Cleanup(func() {
		n.frozen.open()
		n.Client.Close()
		n.peers.Close()
	})
}

func (n *testNode) checkReady() error {
	if n.starting.Load() {
		return wire.Errorf(wire.Code_NOT_LEADER, "the node is starting")
	}
	return nil
}

// lead runs a Leader on the cell's first node, until stop is called or the test ends.
func (c *testCell) lead() (stop func()) {
	l := NewLeader(c.nodes[0].Client, idleMover{c}, c.tasks)
	c.Subscribe(l.Observe)
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() { l.Run(ctx) })
	stop = func() {
		cancel()
		running.Wait()
	}
	c.t.Cleanup(stop)
	return stop
}

// bubbleClock begins with its test, as a node's clock begins with its process.
type bubbleClock struct {
	env.OSClock
	began time.Time
}

func (c bubbleClock) Now() time.Duration { return time.Since(c.began) }

// nodeLog implements Log.
type nodeLog struct{ n *testNode }

func (l nodeLog) ProposeWait(ctx context.Context, cmds ...*wire.Command) ([]*wire.Result, error) {
	return l.n.cell.ProposeWait(ctx, cmds...)
}
func (l nodeLog) IsLeader() bool    { return l.n == l.n.cell.nodes[0] }
func (l nodeLog) LogTimeUS() uint64 { return l.n.cell.timeUS() }
func (l nodeLog) Leader() (id, addr string) {
	leader := l.n.cell.nodes[0]
	return leader.owner.GetWorker(), leader.addr
}

// idleMover implements Director for sessions without clients: it proposes what their owner would.
type idleMover struct{ c *testCell }

func (idleMover) Migrate(context.Context, migrate.Request) (migrate.Report, error) {
	return migrate.Report{}, wire.Errorf(wire.Code_INTERNAL, "all sessions of this test are idle")
}

func (m idleMover) MoveIdle(ctx context.Context, sessions []state.Summary, targets []*wire.Owner, by string) ([]string, error) {
	cmd := &wire.MoveIdle{Source: sessions[0].Owner, Targets: targets[:1], By: by, Number: m.c.Index()}
	for _, s := range sessions {
		cmd.Moves = append(cmd.Moves, &wire.PlannedMove{Session: s.ID, Epoch: s.Epoch})
	}
	_, err := m.c.ProposeWait(ctx, &wire.Command{Kind: &wire.Command_MoveIdle{MoveIdle: cmd}})
	return nil, err
}

// pipeNetwork connects nodes by pipes, without cryptography.
type pipeNetwork struct {
	env.Network
	rpcnet.Carrier
	nodes map[string]*testNode // by management address
}

func (p pipeNetwork) Dial(_ context.Context, addr string) (net.Conn, error) {
	near, far := net.Pipe()
	n := p.nodes[addr]
	go n.peers.Serve(pipeConn{far, &n.frozen})
	return near, nil
}

func (pipeNetwork) SecureClient(raw net.Conn, _ *tls.Config) rpcnet.SecureConn {
	return pipeConn{raw, &readGate{}}
}

type pipeConn struct {
	net.Conn
	frozen *readGate
}

func (c pipeConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	c.frozen.pass()
	return n, err
}

func (pipeConn) HandshakeContext(context.Context) error { return nil }
func (pipeConn) ConnectionState() tls.ConnectionState   { return tls.ConnectionState{} }
func (c pipeConn) NetConn() net.Conn                    { return c.Conn }

// readGate is open at first.
type readGate struct{ opened atomic.Pointer[chan struct{}] }

func (g *readGate) shut() { g.opened.Store(new(make(chan struct{}))) }

func (g *readGate) open() {
	if ch := g.opened.Swap(nil); ch != nil {
		close(*ch)
	}
}

func (g *readGate) pass() {
	if ch := g.opened.Load(); ch != nil {
		<-*ch
	}
}
