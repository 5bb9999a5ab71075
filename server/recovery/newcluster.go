// Package recovery has what happens to a node's files while no node runs on them: it obtains a new node's certificate,
// keeps a node from founding a second cluster, replaces damaged files, and makes a new cluster from a survivor or a
// backup. The package is not a stable API.
//
// It never opens a node. Package server does that afterwards.
package recovery

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/hex"
	"io"
	"net"
	"os"
	"slices"

	"github.com/baton-cluster/baton/backup"
	"github.com/baton-cluster/baton/cluster/datadir"
	"github.com/baton-cluster/baton/cluster/offline"
	"github.com/baton-cluster/baton/fsm"
	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/pki"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store"
)

// NewCluster configures [Recover] and [Restore], which create a new cluster
// from the state of a former cluster. No node may be running on the data
// directory.
type NewCluster struct {
	Data string
	PKI  string // the PKI files that the new cluster's nodes will have; may be a directory in Data
	// InitPKI makes Restore create a certificate authority and the first node's certificate in PKI,
	// as `baton start --init` does.
	InitPKI bool
	// EpochFloor is the highest epoch that any external system has seen. The new
	// cluster's epochs and fencing tokens are above it, above the epochs in the
	// state, and above the Unix time in microseconds. No cluster issues a million
	// epochs a second, so the time exceeds the epochs of all earlier clusters if
	// the clocks are right.
	EpochFloor uint64
	// Name and MgmtAddr are the first node's name and advertised management
	// address, for Restore. Recover reads them from the data directory.
	Name, MgmtAddr string
	By             string // the operator's name, which is recorded
	// RedisBudget and DiskBudget are the new cluster's budgets; 0 keeps the former value.
	RedisBudget, DiskBudget uint64
	// BackupKeys lets Restore read a backup that is encrypted to any of them.
	BackupKeys []backup.PrivateKey
	// NoBackups removes the target from the new cluster's backup policy.
	NoBackups bool
	// IsCopy makes a cluster that does no harm beside its original: it writes no backups, has no API tokens, and its alarms and
	// tasks wait for an operator.
	IsCopy bool
	// CountTime makes the time since the restored moment count for the TTLs of sessions and the waits of tasks.
	// Otherwise Restore gives each the time that it had left at that moment. Recover ignores it, and always counts the time.
	CountTime bool
	// Logins is KeepLogins or EndLogins. It is required if the state has logins of web servers.
	Logins string
	// TrustClock states that this machine's clock is right. Without it, Restore and Recover refuse a clock that shows a
	// time before the last entry of the former cluster's state. Recover also refuses a clock that shows a time over a day
	// after that entry, or that the former cluster has recorded as wrong.
	TrustClock bool

	// The remaining fields are for Restore in a cluster of several cells.

	// Cell is the name of the cell to restore. Empty: the cell of the file, or the first cell of an archive.
	Cell string
	// ClusterID is the hexadecimal id of the cluster that the cell becomes a part of: the backup's own cluster,
	// in which it replaces the cell, or a cluster whose first cell was restored from the same backup.
	// Empty: a new cluster, which only the first cell can begin.
	ClusterID string
	// Empty restores Cell without its sessions, from the backup of any cell that lists it. It needs ClusterID.
	Empty bool
}

// The values of NewCluster.Logins.
const (
	KeepLogins = "keep"
	EndLogins  = "end"
)

// checkLogins returns BAD_REQUEST unless the operator has decided what happens to the logins in an older state.
func (c NewCluster) checkLogins(st *store.Store) error {
	if n := st.CountLogins(); n > 0 && c.Logins != KeepLogins && c.Logins != EndLogins {
		return wire.Errorf(
			wire.Code_BAD_REQUEST,
			"this state has %d logins of web servers, and going back to it revives those that have ended since, also stolen ones: "+
				"add `--logins end` to log all users out, or `--logins keep` to accept that",
			n,
		)
	}
	return nil
}

// visitCells verifies a whole backup, and calls visit with the outline of each cell's state. It returns
// SNAPSHOT_BAD unless an archive has each slot in exactly one cell.
func visitCells(r io.Reader, keys []backup.PrivateKey, visit func(backup.Info, *store.Store)) error {
	var sum uint64
	var found bool
	err := backup.Read(r, keys, func(file backup.Info, r io.Reader) error {
		s := store.NewOutline()
		if err := fsm.ReadSnapshot(r, s); err != nil {
			return err
		}
		found = true
		visit(file, s)
		if file.Cell != "" {
			sum += s.Snapshot().Part().Sum
		}
		return nil
	})
	if err == nil && (sum != 0 || !found) {
		return wire.Errorf(
			wire.Code_SNAPSHOT_BAD,
			"the archive lacks a cell, or its cells do not have each slot exactly once: use another backup",
		)
	}
	return err
}

