package batontest

import (
	"context"
	"crypto/rand"
	"crypto/tls"
	"fmt"
	"sync/atomic"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/baton-cluster/baton/internal/lab/memlog"
	"github.com/baton-cluster/baton/internal/net/memnet"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/internal/worker"
	"github.com/baton-cluster/baton/internal/worker/backend"
	"github.com/baton-cluster/baton/internal/worker/handler"
	"github.com/baton-cluster/baton/internal/worker/muxparts"
	"github.com/baton-cluster/baton/internal/worker/task"
	"github.com/baton-cluster/baton/migrate"
	"github.com/baton-cluster/baton/rpcnet"
	"github.com/baton-cluster/baton/server"
	"github.com/baton-cluster/baton/store"
)

const firstPort = 7400

func nodeName(i int) string { return fmt.Sprint("n", i+1) }
func nodeAddr(i int) string { return fmt.Sprint(memnet.Host, ":", firstPort+i) }

// nodeIndex returns the index of the node with that name, or -1.
func nodeIndex(name string) int {
	var number int
	_, _ = fmt.Sscanf(name, "n%d", &number)
	return number - 1
}

// node is one run of a node's process.
type node struct {
	world       *world
	index       int
	incarnation uint64
	crashed     atomic.Bool

	ctx     context.Context // ends when the node stops
	cancel  context.CancelFunc
	replica *memlog.Replica
	worker  *worker.Worker
	tasks   *task.Runner
	backend *backend.Caller
	server  *rpcnet.Server // nil for the back end's node
}

// newNode registers a node, and constructs its parts as server.Node does. It does not serve clients yet.
func newNode(w *world, index int, parts muxparts.Parts) (*node, error) {
	n, name := &node{world: w, index: index}, nodeName(index)
	var predecessor uint64
	w.log.View(func(st *store.Reader) { predecessor = st.Worker(name).GetIncarnation() })
	res, err := w.commit(&wire.Command{Kind: &wire.Command_RegisterWorker{RegisterWorker: &wire.RegisterWorker{
		Id: name, Name: name, Nonce: []byte(rand.Text()), Predecessor: predecessor, StateVersion: parts.App.Hooks().StateVersion,
		Endpoint: &wire.Endpoint{Host: memnet.Host, UserPort: n.info().GetUserPort(), MgmtPort: n.info().GetUserPort()},
	}}})
	if err != nil {
		return nil, err
	}
	n.incarnation, n.replica = res.GetEpoch(), w.log.NewReplica(0)
	n.ctx, n.cancel = context.WithCancel(context.Background())
	log := w.logger.With("node", name)
	n.tasks = task.NewRunner(task.Config{
		Tasks: parts.Tasks, View: n.replica.View, Clock: w.clock, Log: log,
		Query: func(ctx context.Context, session, method string, payload []byte) ([]byte, error) {
			return n.backend.Query(ctx, session, method, payload)
		},
		Call: func(ctx context.Context, session, method string, payload []byte) ([]byte, error) {
			return n.backend.Call(ctx, session, method, payload)
		},
	})
	n.worker = worker.New(worker.Config{
		ID: name, Self: n.info, ClusterID: w.clusterID, Log: n, View: n.replica.View, Peers: peers{w}, App: crashingApp{parts.App, n},
		Clock: w.clock, Rand: rand.Reader, Seals: seals{}, Logger: log, LogTime: w.clock.logTimeUS, Tasks: n.tasks,
		HandlerTimeout: server.HandlerTimeoutDefault, StallAfter: 10 * 365 * 24 * time.Hour, // this log never stalls
		WaitApplied: n.replica.WaitApplied, CatchUp: n.replica.CatchUp, Signals: parts.Signals,
		Lease: func(uint64) (time.Duration, bool) { return time.Minute, n.ctx.Err() == nil }, // only a crashed node is fenced
		SignPass: func(_ string, _ []byte, grant *wire.Grant) []byte {
			pass, _ := proto.Marshal(grant)
			return pass
		},
	})
	n.backend = backend.New(
		n.ctx,
		backend.Config{
			ID:     name,
			Worker: n.worker.Backend(),
			Router: n.worker.Router(),
			Peers:  ownerCalls{w, name},
			Clock:  w.clock,
			Rand:   rand.Reader,
			Log:    log,
		},
	)
	n.replica.Subscribe(func(events []store.Event) {
		if len(events) > 0 && n.ctx.Err() == nil {
			n.worker.Observe(events)
		}
	})
	n.worker.SetIncarnation(n.incarnation)
	return n, nil
}

