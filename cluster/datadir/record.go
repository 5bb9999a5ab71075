package datadir

import (
	"cmp"
	"encoding/hex"
	"path/filepath"
	"slices"
	"sync"

	"github.com/baton-cluster/baton/internal/raft/raftlog"
	"github.com/baton-cluster/baton/internal/wire"
)

// RecordFile holds the RecordData.
const RecordFile = "cluster.json"

// RecordData is the content of the record file.
type RecordData struct {
	// ClusterID in hexadecimal, once known.
	ClusterID string `json:"cluster_id,omitempty"`
	// Cell is the name of the node's cell; empty for the first cell.
	Cell string `json:"cell,omitempty"`
	// LogID mirrors wire.CellRow.log_id. It is recorded together with ClusterID.
	LogID []byte `json:"log_id,omitempty"`
	// CellRemoved: the node's cell has been removed from the cluster.
	CellRemoved bool `json:"cell_removed,omitempty"`
	// Member is set once this node has been in a Raft configuration. From then on
	// an empty log means that the log was lost.
	Member bool `json:"member"`
	// Recovering is the hexadecimal id of the new cluster and log while Recover converts
	// this directory. A node refuses to start while it is set.
	Recovering string `json:"reborn,omitempty"`
	// Voters is the highest odd number of voters, up to cluster.VotersMin, that the
	// cluster had while this node was in it. If the cluster has fewer, voters
	// count as missing.
	Voters int `json:"voters,omitempty"`
	// Level is the highest feature level that the log and the snapshots may hold; see cluster.Levels.
	Level uint32 `json:"feature_level,omitempty"`
	// Left: this node has left its cluster permanently.
	Left bool `json:"left,omitempty"`
	// VoteFor is the node that holds this node's bootstrap vote, and VoteServers
	// the ids of the servers with which that node wants to bootstrap.
	VoteFor     string   `json:"pledged_to,omitempty"`
	VoteServers []string `json:"pledged_servers,omitempty"`
	// Peers holds the management addresses of the other servers.
	Peers []string `json:"peers,omitempty"`
}

// isBlank reports whether the node has not begun to form or join a cluster.
func (d RecordData) isBlank() bool {
	return d.ClusterID == "" && !d.Member && d.VoteFor == "" && d.Level == 0 && d.Recovering == ""
}

// ReadRecord reads and verifies the record file. Its errors are those of raftlog.DamagedFileError.
func ReadRecord(dir string) (d RecordData, found bool, err error) {
	found, err = readCheckedJSON(dir, RecordFile, &d)
	if id, hexErr := hex.DecodeString(d.ClusterID); err == nil && (hexErr != nil || len(id) != 0 && len(id) != wire.IDBytes) {
		err = raftlog.DamagedFileError(filepath.Join(dir, RecordFile), "it holds no cluster id")
	}
	return d, found, err
}

// WriteRecord replaces the record file, and syncs it.
func WriteRecord(dir string, d RecordData) error {
	if err := writeCheckedJSON(dir, RecordFile, &d); err != nil {
		return wire.Errorf(wire.Code_INTERNAL, "the cluster record cannot be written: %w", err)
	}
	return nil
}

// Record is a node's persistent knowledge of its cluster, besides Raft's own files. Each
// change is synced before it is used.
type Record struct {
	dir string
	mu  sync.Mutex
	d   RecordData
	id  []byte // decoded ClusterID
}

// NewRecord returns a blank record. Its first change replaces the record of the data directory.
func NewRecord(dir string) *Record { return &Record{dir: dir} }

// OpenRecord reads the record of a data directory. If there is none, the first
// change creates it.
func OpenRecord(dir string) (*Record, error) {
	d, _, err := ReadRecord(dir)
	if err != nil {
		return nil, err
	}
	r := &Record{dir: dir, d: d}
	if d.ClusterID != "" {
		r.id, _ = hex.DecodeString(d.ClusterID)
	}
	return r, nil
}

// updateAndSync applies fn and syncs; on an error nothing has changed.
func (r *Record) updateAndSync(fn func(*RecordData)) error {
	next := r.d
	fn(&next)
	if err := WriteRecord(r.dir, next); err != nil {
		return err
	}
	r.d = next
	return nil
}

// ClusterID returns the id of the cluster, nil until the node belongs to one.
func (r *Record) ClusterID() []byte {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.id
}

// LogID returns the id that distinguishes the log of this node's cell from the cluster's other logs. It is
// final once ClusterID has returned an id. The first cell's is empty, unless that cell was recovered.
func (r *Record) LogID() []byte {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.d.LogID
}

// GroupID identifies the node's Raft group: it is ClusterID followed by LogID, or nil.
func (r *Record) GroupID() []byte {
	r.mu.Lock()
	defer r.mu.Unlock()
	if len(r.d.LogID) == 0 {
		return r.id
	}
	return slices.Concat(r.id, r.d.LogID)
}

// Cell returns the name of the node's cell, or "" for the first cell.
func (r *Record) Cell() string {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.d.Cell
}

