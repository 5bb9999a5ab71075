package server

import (
	"cmp"
	"context"
	"time"

	"github.com/baton-cluster/baton/internal/leader/autobackup"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store"
)

// Until its upgrade from release 0.2 is final, a cluster cannot have a backup policy. It writes full backups on the schedule
// of each leader's own settings.

// The defaults and bounds of that schedule; see Backups.
const (
	BackupEveryDefault   = time.Hour
	BackupEveryMin       = time.Second
	BackupKeepDefault    = 24
	BackupTimeoutDefault = 30 * time.Minute
)

// retainOfSchedule returns the default of Retain. An upgrade never shortens the time for which backups are kept.
func (b *Backups) retainOfSchedule() time.Duration {
	every := cmp.Or(b.Every, BackupEveryDefault)
	if b.Keep < 0 || time.Duration(b.Keep) > wire.BackupRetainMax/every {
		return -1
	}
	return max(BackupRetainDefault, time.Duration(cmp.Or(b.Keep, BackupKeepDefault))*every)
}

// scheduleBackups starts the schedule, if backups are configured and the cluster cannot have a policy yet.
func (n *Node) scheduleBackups() (stop func()) {
	var allowsPolicy bool
	n.cluster.FSM().View(func(st *store.Reader) { allowsPolicy = store.AllowsBackupPolicy(st) })
	b := n.cfg.Backups
	if b == nil || allowsPolicy {
		return func() {}
	}
	n.schedule = autobackup.New(autobackup.Config{
		Target:      b.To,
		Every:       cmp.Or(b.Every, BackupEveryDefault),
		Keep:        cmp.Or(b.Keep, BackupKeepDefault),
		Timeout:     cmp.Or(b.Timeout, BackupTimeoutDefault),
		Encrypted:   len(n.cfg.BackupKeys) > 0,
		ClusterID:   n.record.ClusterID(),
		Open:        n.operator.OpenBackup,
		KeepReserve: n.keepReserve,
		Wall:        n.wall,
		Clock:       n.cfg.Clock,
		Log:         n.cfg.Log,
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
	n.cluster.WhileLeader(n.schedule.Lead)
	ctx, cancel := context.WithCancel(n.ctx)
	n.spawn(func() { n.schedule.Run(ctx) })
	return cancel
}
