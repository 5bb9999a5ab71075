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
	"github.com/baton-cluster/baton/cluster/statedb"
	"github.com/baton-cluster/baton/fsm"
	"github.com/baton-cluster/baton/internal/database"
	"github.com/baton-cluster/baton/internal/raft/raftlog"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store"
)

// Dir is a data directory without a running node, from which a new cluster
// is created. Recover and Restore have the same result: the snapshot of a
// single-node cluster, followed by an empty log, with a state that no former
// node can act on (store.Recover).
type Dir struct {
	lock   *datadir.DirLock
	disk   raftlog.Disk
	record *datadir.Record
}

// Open prepares a locked directory. It returns the same errors as cluster.Open.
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

// Survivor is a server's state as read from its data directory.
type Survivor struct {
	Name  string       // the node's name
	State *store.Store // valid until Close
	// Index and Term identify the last entry of its log or snapshot, committed or
	// not.
	Index, Term uint64
	// Servers are the other servers in its Raft configuration.
	Servers []group.Server
	// Damage is set if the log or the snapshots are damaged. State then has only the entries before the damage.
	Damage   error
	snapshot string // the id of the snapshot from which State was read
	fsm      *fsm.FSM
	id       datadir.Identity
	addr     string
}

// Close deletes the database that holds the survivor's state.
func (s *Survivor) Close() {
	if s.fsm != nil {
		s.fsm.Close()
	}
}

// Read returns the state after all entries of the directory's log. That
// includes every entry that this server acknowledged, and may include entries
// that never committed. If the files are damaged, it returns what can be read. It returns BAD_REQUEST if the directory is not a
// server's, and otherwise the errors of cluster.Open. The caller closes the survivor.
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

// loadIntact reads the newest snapshot and all entries after it.
func (s *Survivor) loadIntact(disk raftlog.Disk, dir string) (conf raft.Configuration, err error) {
	logs, _, snaps, closer, err := disk.Open(dir)
	if err != nil {
		return conf, err
	}
	defer func() { _ = closer.Close() }()
	return s.load(disk, dir, logs, snaps)
}

// salvage reads the damaged files from the newest snapshot on or, if that cannot be read, from the log's beginning.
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
		if from.Index > 0 { // an error ends the state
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

// restoreNewest gives s a database with the state of the newest snapshot, if there is one. It checks all files first.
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

// load reads the newest snapshot, and applies the log entries after it. After an error s has the state before the error.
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
		if l.Term < s.Term { // a salvaged log may lack the entry by which FitsSnapshot would have noticed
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

// indexLeap is added to the log index of a cell that stays in its cluster. It exceeds the number of lost entries, so
// that no position is used again: the tokens of attempts derive from positions.
const indexLeap = 1 << 32

// planRecovery fills in the fields of b for the new cluster. The caller has set its
// epoch floor, and for a cell perhaps the cluster id.
func (o *Dir) planRecovery(st *store.Store, index uint64, voter string, b *store.Recovery) error {
	id, former := make([]byte, wire.IDBytes), st.Cluster().GetClusterId()
	if _, err := rand.Read(id); err != nil {
		return err
	}
	b.Voter, b.Index = voter, max(index, st.Index())+1
	if b.ClusterID == nil {
		b.ClusterID = wire.RecoveredClusterID(id, former)
	}
	if st.Cells().Enabled() {
		b.LogID, b.Index = id, b.Index+indexLeap
	}
	return nil
}

// groupIDOf returns the ids of a state's cluster and log, in hexadecimal.
func groupIDOf(st *store.Store) string {
	return hex.EncodeToString(slices.Concat(st.Cluster().GetClusterId(), st.Cells().Row().GetLogId()))
}

// Keys generates the wrapped root key of a new cluster's key ring, for the
// given generation.
type Keys func(clusterID []byte, generation uint64) (root []byte, err error)

// Recover turns a survivor into a single-node cluster, or into the only node of its cell. If it is
// interrupted, run it again: a node refuses to start until it has completed.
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

// replaceDamagedFiles sets the log and the snapshots aside, and leaves one snapshot of the survivor's state. Each step
// leaves files from which Read gets the same state.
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
		err = writeRecoverySnapshot(
			snaps,
			s.Index,
			s.Term,
			raft.Server{Suffrage: raft.Voter, ID: raft.ServerID(s.id.ID), Address: raft.ServerAddress(s.addr)},
			s.fsm,
		)
	}
	if err != nil {
		return wire.Errorf(wire.Code_INTERNAL, "the state that was read cannot be written: %w", err)
	}
	if err := datadir.MoveAside(dir, aside, raftlog.LogDir); err != nil {
		return err
	}
	return datadir.SetAsideError(os.Mkdir(filepath.Join(dir, raftlog.LogDir), 0o700))
}

// restoredTerm is the term of a state that was restored into a new cluster.
const restoredTerm = 1

// Restore creates a single-node cluster at addr from a draft.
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

// recoverState changes the state, which no snapshot has yet, and records that a recovery is in progress.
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

// writeRecovered writes the recovered state to disk: the snapshot, the empty log, and
// last the record that lets a node start.
func (o *Dir) writeRecovered(f *fsm.FSM, index, term uint64, id datadir.Identity, addr string, write bool) error {
	st := f.Store()
	logs, stable, snaps, closer, err := o.disk.Open(o.lock.Dir())
	if err != nil {
		return err
	}
	if write {
		err = writeRecoverySnapshot(
			snaps,
			index,
			term,
			raft.Server{Suffrage: raft.Voter, ID: raft.ServerID(id.ID), Address: raft.ServerAddress(addr)},
			f,
		)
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

// clearLog removes every entry, and ensures that no term is used again.
func clearLog(logs raft.LogStore, stable raft.StableStore, term uint64) error {
	if err := raftlog.Clear(logs); err != nil {
		return err
	}
	held, err := stable.GetUint64([]byte(raftlog.TermKey))
	if err != nil && err.Error() != "not found" { // raft's own convention
		return err
	}
	return stable.SetUint64([]byte(raftlog.TermKey), max(held, term))
}