// SetCell records the name of the node's cell; "" keeps the recorded name. Call it before cluster.Open. It fails with
// BAD_REQUEST if the node has begun to form or join another cell.
func (r *Record) SetCell(name string) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	recorded := cmp.Or(r.d.Cell, wire.FirstCellName)
	if name == "" || name == recorded {
		return nil
	}
	if r.id != nil || r.d.Member || r.d.VoteFor != "" {
		return wire.Errorf(
			wire.Code_BAD_REQUEST,
			"the data directory %s belongs to cell %s, not %s: leave out --cell, or use an empty directory",
			r.dir,
			recorded,
			name,
		)
	}
	return r.updateAndSync(func(d *RecordData) {
		d.Cell = name
		if name == wire.FirstCellName {
			d.Cell = ""
		}
	})
}

// IsCellRemoved reports whether the node's cell has been removed from the cluster.
func (r *Record) IsCellRemoved() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.d.CellRemoved
}

// SetCellRemoved records that the node's cell has been removed.
func (r *Record) SetCellRemoved() error {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.updateAndSync(func(d *RecordData) { d.CellRemoved = true })
}

// HasFinalID reports whether the cluster id is final: committed, or received from
// the leader.
func (r *Record) HasFinalID() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.id != nil
}

// SetCluster records the ids of the cluster and of the log. It refuses different ids: two logs must never
// share a data directory.
func (r *Record) SetCluster(id, logID []byte) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.id != nil {
		if !slices.Equal(r.id, id) {
			return wire.Errorf(wire.Code_WRONG_CLUSTER, "this node belongs to cluster %x but was given the state of %x", r.id, id)
		}
		if !slices.Equal(r.d.LogID, logID) {
			return wire.Errorf(
				wire.Code_WRONG_CLUSTER,
				"this node has the log %x but was given the state of %x, another cell's log",
				r.d.LogID,
				logID,
			)
		}
		return nil
	}
	if err := r.updateAndSync(func(d *RecordData) {
		d.ClusterID, d.LogID = hex.EncodeToString(id), slices.Clone(logID)
		d.VoteFor, d.VoteServers = "", nil
	}); err != nil {
		return err
	}
	r.id = slices.Clone(id)
	return nil
}

// IsMember reports whether the node has ever been in a Raft configuration.
func (r *Record) IsMember() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.d.Member
}

// SetMember records that the node is in a Raft configuration.
func (r *Record) SetMember() error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.d.Member {
		return nil
	}
	return r.updateAndSync(func(d *RecordData) { d.Member = true })
}

// VoterCount returns the highest number that RaiseVoters has recorded.
func (r *Record) VoterCount() int {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.d.Voters
}

// RaiseVoters records that the cluster has had n voters, if that is more than before.
func (r *Record) RaiseVoters(n int) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if n <= max(r.d.Voters, 1) {
		return nil
	}
	return r.updateAndSync(func(d *RecordData) { d.Voters = n })
}

// Peers returns the management addresses of the other servers.
func (r *Record) Peers() []string {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.d.Peers
}

// SetPeers records the management addresses of the other servers.
func (r *Record) SetPeers(addrs []string) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if slices.Equal(addrs, r.d.Peers) {
		return nil
	}
	return r.updateAndSync(func(d *RecordData) { d.Peers = addrs })
}

// Level returns the highest feature level that the log and the snapshots may hold.
func (r *Record) Level() uint32 {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.d.Level
}

// RaiseLevel records a feature level, if it is higher than before.
func (r *Record) RaiseLevel(level uint32) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if level <= r.d.Level {
		return nil
	}
	return r.updateAndSync(func(d *RecordData) { d.Level = level })
}

// HasLeft reports whether the node has left its cluster permanently.
func (r *Record) HasLeft() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.d.Left
}

// SetLeft records that the node has left its cluster permanently.
func (r *Record) SetLeft() error {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.updateAndSync(func(d *RecordData) { d.Left = true })
}

// BootstrapVote returns the node that holds this node's bootstrap vote, and the servers that it has named.
func (r *Record) BootstrapVote() (to string, servers []string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.d.VoteFor, slices.Clone(r.d.VoteServers)
}

// GrantBootstrapVote gives this node's bootstrap vote to node. If another node holds the
// vote, it returns that holder instead.
func (r *Record) GrantBootstrapVote(node string, servers []string) (granted bool, holder string, err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.d.VoteFor != "" && r.d.VoteFor != node {
		return false, r.d.VoteFor, nil
	}
	if r.d.VoteFor == node && slices.Equal(r.d.VoteServers, servers) {
		return true, node, nil
	}
	if err := r.updateAndSync(func(d *RecordData) { d.VoteFor, d.VoteServers = node, slices.Clone(servers) }); err != nil {
		return false, "", err
	}
	return true, node, nil
}

// ReleaseBootstrapVote takes the vote for node back, if node holds it.
func (r *Record) ReleaseBootstrapVote(node string) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.d.VoteFor != node || node == "" {
		return nil
	}
	return r.updateAndSync(func(d *RecordData) { d.VoteFor, d.VoteServers = "", nil })
}

// Recovering returns RecordData.Recovering.
func (r *Record) Recovering() string {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.d.Recovering
}

// SetRecovering keeps nodes from starting on the directory until FinishRecovery.
func (r *Record) SetRecovering(id string) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.updateAndSync(func(d *RecordData) { d.Recovering = id })
}

// FinishRecovery replaces the record by that of the new cluster. To read the new record, call OpenRecord.
func (r *Record) FinishRecovery(next RecordData) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.updateAndSync(func(d *RecordData) { *d = next })
}