// recoverDir does the work of Recover. It calls visit with the survivor before the change, and again after it. With dry
// it changes nothing, and calls visit once.
func recoverDir(c NewCluster, dry bool, visit func(s *offline.Survivor, recovered bool)) error {
	lock, err := datadir.LockDir(c.Data)
	if err != nil {
		return err
	}
	defer func() { _ = lock.Close() }()
	off, err := offline.Open(lock, nil)
	if err != nil {
		return err
	}
	s, err := off.Read()
	if err != nil {
		return err
	}
	defer s.Close()
	visit(s, false)
	id, err := pki.Load(c.PKI, s.Name)
	if err != nil || dry {
		return err
	}
	if err := c.checkLogins(s.State); err != nil {
		return err
	}
	if err := c.checkClock(s.State, s.ID(), env.OSClock{}.Wall()); err != nil {
		return err
	}
	if err := off.Recover(s, c.recovery(), newRoot(id)); err != nil {
		return err
	}
	visit(s, true)
	return nil
}

// lastStep is the last part of a restore. If it fails, the whole restore is undone.
// It gets the state of the new cluster, which it must not keep.
type lastStep func(*store.Store) error

// restoreFile does the work of Restore.
func restoreFile(ctx context.Context, c NewCluster, r io.Reader, last lastStep) error {
	return c.restore(ctx, last, func(draft *offline.Draft, _ *store.LaterAccess) error {
		return c.readCell(draft.UntilFailure(r), draft.Store())
	})
}

// restore is Restore for the state that fill gives an empty draft. fill also sets what is known of later changes of access.
func (c NewCluster) restore(ctx context.Context, last lastStep, fill func(*offline.Draft, *store.LaterAccess) error) error {
	host, port, err := net.SplitHostPort(c.MgmtAddr)
	if err != nil || host == "" || port == "" || port == "0" {
		return wire.Errorf(wire.Code_BAD_REQUEST, "the management address %q must be HOST:PORT as others reach it", c.MgmtAddr)
	}
	keys, err := c.prepareKeys(host)
	if err != nil {
		return err
	}
	_, statErr := os.Stat(c.Data)
	lock, err := datadir.LockDir(c.Data)
	if err != nil {
		return err
	}
	defer func() {
		if statErr != nil {
			lock.RemoveIfUnused()
		}
		_ = lock.Close()
	}()
	off, err := offline.Open(lock, nil)
	if err != nil {
		return err
	}
	draft, err := c.newDraft(off)
	if err != nil {
		return err
	}
	defer draft.Close()
	st, recovery := draft.Store(), c.recovery()
	if err := fill(draft, &recovery.Later); err != nil {
		return draft.Explain(err)
	}
	if recovery.ClusterID, err = c.checkClusterID(st); err != nil {
		return err
	}
	if err := c.checkLogins(st); err != nil {
		return err
	}
	if err := c.checkClock(st, "", env.OSClock{}.Wall()); err != nil {
		return err
	}
	trust := st.Trust()
	if later := recovery.Later.Settings; later != nil {
		trust = later.Trust
	}
	if lockOut := trust.GetSuccession(); lockOut != nil && !c.InitPKI {
		if keys, err = c.installLockOut(lockOut); err != nil {
			return err
		}
	}
	recovery.PausesTTLs = !c.CountTime
	keepsLaterLockOut := len(trust.GetSuccession().GetAuthorities()) > len(st.Trust().GetSuccession().GetAuthorities())
	recovery.PredatesLockOut = keepsLaterLockOut || c.hasLaterLockOut(st)
	draft.BeforeFinish = func() error { return cmp.Or(last(st), ctx.Err()) }
	return off.Restore(draft, c.Name, c.MgmtAddr, recovery, keys)
}

// newDraft returns the draft of a restore, which has claimed the new certificates.
func (c NewCluster) newDraft(off *offline.Dir) (*offline.Draft, error) {
	if !c.InitPKI {
		return off.NewDraft(c.PKI)
	}
	draft, err := off.NewDraft()
	if err != nil {
		return nil, err
	}
	if err := draft.Claim(c.PKI); err != nil {
		draft.Close()
		return nil, err
	}
	return draft, nil
}

// readCell fills an empty store with the state that Restore begins with.
func (c NewCluster) readCell(r io.Reader, st *store.Store) error {
	wanted, found, into := cmp.Or(c.Cell, wire.FirstCellName), false, st
	if c.Empty {
		into = store.NewOutline()
	}
	err := backup.Read(r, c.BackupKeys, func(file backup.Info, r io.Reader) error {
		if found || file.Cell != "" && file.Cell != wanted && !c.Empty {
			return nil
		}
		found = true
		return fsm.ReadSnapshot(r, into)
	})
	switch {
	case err != nil:
		return err
	case found && c.Empty:
		return st.BecomeEmptyCell(into, c.Cell)
	case !found || c.Cell != "" && c.Cell != cmp.Or(st.Cells().Own().GetName(), wire.FirstCellName):
		return wire.Errorf(
			wire.Code_UNKNOWN_CELL,
			"the backup does not have cell %s: use another, or --empty if that cell has none",
			wanted,
		)
	}
	return nil
}

