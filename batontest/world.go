package batontest

import (
	"context"
	"crypto/rand"
	"io"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/baton-cluster/baton/internal/lab/memlog"
	"github.com/baton-cluster/baton/internal/leader/director"
	"github.com/baton-cluster/baton/internal/net/memnet"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/internal/worker/backend"
	"github.com/baton-cluster/baton/internal/worker/muxparts"
	"github.com/baton-cluster/baton/server"
	"github.com/baton-cluster/baton/store"
)

// world holds the parts of a cluster. One director runs beside the nodes, and never crashes.
type world struct {
	id       []byte
	newMux   func() *server.Mux
	clock    *nodeClock
	logger   *slog.Logger
	network  memnet.Network
	log      *memlog.Log
	director *director.Director
	cancel   context.CancelFunc
	jobs     sync.WaitGroup
	extra    *node // the back end's node; nil until it is needed

	mu      sync.Mutex
	nodes   [3]*node // the latest run of each node
	started []*node  // all runs of all nodes
}

func newWorld(newMux func() *server.Mux, output io.Writer) *world {
	w := &world{
		id:     []byte(rand.Text()[:wire.IDBytes]),
		newMux: newMux,
		logger: slog.New(slog.NewTextHandler(output, &slog.HandlerOptions{Level: slog.LevelWarn})),
	}
	w.clock = &nodeClock{bubbleClock: bubbleClock{time.Now()}, activity: make(chan struct{}, 1)}
	w.log = newLog(w.clock)
	w.director = director.NewDirector(director.DirectorConfig{
		View:       w.log.View,
		Propose:    w.log.Propose,
		NowUS:      w.clock.logTimeUS,
		Clock:      w.clock,
		Rand:       rand.Reader,
		ClusterID:  w.clusterID,
		Self:       "director",
		Alive:      func(id string) (alive, known bool) { return !w.hasCrashed(id), true },
		Call:       w.directorCalls(),
		Fencing:    fencing{w},
		ExpiryHook: muxparts.Of(newMux()).App.Hooks().Expiry,
	})
	w.log.Subscribe(func(events []store.Event) {
		if len(events) > 0 {
			w.director.RequestScan()
		}
	})
	_, _ = w.commit(
		&wire.Command{Kind: &wire.Command_InitCluster{InitCluster: &wire.InitCluster{ClusterId: w.id, FeatureLevel: wire.FeatureLevel}}},
	)
	ctx, cancel := context.WithCancel(context.Background())
	w.cancel = cancel
	w.jobs.Go(func() { w.director.Run(ctx) })
	w.jobs.Go(func() { w.clock.pausePollsWhileIdle(ctx, w.untilDeadline) })
	return w
}

func (w *world) clusterID() []byte { return w.id }

// startNode starts node i, for the first time or after a crash.
func (w *world) startNode(i int) error {
	n, err := newNode(w, i, muxparts.Of(w.newMux()))
	if err != nil {
		return err
	}
	w.mu.Lock()
	w.nodes[i], w.started = n, append(w.started, n)
	w.mu.Unlock()
	return n.serveClients()
}

// backend returns the Caller of a further node, which drains so that it gets no session.
func (w *world) backend() (*backend.Caller, error) {
	if w.extra != nil {
		return w.extra.backend, nil
	}
	n, err := newNode(w, len(w.nodes), muxparts.Of(w.newMux()))
	if err != nil {
		return nil, err
	}
	w.mu.Lock()
	w.extra, w.started = n, append(w.started, n)
	w.mu.Unlock()
	_, err = w.commit(&wire.Command{Kind: &wire.Command_SetWorkerState{SetWorkerState: &wire.SetWorkerState{
		Id: nodeName(n.index), State: wire.WorkerState_WORKER_STATE_DRAINING,
	}}})
	return n.backend, err
}

// node returns the latest run of node i, or nil.
func (w *world) node(i int) *node {
	w.mu.Lock()
	defer w.mu.Unlock()
	if i < 0 || i >= len(w.nodes) {
		return nil
	}
	return w.nodes[i]
}

func (w *world) hasCrashed(name string) bool {
	n := w.node(nodeIndex(name))
	return n != nil && n.crashed.Load()
}

func (w *world) allStarted() []*node {
	w.mu.Lock()
	defer w.mu.Unlock()
	return slices.Clone(w.started)
}

// lingerTime is the virtual time that goroutines of the application get to end after the test.
const lingerTime = time.Hour

func (w *world) close() {
	w.cancel()
	for _, n := range w.allStarted() {
		n.stop()
	}
	time.Sleep(lingerTime)
	for _, n := range w.allStarted() {
		n.wait()
	}
	w.jobs.Wait()
	w.log.Close()
}
