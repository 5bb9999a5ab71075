package server

import (
	"cmp"
	"context"

	"github.com/baton-cluster/baton/cluster/roster"
	"github.com/baton-cluster/baton/store/state"
	"github.com/baton-cluster/baton/worker/app"
	"github.com/baton-cluster/baton/worker/handler"
	"github.com/baton-cluster/baton/worker/room"
	"github.com/baton-cluster/baton/worker/task"
)

// openApps constructs the pool of apps, if the node has a web port. It returns the worker's
// application, its handlers of signals, and the runner of the apps' tasks or nil.
func (n *Node) openApps() (handler.Application, room.Handlers, task.Apps) {
	if n.cfg.Web == nil {
		return n.mux.App, n.mux.Signals, nil
	}
	view, scheme := n.cluster.FSM().View, "http://"
	if n.cfg.Web.CertFile != "" {
		scheme = "https://"
	}
	n.apps = app.NewPool(app.Config{
		Self: n.cfg.Name, View: view, Gate: n.gate, FindToken: n.findAPIToken, Log: n.cfg.Log, HandlerTimeout: n.cfg.HandlerTimeout,
		Tuning:     n.tuning(),
		ChargeTime: n.callers.ChargeAppTime, Clock: n.cfg.Clock,
		Nodes: func() (nodes []app.Node) {
			view(func(st *state.Reader) { nodes = listWebPorts(st, scheme) })
			return nodes
		},
		// The worker and the back end are constructed later, and before the first app connects.
		Rooms: func() []*room.Room { return n.worker.OccupiedRooms() },
		Call: func(ctx context.Context, session, method string, payload []byte) ([]byte, error) {
			return n.backend.Call(ctx, session, method, payload)
		},
	})
	n.onClose.add(n.apps.Close)
	return app.Router{Application: n.mux.App, Pool: n.apps}, app.SignalRouter{Pool: n.apps, Own: n.mux.Signals}, n.apps
}

// reportApps begins to report the node's apps to the log, if it has a web port.
func (n *Node) reportApps(context.Context) error {
	if n.apps != nil {
		n.spawn(func() { n.apps.Report(n.ctx, n.workerAsOwner, n.cluster.ProposeWait) })
	}
	return nil
}

// listWebPorts returns the web ports of the workers of all cells. It includes fenced workers, so that an app
// reconnects to a restarted node before that node gets sessions.
func listWebPorts(st *state.Reader, scheme string) (nodes []app.Node) {
	for _, w := range append(st.Workers(), roster.ListForeignWorkers(st)...) {
		e := w.GetEndpoint()
		nodes = append(nodes, app.Node{Name: w.GetName(), URL: cmp.Or(e.GetWebUrl(), scheme+e.UserAddr())})
	}
	return nodes
}
