package offline

import (
	"cmp"
	"crypto/rand"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/hashicorp/raft"

	"github.com/baton-cluster/baton/cluster/datadir"
	"github.com/baton-cluster/baton/cluster/group"
	"github.com/baton-cluster/baton/cluster/raftlog"
	"github.com/baton-cluster/baton/cluster/statedb"
	"github.com/baton-cluster/baton/fsm"
	"github.com/baton-cluster/baton/fsm/database"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store"
)

// Dir is a data directory without a running node, in which a new cluster is created. Recover and Restore both leave a
// snapshot of a single-node cluster and an empty log. No node of the former cluster can act on the new cluster's state;
// see store.Store.RecoverAsNewCluster.
type Dir struct {
	lock   *datadir.DirLock
	disk   raftlog.Disk
	record *datadir.Record
}

// Open returns the Dir for a data directory that the caller has locked. If disk is nil, raftlog.WALDisk is used. Open
// reads the node's record of its cluster, and fails if that is impossible for another reason than damage.
func Open(lock *datadir.DirLock, disk raftlog.Disk) (*Dir, error) {
	if disk == nil {
		disk = raftlog.WALDisk{}
	}
	rec, err := datadir.OpenRecord(lock.Dir())
	if errors.Is(err, raftlog.ErrDamaged) { // a recovery writes a new record
		rec, err = datadir.NewRecord(lock.Dir()), nil
	}
	if err != nil {
		return nil, err
	}
	return &Dir{lock, disk, rec}, nil
}

// Survivor is the replicated state of one node, as Dir.Read has read it from the node's data directory. Dir.Recover
// makes a new cluster from it.
type Survivor struct {
	Name  string       // the node's name
	State *store.Store // valid until Close
	// Index and Term identify the last log entry that State includes. That entry may never have been committed.
	Index, Term uint64
	// Servers lists the other servers in the node's Raft configuration.
	Servers []group.Server
	// Damage is set if the log or the snapshots are damaged. State then has only the entries before the damage.
	Damage   error
	snapshot string // the id of the snapshot from which State was read
	fsm      *fsm.FSM
	id       datadir.Identity
	addr     string
}

// ID returns the node's id in Raft.
func (s *Survivor) ID() string { return s.id.ID }

// Close deletes the database that holds the survivor's state.
func (s *Survivor) Close() {
	if s.fsm != nil {
		s.fsm.Close()
	}
}

// Read loads the directory's newest snapshot, and applies all later entries of its log. The result includes every entry
// that the node has acknowledged, and may include entries that were never committed. If files are damaged, Read returns
// the state up to the damage, and sets Survivor.Damage. The caller must close the Survivor.
//
// Read fails with BAD_REQUEST if the directory does not belong to a member of a cluster, and otherwise with the errors
// of cluster.Open.
func (o *Dir) Read() (_ *Survivor, err error) {
	s := &Survivor{}
	defer func() {
		if err != nil {
			s.Close()
		}
	}()
	if err := CheckRestoreFinished(o.lock.Dir()); err != nil {
		return nil, err
	}
	if o.record.HasLeft() {
		return nil, wire.Errorf(
			wire.Code_BAD_REQUEST,
			"the node of %s has left its cluster permanently: it knows nothing of what came after",
			o.lock.Dir(),
		)
	}
	var found bool
	if s.id, found, err = datadir.ReadIdentity(o.lock.Dir()); err != nil || !found {
		return nil, wire.Errorf(
			wire.Code_BAD_REQUEST,
			"%s is not the data directory of a node: %v",
			o.lock.Dir(),
			cmp.Or(err, errors.New("it has no "+datadir.NodeFile)),
		)
	}
	s.Name = s.id.Name
	conf, err := s.loadIntact(o.disk, o.lock.Dir())
	if errors.Is(err, raftlog.ErrDamaged) {
		s.Damage = err
		conf, err = s.salvage(o.disk, o.lock.Dir())
	}
	if err != nil {
		return nil, err
	}
	for _, srv := range conf.Servers {
		if string(srv.ID) == s.id.ID {
			s.addr = string(srv.Address)
			continue
		}
		s.Servers = append(s.Servers, group.Server{ID: string(srv.ID), Addr: string(srv.Address), Voter: srv.Suffrage == raft.Voter})
	}
	if s.addr == "" || len(s.State.Cluster().GetClusterId()) == 0 {
		if s.Damage != nil {
			return nil, s.lostError()
		}
		return nil, wire.Errorf(
			wire.Code_BAD_REQUEST,
			"node %s in %s has never been in a cluster: there is nothing to recover",
			s.Name,
			o.lock.Dir(),
		)
	}
	return s, nil
}

