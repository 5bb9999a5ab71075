package server

import (
	"context"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/internal/measure/meter"
	"github.com/baton-cluster/baton/internal/observe/journal"
	"github.com/baton-cluster/baton/store"
)

// openJournal constructs the meter, and the journal that stores its figures. The journal closes
// after the worker has stopped, so that it has the calls that the stop cut off.
func (n *Node) openJournal(context.Context) error {
	n.meter = meter.New()
	n.journal = journal.New(journal.Config{
		Dir: n.cfg.Data, Name: n.cfg.Name, Version: n.cfg.Version, Meter: n.meter, Clock: n.cfg.Clock, Log: n.cfg.Log,
		Failovers: func() []admin.Failover { return n.operator.Failovers() },
	})
	n.cluster.Reclaimer.OnErase(func(index uint64) error {
		return n.journal.Erase(index, func(id string) (exists bool) {
			n.cluster.FSM().View(func(st *store.Reader) { exists = st.HasSession(id) })
			return exists
		})
	})
	var stop journal.Stop
	n.onClose.add(func() {
		if n.serves.Load() {
			stop = n.departure.DescribeStop(n.Err())
		}
	})
	n.afterClose.add(func() { n.journal.Close(stop) })
	return nil
}
