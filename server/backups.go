package server

import (
	"cmp"
	"context"
	"io"
	"time"

	"github.com/baton-cluster/baton/internal/leader/autobackup"
	"github.com/baton-cluster/baton/internal/node/resources"
	"github.com/baton-cluster/baton/server/backup"
	"github.com/baton-cluster/baton/store"
)

// Backups configures backups on a schedule. The leader writes them, so every node that can vote
// needs the same settings. Config.BackupKeys encrypts them. [Restore] needs no other key of their cluster.
// With several cells, each cell's leader writes its own file, and all cells need the same target.
// A failed backup is retried, and reported in the log, the metrics and admin.Status.
type Backups struct {
	// To is required: a [backup.Folder], or a bucket of the package server/backup/s3.
	To backup.Target
	// Every is the time from the cluster's newest backup at To until the next, at least a
	// second. 0: an hour.
	Every time.Duration
	// Keep is how many of this cluster's backups remain at To after a new backup is complete.
	// 0: 24; negative: all.
	Keep int
	// Timeout bounds one attempt. 0: 30 minutes.
	Timeout time.Duration
}

// The defaults and bounds of Backups.
const (
	BackupEveryDefault   = time.Hour
	BackupEveryMin       = time.Second
	BackupKeepDefault    = 24
	BackupTimeoutDefault = 30 * time.Minute
)

func (b *Backups) isValid() bool {
	return b.To != nil && (b.Every == 0 || b.Every >= BackupEveryMin) && b.Timeout >= 0
}

// keepReserve is resources.KeepReserve for this node.
func (n *Node) keepReserve(w io.Writer, dir string) io.Writer {
	return resources.KeepReserve(w, dir, n.cfg.Data)
}

// scheduleBackups starts the scheduler, if backups are configured.
func (n *Node) scheduleBackups(context.Context) error {
	b := n.cfg.Backups
	if b == nil {
		return nil
	}
	n.backups = autobackup.New(autobackup.Config{
		Target: b.To, Every: cmp.Or(b.Every, BackupEveryDefault), Keep: cmp.Or(b.Keep, BackupKeepDefault), Timeout: cmp.Or(b.Timeout, BackupTimeoutDefault),
		Encrypted: len(n.cfg.BackupKeys) > 0, ClusterID: n.record.ClusterID(), Open: n.operator.OpenBackup, KeepReserve: n.keepReserve,
		Wall: n.wall, Clock: n.cfg.Clock, Log: n.cfg.Log,
		Cells: func() (own string, all []string) {
			n.cluster.FSM().View(func(st *store.Reader) {
				own = st.Cells().Own().GetName()
				for _, m := range st.Cells().List().GetMembers() {
					all = append(all, m.GetName())
				}
			})
			return own, all
		},
		CatchUp: func(ctx context.Context) (index uint64, err error) {
			if err = n.catchUpBriefly(ctx); err == nil {
				n.cluster.FSM().View(func(st *store.Reader) { index = st.Index() })
			}
			return index, err
		},
	})
	n.cluster.WhileLeader(n.backups.Lead)
	n.spawn(func() { n.backups.Run(n.ctx) })
	return nil
}