// loadIntact loads the newest snapshot and all later log entries into s, and returns the last Raft configuration. It
// opens the files with all checks, and fails with raftlog.ErrDamaged if a file is damaged.
func (s *Survivor) loadIntact(disk raftlog.Disk, dir string) (conf raft.Configuration, err error) {
	logs, _, snaps, closer, err := disk.Open(dir)
	if err != nil {
		return conf, err
	}
	defer func() { _ = closer.Close() }()
	return s.load(disk, dir, logs, snaps)
}

// salvage loads into s as much as can be read from a damaged data directory, and returns the last Raft configuration.
// It starts from the newest snapshot or, if that is unreadable, from the empty state, and applies log entries up to the
// first that is damaged or missing. It fails if nothing can be read.
func (s *Survivor) salvage(disk raftlog.Disk, dir string) (conf raft.Configuration, err error) {
	logs, snaps, err := raftlog.Salvage(dir)
	if err != nil {
		return conf, err
	}
	s.Close()
	s.State, s.Index, s.Term = nil, 0, 0
	for _, snaps := range []raft.SnapshotStore{snaps, raft.NewInmemSnapshotStore()} {
		from := &Survivor{}
		conf, _ = from.load(disk, dir, logs, snaps)
		if from.Index > 0 { // despite an error, the state up to that error is usable
			s.fsm, s.State, s.Index, s.Term, s.snapshot = from.fsm, from.State, from.Index, from.Term, from.snapshot
			return conf, nil
		}
		from.Close()
	}
	return conf, s.lostError()
}

func (s *Survivor) lostError() error {
	return wire.Errorf(
		wire.CodeOf(s.Damage),
		"%s; too little is left to recover: use another node, or restore a backup",
		wire.AsError(s.Damage).Message,
	)
}

// restoreNewest opens a database for s, and loads the newest snapshot into it after checking all the snapshot's files.
// It returns the snapshot's Raft configuration. Without a snapshot, the state is empty.
func (s *Survivor) restoreNewest(disk raftlog.Disk, dir string, snaps raft.SnapshotStore) (conf raft.Configuration, err error) {
	s.fsm = fsm.New(nil)
	if snaps, err = statedb.Open(s.fsm, disk, dir, database.Config{}, snaps, func() {}); err != nil {
		return conf, err
	}
	listed, err := snaps.List()
	if err == nil && len(listed) > 0 {
		var r io.ReadCloser
		if err = s.fsm.CheckCheckpoint(true); err == nil {
			_, r, err = snaps.Open(listed[0].ID)
		}
		if err == nil {
			err = s.fsm.Restore(r)
		}
		if err == nil {
			s.snapshot, s.Index, s.Term, conf = listed[0].ID, listed[0].Index, listed[0].Term, listed[0].Configuration
		}
	}
	if err != nil {
		return conf, raftlog.BadSnapshotError("in "+dir, err)
	}
	return conf, nil
}

// load loads the newest snapshot into s, applies the later entries of logs, and returns the last Raft configuration.
// After an error, s keeps the state that it had reached.
func (s *Survivor) load(disk raftlog.Disk, dir string, logs raft.LogStore, snaps raft.SnapshotStore) (conf raft.Configuration, err error) {
	defer func() {
		if p := recover(); p != nil { // the state machine stops at an entry that it cannot read
			err = wire.Errorf(wire.Code_INTERNAL, "%v", p)
		}
		s.State = s.fsm.Store()
	}()
	if conf, err = s.restoreNewest(disk, dir, snaps); err != nil {
		return conf, err
	}
	first, err := logs.FirstIndex()
	if err != nil {
		return conf, raftlog.DamagedFileError(dir, err)
	}
	last, err := logs.LastIndex()
	if err != nil {
		return conf, raftlog.DamagedFileError(dir, err)
	}
	if last > s.Index && first > s.Index+1 {
		return conf, raftlog.BadSnapshotError(dir, fmt.Errorf("the log begins at %d, but the newest snapshot ends at %d", first, s.Index))
	}
	fits, err := raftlog.FitsSnapshot(logs, raftlog.Position{Index: s.Index, Term: s.Term})
	if err != nil {
		return conf, raftlog.DamagedFileError(dir, err)
	}
	read := group.AsApplied(logs.GetLog)
	for i := s.Index + 1; fits && i <= last; i++ {
		var l raft.Log
		if err := read(i, &l); err != nil {
			return conf, raftlog.DamagedFileError(dir, err)
		}
		// A falling term shows that the log conflicts with the snapshot. FitsSnapshot misses that if a salvaged log
		// lacks the snapshot's last entry.
		if l.Term < s.Term {
			break
		}
		switch l.Type {
		case raft.LogCommand:
			s.fsm.Apply(&l)
		case raft.LogConfiguration:
			conf = raft.DecodeConfiguration(l.Data)
			s.fsm.StoreConfiguration(l.Index, conf)
		}
		s.Index, s.Term = l.Index, l.Term
	}
	return conf, nil
}

