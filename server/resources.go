package server

import (
	"context"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/internal/node/resources"
	"github.com/baton-cluster/baton/internal/raft/raftlog"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store"
)

func (c *Config) memory() resources.Memory { return resources.Memory(c.MemoryLimit) }
func (c *Config) disk() resources.Disk     { return resources.Disk(raftlog.DiskBytes(c.Data)) }

// watchResources warns if the node's memory is too small for the cluster's byte budget, and begins to watch its disk.
func (n *Node) watchResources(context.Context) error {
	if s := n.storage(); s.MemoryBytes != 0 && s.MemoryBytes < s.MemoryNeededBytes {
		n.cfg.Log.Warn("this node's memory is too small for the cluster's byte budget: give it more, or see `baton limits set byte-budget`",
			"memory_bytes", s.MemoryBytes, "needed_bytes", s.MemoryNeededBytes)
	}
	watch := &resources.DiskWatch{
		Reserve: n.cfg.disk().Reserve(), Free: func() (uint64, error) { return raftlog.FreeBytes(n.cfg.Data) },
		Self: n.workerAsOwner, View: n.cluster.FSM().View, Propose: n.cluster.ProposeWait, Clock: n.cfg.Clock, Log: n.cfg.Log,
	}
	n.spawn(func() { watch.Run(n.ctx) })
	return nil
}

func (n *Node) storage() admin.Storage {
	db := n.cluster.DatabaseStats()
	s := admin.Storage{DatabaseBytes: db.DiskBytes, MemoryBytes: n.cfg.MemoryLimit, Repairs: db.Scrub.Repairs, Damage: db.Scrub.Problem}
	s.DiskFreeBytes, _ = raftlog.FreeBytes(n.cfg.Data)
	n.cluster.FSM().View(func(st *store.Reader) {
		s.DiskLow, s.MemoryNeededBytes = st.HasLowDisk(n.id), n.cfg.memory().Needed(st.Cluster().GetByteBudget())
	})
	return s
}

// workerAsOwner names the worker's present incarnation.
func (n *Node) workerAsOwner() *wire.Owner {
	return &wire.Owner{Worker: n.id, Incarnation: n.worker.Incarnation()}
}
