package server

import (
	"context"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/internal/measure/meter"
	"github.com/baton-cluster/baton/server/internal/history"
	"github.com/baton-cluster/baton/store/state"
)

// openHistory constructs the meter, and the history that stores its figures. The history closes
// after the worker has stopped, so that it has the calls that the stop cut off.
func (n *Node) openHistory(context.Context) error {
	n.meter = meter.New()
	n.history = history.New(history.Config{
		Dir: n.cfg.Data, Name: n.cfg.Name, Version: n.cfg.Version, Meter: n.meter, Clock: n.cfg.Clock, Log: n.cfg.Log,
		Failovers: func() []admin.Failover { return n.operator.Failovers() },
		Vacancies: n.cluster.Vacancies, TakeLastRenewal: n.cluster.TakeLastRenewal,
	})
	view := n.cluster.FSM().View
	n.history.ObserveWorkers(view, true)
	n.cluster.FSM().Subscribe(func(_ uint64, events []state.Event) {
		for _, e := range events {
			if e.Kind == state.EventWorker || e.Kind == state.EventRestored {
				n.history.ObserveWorkers(view, e.Kind == state.EventRestored)
			}
		}
	})
	n.cluster.Reclaimer.OnErase(func(index uint64) error {
		return n.history.Erase(index, func(id string) (exists bool) {
			n.cluster.FSM().View(func(st *state.Reader) { exists = st.HasSession(id) })
			return exists
		})
	})
	var stop history.Stop
	n.onClose.add(func() {
		if n.serves.Load() {
			stop = n.departure.DescribeStop(n.Err())
		}
	})
	n.afterClose.add(func() { n.history.Close(stop) })
	return nil
}