// indexLeap is added to the log index when a cell of a cluster with several cells is recovered or restored. It exceeds
// the number of entries that can have been lost, so that no log position is used twice. That matters because the tokens
// that identify the attempts of tasks are derived from log positions.
const indexLeap = 1 << 32

// planRecovery completes the parameters b for a new cluster with the state st. It sets the id of the only voter, and a
// log index above both the argument index and the state's index. It draws a new cluster id unless the caller has set
// b.ClusterID, and a new log id if the cluster has cells.
func (o *Dir) planRecovery(st *store.Store, index uint64, voter string, b *store.Recovery) error {
	id, former := make([]byte, wire.IDBytes), st.Cluster().GetClusterId()
	if _, err := rand.Read(id); err != nil {
		return err
	}
	b.Voter, b.Index = voter, max(index, st.Index())+1
	if b.ClusterID == nil {
		b.ClusterID = wire.RecoveredClusterID(id, former, time.UnixMicro(b.WallUS))
	}
	if st.Cells().Enabled() {
		b.LogID, b.Index = id, b.Index+indexLeap
	}
	return nil
}

// groupIDOf returns the id of the Raft group to which a state belongs: the cluster's id followed by the id of the
// cell's log, in hexadecimal.
func groupIDOf(st *store.Store) string {
	return hex.EncodeToString(slices.Concat(st.Cluster().GetClusterId(), st.Cells().Row().GetLogId()))
}

// Keys generates the root key from which a new cluster derives its shared keys. It returns that key encrypted for the
// given cluster id and key generation, as store.Recovery.Root requires.
type Keys func(clusterID []byte, generation uint64) (root []byte, err error)

// Recover rewrites the directory so that its node starts as a single-node cluster with the state s, which Read has
// returned. In a cluster of several cells, the node keeps the cluster's id, and becomes the only node of its cell. b
// holds the operator's settings; Recover fills in the ids, the index and the keys. If Recover is interrupted, run it
// again: a node refuses to start on the directory until Recover has completed.
func (o *Dir) Recover(s *Survivor, b store.Recovery, keys Keys) error {
	if s.Damage != nil {
		if err := o.replaceDamagedFiles(s, time.UnixMicro(b.WallUS)); err != nil {
			return err
		}
	}
	if o.record.Recovering() != "" && o.record.Recovering() == groupIDOf(s.State) {
		return o.writeRecovered(s.fsm, s.Index, s.Term, s.id, s.addr, false) // an interrupted run has written the snapshot already
	}
	if s.State.Cells().Enabled() {
		b.ClusterID = s.State.Cluster().GetClusterId()
	}
	if err := o.planRecovery(s.State, s.Index, s.id.ID, &b); err != nil {
		return err
	}
	if err := o.recoverState(s.State, &b, keys); err != nil {
		return err
	}
	return o.writeRecovered(s.fsm, b.Index, s.Term, s.id, s.addr, true)
}

// replaceDamagedFiles writes the state of s as a new snapshot, and moves the damaged log and the unused snapshots into
// a subdirectory. The steps are ordered so that Read returns the same state after a crash at any point.
func (o *Dir) replaceDamagedFiles(s *Survivor, now time.Time) error {
	dir := o.lock.Dir()
	if o.record.Recovering() == "" { // no node may start on the directory from now on
		if err := o.record.SetRecovering("damaged"); err != nil {
			return err
		}
	}
	aside, err := os.MkdirTemp(dir, datadir.SetAsideName(now))
	if err != nil {
		return datadir.SetAsideError(err)
	}
	snapshots, _ := os.ReadDir(filepath.Join(dir, raftlog.SnapshotDir))
	for _, e := range snapshots {
		if e.Name() == s.snapshot {
			continue
		}
		if err := datadir.MoveAside(dir, aside, filepath.Join(raftlog.SnapshotDir, e.Name())); err != nil {
			return err
		}
	}
	snaps, err := raftlog.OpenSnapshots(dir)
	if err == nil {
		voter := raft.Server{Suffrage: raft.Voter, ID: raft.ServerID(s.id.ID), Address: raft.ServerAddress(s.addr)}
		err = writeRecoverySnapshot(snaps, s.Index, s.Term, voter, s.fsm)
	}
	if err != nil {
		return wire.Errorf(wire.Code_INTERNAL, "the state that was read cannot be written: %w", err)
	}
	if err := datadir.MoveAside(dir, aside, raftlog.LogDir); err != nil {
		return err
	}
	return datadir.SetAsideError(os.Mkdir(filepath.Join(dir, raftlog.LogDir), 0o700))
}