// checkClusterID returns the decoded ClusterID, or nil for a new cluster.
func (c NewCluster) checkClusterID(st *store.Store) ([]byte, error) {
	id, _ := hex.DecodeString(c.ClusterID)
	switch former := st.Cluster().GetClusterId(); {
	case c.ClusterID == "" && (st.Cells().ID() != wire.FirstCell || c.Empty):
		return nil, wire.Errorf(
			wire.Code_BAD_REQUEST,
			"this cell cannot begin a new cluster: to replace it in its cluster, add --cluster-id %x; "+
				"to restore all cells, begin with the first, and give the others its new id",
			former,
		)
	case c.ClusterID == "":
		return nil, nil
	case !st.Cells().Enabled():
		return nil, wire.Errorf(
			wire.Code_BAD_REQUEST,
			"the backup is older than the cluster's second cell, so it can only begin a new cluster: leave out --cluster-id, or use a later backup",
		)
	case c.InitPKI:
		return nil, wire.Errorf(wire.Code_BAD_REQUEST, "a cell needs the certificates of its cluster: use --pki instead of --init")
	case !slices.Equal(id, former) && !wire.SameLineage(id, former):
		return nil, wire.Errorf(
			wire.Code_WRONG_CLUSTER,
			"the backup is of cluster %x, from which cluster %s was not restored: check --cluster-id",
			former,
			c.ClusterID,
		)
	}
	return id, nil
}

// prepareKeys checks the certificates for Restore. With InitPKI the returned function creates
// them, so that nothing is written unless the backup is valid and the data directory is empty.
func (c NewCluster) prepareKeys(host string) (offline.Keys, error) {
	if !c.InitPKI {
		id, err := pki.Load(c.PKI, c.Name)
		return newRoot(id), err
	}
	return func(clusterID []byte, generation uint64) ([]byte, error) {
		if err := pki.InitShared(c.PKI, c.Name, host); err != nil {
			return nil, err
		}
		id, err := pki.Load(c.PKI, c.Name)
		if err != nil {
			return nil, err
		}
		return newRoot(id)(clusterID, generation)
	}, pki.CheckRequest(c.Name, host)
}

// installLockOut updates certificates that were copied before the backup's last lock-out, so that the new cluster's
// keys are not wrapped with a stolen secret.
func (c NewCluster) installLockOut(lockOut *wire.Succession) (offline.Keys, error) {
	id, err := pki.Load(c.PKI, c.Name)
	if err != nil {
		return nil, err
	}
	if _, err = id.Install(lockOut); pki.KindOf(err) == pki.Foreign {
		return nil, wire.Errorf(wire.Code_BAD_REQUEST, "the keys of %s in %s were locked out before this backup: "+
			"use the directory of a node that stayed, or create new certificates with --init", c.Name, c.PKI)
	}
	return newRoot(id), err
}

// hasLaterLockOut reports whether the certificates come from a lock-out that a restored state lacks.
func (c NewCluster) hasLaterLockOut(st *store.Store) bool {
	if c.InitPKI {
		return false
	}
	id, err := pki.Load(c.PKI, c.Name) // prepareKeys has reported its error
	return err == nil && len(id.Succession().GetAuthorities()) > len(st.Trust().GetSuccession().GetAuthorities())
}

func (c NewCluster) recovery() store.Recovery {
	by := c.By
	if by == "" {
		by = "an operator"
	}
	now := env.OSClock{}.Wall().UnixMicro()
	return store.Recovery{
		Floor:       max(c.EpochFloor, uint64(max(now, 0))),
		WallUS:      now,
		By:          by,
		RedisBudget: c.RedisBudget,
		DiskBudget:  c.DiskBudget,
		NoBackups:   c.NoBackups || c.IsCopy,
		IsCopy:      c.IsCopy,
		EndsLogins:  c.Logins == EndLogins,
	}
}

// newRoot returns the function that generates the root key of a new cluster;
// see offline.Keys.
func newRoot(id interface {
	NewRoot(clusterID []byte, generation uint64, rand io.Reader) ([]byte, error)
}) func([]byte, uint64) ([]byte, error) {
	return func(clusterID []byte, generation uint64) ([]byte, error) {
		return id.NewRoot(clusterID, generation, rand.Reader)
	}
}
