package server

import (
	"runtime"
	"time"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/rpcnet"
	"github.com/baton-cluster/baton/store/state"
	"github.com/baton-cluster/baton/worker"
)

const (
	// stormMin is the number of clients up to which all may reconnect at once
	// after this node dies.
	stormMin = 256
	// arrivalsPerProcessor is how many reconnecting clients a node should receive
	// per second and processor. With their first requests they cost about a tenth
	// of its CPU time; it has its own clients to serve, and may share its
	// processors. Clients that time out retry, so admitting too many costs more
	// than admitting too few. The upper bound is arrivalsMax, half of a node's
	// limit on handshakes.
	arrivalsPerProcessor = 60
	arrivalsMax          = rpcnet.HandshakesPerSecondMaxDefault / 2
	// listenersPerProcessor is arrivalsPerProcessor for listeners, whose
	// reconnect needs no log entry.
	listenersPerProcessor = 500
	// spreadMax bounds how long clients delay their reconnect.
	spreadMax = time.Minute
)

// processors is GOMAXPROCS at the start of the program.
var processors = runtime.GOMAXPROCS(0)

// reconnectSpread returns the time over which this node's clients should spread
// their reconnects to other nodes if it dies. Attached clients go first;
// listeners, which may all reconnect to one node, get a longer window.
func (n *Node) reconnectSpread() (s worker.Spread) {
	if !n.serves.Load() {
		return s
	}
	members, listeners := n.server.AttachedConnCounts()
	if members > stormMin {
		arrivals := min(arrivalsMax, arrivalsPerProcessor*processors) // assume that the other nodes have as many processors
		s.Members = min(
			time.Duration(members)*time.Second/time.Duration(arrivals*max(1, countOtherWorkers(n.cluster.FSM().View, n.id))),
			spreadMax,
		)
	}
	s.Listeners = s.Members
	if listeners > stormMin {
		arrivals := min(arrivalsMax, listenersPerProcessor*processors)
		s.Listeners = min(s.Members+time.Duration(listeners)*time.Second/time.Duration(arrivals), spreadMax)
	}
	return s
}

// countOtherWorkers returns how many other nodes accept sessions.
func countOtherWorkers(view func(func(*state.Reader)), self string) (others int) {
	view(func(st *state.Reader) {
		for _, r := range st.Workers() {
			if r.GetId() != self && r.GetState() == wire.WorkerState_WORKER_STATE_ACTIVE {
				others++
			}
		}
	})
	return others
}
