package server

import (
	"runtime"
	"time"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/internal/worker"
	"github.com/baton-cluster/baton/rpcnet"
	"github.com/baton-cluster/baton/store"
)

const (
	// stormMin is how many connections may come to the other nodes at once.
	stormMin = 256
	// arrivalsPerProcessor is how many returning clients a node gets each second for
	// each of its processors. With their first requests they cost it about a tenth of
	// its time: it has its own clients to serve, and may share its processors. Clients
	// that time out retry, so admitting too many costs more than admitting too few. The
	// upper bound is arrivalsMax, half of what a node can take.
	arrivalsPerProcessor = 60
	arrivalsMax          = rpcnet.HandshakesPerSecondMaxDefault / 2
	// listenersPerProcessor is the same for listeners. Their return takes no log entry.
	listenersPerProcessor = 500
	// spreadMax bounds how long clients stay away.
	spreadMax = time.Minute
)

// processors is how many the program had when it started: it may use fewer while there is
// little to do.
var processors = runtime.GOMAXPROCS(0)

// spread returns over how much time this node's clients should spread their reconnects to
// the others when it dies. Members do not wait for listeners, which may all go to one node.
func (n *Node) spread() (s worker.Spread) {
	if !n.serves.Load() {
		return s
	}
	members, listeners := n.server.Attached()
	if members > stormMin {
		arrivals := min(arrivalsMax, arrivalsPerProcessor*processors) // the others are taken to be alike
		s.Members = min(time.Duration(members)*time.Second/time.Duration(arrivals*max(1, otherWorkers(n.cluster.FSM().View, n.id))), spreadMax)
	}
	if s.Listeners = s.Members; listeners > stormMin {
		arrivals := min(arrivalsMax, listenersPerProcessor*processors)
		s.Listeners = min(s.Members+time.Duration(listeners)*time.Second/time.Duration(arrivals), spreadMax)
	}
	return s
}

// otherWorkers returns how many other nodes take sessions.
func otherWorkers(view func(func(*store.Store)), self string) (others int) {
	view(func(st *store.Store) {
		for _, r := range st.Workers() {
			if r.GetId() != self && r.GetState() == wire.WorkerState_WORKER_STATE_ACTIVE {
				others++
			}
		}
	})
	return others
}
