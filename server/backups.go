package server

import (
	"cmp"
	"context"
	"errors"
	"io"
	"path/filepath"
	"time"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/backup"
	"github.com/baton-cluster/baton/backup/archive"
	"github.com/baton-cluster/baton/backup/archiver"
	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/server/resources"
	"github.com/baton-cluster/baton/store/state"
)

// Backups configures the continuous backup of a cluster that has none yet. The first node that starts with it sets the
// cluster's policy, which from then on only admin.Client.SetBackupPolicy changes. admin.Status shows if Backups differ
// from the policy. Config.BackupKeys encrypts the backup, and `baton snapshot restore` restores it.
// A failed upload is retried, and reported in the log, the metrics and admin.Status.
type Backups struct {
	// To is required: a [backup.Folder] that all nodes share, or a bucket of the package backup/s3.
	To backup.Target
	// Interval is the time between two uploads of the log, from a second to a minute. 0: ten seconds.
	Interval time.Duration
	// Retain is how long each moment can be restored, at least a minute. Negative: for ever. 0: seven days.
	Retain time.Duration
	// AllowPlaintext must be set if Config.BackupKeys is not: whoever can read the target can then read all data.
	AllowPlaintext bool
}

// The defaults and bounds of Backups.
const (
	BackupIntervalDefault = wire.BackupIntervalDefault
	BackupRetainDefault   = wire.BackupRetainDefault
	BackupRetainMax       = wire.BackupRetainMax
)

// Check returns BAD_REQUEST if a field is missing or out of bounds.
func (b *Backups) Check() error {
	if b.To == nil {
		return wire.Errorf(wire.Code_BAD_REQUEST, "Backups needs To")
	}
	return b.policy().Check()
}

// policy returns the policy that b asks for, without keys. b may be nil.
func (b *Backups) policy() *wire.BackupPolicy {
	b = cmp.Or(b, &Backups{})
	p := &wire.BackupPolicy{
		IntervalUs: uint64(cmp.Or(b.Interval, BackupIntervalDefault).Microseconds()),
		RetainUs:   uint64(max(cmp.Or(b.Retain, BackupRetainDefault), 0).Microseconds()),
	}
	if dir, ok := b.To.(backup.Folder); ok {
		p.Target, _ = filepath.Abs(string(dir))
	} else if b.To != nil {
		p.Target = b.To.String()
	}
	if bucket, ok := b.To.(interface{ Endpoint() string }); ok {
		p.Endpoint = bucket.Endpoint()
	}
	return p
}

// openBackupTarget returns the target that a policy names, with the policy's options.
func (c *Config) openBackupTarget(p *wire.BackupPolicy) (backup.Target, error) {
	target, err := c.findBackupTarget(p.GetTarget(), p.GetEndpoint())
	if err != nil {
		return nil, err
	}
	return backup.WithOptions(target, backup.BucketOptions{Region: p.GetRegion(), SSE: p.GetSse(), SSEKey: p.GetSseKey()})
}

func (c *Config) findBackupTarget(location, endpoint string) (backup.Target, error) {
	switch {
	case c.Backups.policy().HasSameTarget(&wire.BackupPolicy{Target: location, Endpoint: endpoint}):
		return c.Backups.To, nil
	case filepath.IsAbs(location) && endpoint == "":
		return backup.Folder(location), nil
	case c.OpenBucket == nil:
		return nil, errors.New("the target is no absolute path, and this program has not set Config.OpenBucket")
	}
	return c.OpenBucket(location, endpoint)
}

// checkBackupTarget implements operator.Config.CheckBackupTarget.
func (n *Node) checkBackupTarget(ctx context.Context, p *wire.BackupPolicy) error {
	target, err := n.cfg.openBackupTarget(p)
	if err != nil {
		return err
	}
	var lineage archive.Lineage
	n.cluster.FSM().View(func(st *state.Reader) { lineage = archive.LineageOf(archive.ChainOf(st).Cluster) })
	_, err = env.NewHangGuard().Run(ctx, func() error {
		if _, err := lineage.FindUsage(ctx, target); err != nil {
			return err
		}
		return archiver.CheckWritable(ctx, target, p, "")
	})
	return err
}

// keepReserve is resources.KeepReserve for this node.
func (n *Node) keepReserve(w io.Writer, dir string) io.Writer {
	return resources.KeepReserve(w, dir, n.cfg.Data)
}

// startBackups starts this node's part in the backups.
func (n *Node) startBackups(context.Context) error {
	n.archiver = archiver.New(archiver.Config{
		Name: n.cfg.Name, Log: n.cluster, State: n.cluster.FSM(), OpenTarget: n.cfg.openBackupTarget, OpenBase: n.operator.OpenPacedBackup,
		KeepReserve: n.keepReserve, Clock: n.cfg.Clock, Logger: n.cfg.Log, Voters: backupVoters{n.cluster, n.peers}, DataDir: n.lock,
	})
	callProbeBackup.Register(n.services, func(ctx context.Context, _ struct{}) (struct{}, error) {
		return struct{}{}, n.archiver.ProbeNow(ctx)
	})
	n.cluster.WhileLeader(n.archiver.Lead)
	n.spawn(func() { n.archiver.Probe(n.ctx) })
	return nil
}

// backupStatus returns this node's view of the backups. The node must serve.
func (n *Node) backupStatus() admin.BackupStatus {
	return n.archiver.Status()
}