func (n *node) info() *wire.NodeInfo {
	return &wire.NodeInfo{Id: nodeName(n.index), Name: nodeName(n.index), Host: memnet.Host, UserPort: uint32(firstPort + n.index)}
}

// serveClients opens the node's user port.
func (n *node) serveClients() error {
	w := n.world
	packet, err := w.network.ListenPacket(nodeAddr(n.index))
	if err != nil {
		return err
	}
	n.server, err = rpcnet.NewServer(rpcnet.ServerConfig{
		Packet: packet, Network: &w.network, TLS: &tls.Config{NextProtos: []string{rpcnet.ALPNUser}}, Clock: w.clock, Log: w.logger,
		Hello: func() *wire.HelloOK {
			return &wire.HelloOK{Version: wire.Version, ClusterId: w.id, Self: n.info()}
		},
		Serve: func(st *rpcnet.Stream, first *wire.ClientFrame) {
			st.MarkAuthenticated()
			n.worker.Serve(st, first, worker.Admission{Grant: grantFor(first)})
		},
	})
	if err == nil {
		w.jobs.Go(func() { _ = n.server.Serve() })
	}
	return err
}

// grantFor accepts every client. Its credentials are its identity, and its pass is its last grant.
func grantFor(first *wire.ClientFrame) *wire.Grant {
	attach, grant := first.GetAttach(), &wire.Grant{}
	switch {
	case attach == nil:
		grant.Identity = string(first.GetOpen().GetCredentials())
	case attach.GetFresh() || len(attach.GetPass()) == 0:
		grant.Identity = string(attach.GetCredentials())
	default:
		_ = proto.Unmarshal(attach.GetPass(), grant) // SignPass wrote it
	}
	return grant
}

// Propose implements worker.Log. Commands of a crashed node do not reach the log.
func (n *node) Propose(cmds []*wire.Command, done func([]*wire.Result, error)) {
	if n.crashed.Load() {
		n.world.jobs.Go(func() { done(nil, wire.Errorf(wire.Code_SHUTTING_DOWN, "the node has crashed")) })
		return
	}
	n.world.log.Propose(cmds, done)
}

// crash cuts the node off, and then stops it.
func (n *node) crash() {
	n.crashed.Store(true)
	n.replica.Pause()
	n.world.network.Disconnect(firstPort + n.index)
	n.stop()
}

// stop ends the node's work, and does not wait for it.
func (n *node) stop() {
	n.tasks.Close()
	n.cancel()
	n.worker.Close()
}

// wait returns when the goroutines of a stopped node have ended.
func (n *node) wait() {
	if n.server != nil {
		_ = n.server.Close(n.ctx)
	}
	<-n.tasks.Idle()
	n.backend.Wait()
	n.worker.Wait()
}

// crashingApp skips the hook OnEnd after a crash, as the end of a process does.
type crashingApp struct {
	handler.Application
	node *node
}

func (a crashingApp) End(session string, why handler.EndReason) {
	if !a.node.crashed.Load() {
		a.Application.End(session, why)
	}
}

// seals implements worker.Seals with one fixed key.
type seals struct{}

func (seals) Newest() migrate.SealKey {
	return migrate.SealKey{Key: make([]byte, migrate.SealKeyBytes)}
}

func (s seals) SealKeyOf(uint64) (migrate.SealKey, bool) { return s.Newest(), true }