// restoredTerm is the Raft term with which a cluster starts that was restored from a backup.
const restoredTerm = 1

// Restore creates a single-node cluster from the backup that the caller has loaded into d. The node gets the given name
// and the management address addr. b holds the operator's settings; Restore fills in the missing ids, the index and the
// keys. Once Restore has succeeded, a node can start on the directory.
func (o *Dir) Restore(d *Draft, name, addr string, b store.Recovery, keys Keys) error {
	st := d.Store()
	id, err := o.lock.LoadOrCreateIdentity(name)
	if err != nil {
		return err
	}
	if err := o.planRecovery(st, 0, id.ID, &b); err != nil {
		return err
	}
	if err := o.recoverState(st, &b, keys); err != nil {
		return err
	}
	if err := d.Explain(o.writeRecovered(d.fsm, b.Index, restoredTerm, id, addr, true)); err != nil {
		return err
	}
	return d.finish()
}

// recoverState generates the new cluster's keys, and turns st into the new cluster's state, without writing a snapshot.
// It then marks the data directory as being recovered, so that no node starts on it before writeRecovered has finished.
func (o *Dir) recoverState(st *store.Store, b *store.Recovery, keys Keys) (err error) {
	b.Nonce = b.ClusterID
	if b.Root, err = keys(b.ClusterID, st.NextKeyringGeneration()); err != nil {
		return err
	}
	if err := st.RecoverAsNewCluster(*b); err != nil {
		return err
	}
	return o.record.SetRecovering(groupIDOf(st))
}

// writeRecovered makes the recovered state of f durable. It writes a snapshot at the given index and term, with this
// node as the only voter, and then empties the log. Last, it updates the node's record, which allows a node to start on
// the directory. The argument write is false if an interrupted run has already written the snapshot.
func (o *Dir) writeRecovered(f *fsm.FSM, index, term uint64, id datadir.Identity, addr string, write bool) error {
	st := f.Store()
	logs, stable, snaps, closer, err := o.disk.Open(o.lock.Dir())
	if err != nil {
		return err
	}
	if write {
		voter := raft.Server{Suffrage: raft.Voter, ID: raft.ServerID(id.ID), Address: raft.ServerAddress(addr)}
		err = writeRecoverySnapshot(snaps, index, term, voter, f)
	}
	if err == nil {
		err = clearLog(logs, stable, term)
	}
	cerr := closer.Close()
	if err == nil {
		err = cerr
	}
	if err != nil {
		return wire.Errorf(wire.Code_INTERNAL, "the new cluster's state cannot be written: %w", err)
	}
	d := datadir.RecordData{ClusterID: hex.EncodeToString(st.Cluster().GetClusterId()), Member: true, Level: st.FeatureLevel()}
	d.LogID = st.Cells().Row().GetLogId()
	if st.Cells().ID() != wire.FirstCell {
		d.Cell = st.Cells().Own().GetName()
	}
	return o.record.FinishRecovery(d)
}

func writeRecoverySnapshot(snaps raft.SnapshotStore, index, term uint64, server raft.Server, f *fsm.FSM) error {
	_, trans := raft.NewInmemTransport(server.Address)
	sink, err := snaps.Create(1, index, term, raft.Configuration{Servers: []raft.Server{server}}, index, trans)
	if err != nil {
		return err
	}
	return f.WriteSnapshotTo(sink)
}

// clearLog removes every entry from the log, and raises Raft's stored term to at least the given term, so that no term
// is used twice.
func clearLog(logs raft.LogStore, stable raft.StableStore, term uint64) error {
	if err := raftlog.Clear(logs); err != nil {
		return err
	}
	held, err := stable.GetUint64([]byte(raftlog.TermKey))
	if raftlog.IgnoreNotFound(err) != nil {
		return err
	}
	return stable.SetUint64([]byte(raftlog.TermKey), max(held, term))
}
