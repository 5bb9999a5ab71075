package datadir

import (
	"cmp"
	"encoding/hex"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"sync"

	"github.com/baton-cluster/baton/cluster/raftlog"
	"github.com/baton-cluster/baton/internal/wire"
)

// RecordFile is the name of the file, in a data directory, that holds the RecordData as JSON.
const RecordFile = "cluster.json"

// RecordData is what a node stores about its cluster outside Raft's files. It is the content of RecordFile.
type RecordData struct {
	// ClusterID is the cluster's id in hexadecimal. It is empty until the node has formed or joined a cluster.
	ClusterID string `json:"cluster_id,omitempty"`
	// Cell is the name of the node's cell; empty for the first cell.
	Cell string `json:"cell,omitempty"`
	// LogID distinguishes the Raft log of this node's cell from the logs of the cluster's other cells. It is recorded
	// together with ClusterID. It is empty in the first cell, unless that cell was recovered.
	LogID []byte `json:"log_id,omitempty"`
	// CellRemoved is true if the node's cell has been removed from the cluster.
	CellRemoved bool `json:"cell_removed,omitempty"`
	// Member is set once this node has been in a Raft configuration. From then on
	// an empty log means that the log was lost.
	Member bool `json:"member"`
	// Recovering is set while an offline recovery (baton recover) converts this directory into the first node of a new
	// Raft group. It holds the new group's id in hexadecimal, or a placeholder until that id is chosen. A node refuses
	// to start while Recovering is set.
	Recovering string `json:"reborn,omitempty"`
	// Voters is the highest number of voters that the cluster has had while this node was in it, rounded down to an odd
	// number and capped at cluster.VotersMin. If the cluster later has fewer voters, the node reports the difference as
	// missing voters.
	Voters int `json:"voters,omitempty"`
	// Level is the highest feature level (the version of the replicated formats) that this node's log and snapshots may
	// contain. A build that supports only lower levels refuses the directory.
	Level uint32 `json:"feature_level,omitempty"`
	// Left is true if this node has left its cluster permanently.
	Left bool `json:"left,omitempty"`
	// VoteFor is the id of the node that this node has allowed to bootstrap a new cluster, or empty; see
	// Record.GrantBootstrapVote. VoteServers holds the ids of the servers with which that node wants to bootstrap.
	VoteFor     string   `json:"pledged_to,omitempty"`
	VoteServers []string `json:"pledged_servers,omitempty"`
	// Peers holds the management addresses of the other servers.
	Peers []string `json:"peers,omitempty"`
}

// isBlank reports whether the node has not begun to form or join a cluster.
func (d RecordData) isBlank() bool {
	return d.ClusterID == "" && !d.Member && d.VoteFor == "" && d.Level == 0 && d.Recovering == ""
}

// ReadRecord reads the directory's RecordFile and verifies its checksum. found is false if the file does not exist. If
// the content is damaged, the error wraps raftlog.ErrDamaged.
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

// Record gives access to what a node stores about its cluster outside Raft's files: the RecordData in RecordFile. Each
// change is synced to disk before any method returns the new value. Record is safe for concurrent use.
type Record struct {
	dir string
	mu  sync.Mutex
	d   RecordData
	// id is d.ClusterID decoded from hexadecimal, or nil while the node belongs to no cluster.
	id []byte
}

// NewRecord returns an empty Record for the data directory, without reading or writing a file. The first change to the
// Record overwrites any existing RecordFile.
func NewRecord(dir string) *Record { return &Record{dir: dir} }

// OpenRecord reads the RecordFile of a data directory. If the file does not exist, the Record is empty, and its first
// change creates the file.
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

// data returns a copy of the record.
func (r *Record) data() RecordData {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.d
}

// updateAndSync lets fn change a copy of the record's data, writes and syncs the copy, and only then makes it current.
// After an error the data in memory is unchanged. The caller holds r.mu.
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
func (r *Record) LogID() []byte { return r.data().LogID }

// GroupID returns the id of the node's Raft group: the bytes of ClusterID followed by those of LogID. It returns nil
// until the node belongs to a cluster.
func (r *Record) GroupID() []byte {
	r.mu.Lock()
	defer r.mu.Unlock()
	if len(r.d.LogID) == 0 {
		return r.id
	}
	return slices.Concat(r.id, r.d.LogID)
}

// Cell returns the name of the node's cell, or "" for the first cell.
func (r *Record) Cell() string { return r.data().Cell }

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
func (r *Record) IsCellRemoved() bool { return r.data().CellRemoved }

// SetCellRemoved records that the node's cell has been removed.
func (r *Record) SetCellRemoved() error {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.updateAndSync(func(d *RecordData) { d.CellRemoved = true })
}

// HasFinalID reports whether SetCluster has recorded the cluster's id, which never changes afterwards. A node records
// the id once the id is committed, or once the leader has sent it.
func (r *Record) HasFinalID() bool { return r.ClusterID() != nil }

// SetCluster records the id of the cluster, and the id of the Raft log of the node's cell. If different ids are already
// recorded, it fails with WRONG_CLUSTER, because two logs must never share a data directory.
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
func (r *Record) IsMember() bool { return r.data().Member }

// SetMember records that the node is in a Raft configuration.
func (r *Record) SetMember() error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.d.Member {
		return nil
	}
	return r.updateAndSync(func(d *RecordData) { d.Member = true })
}

// VoterCount returns the highest number of voters that RaiseVoters has recorded for the cluster, or 0.
func (r *Record) VoterCount() int { return r.data().Voters }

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
func (r *Record) Peers() []string { return r.data().Peers }

// SetPeers records the management addresses of the other servers.
func (r *Record) SetPeers(addrs []string) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if slices.Equal(addrs, r.d.Peers) {
		return nil
	}
	return r.updateAndSync(func(d *RecordData) { d.Peers = addrs })
}

// Level returns the highest feature level (the version of the replicated formats) that this node's log and snapshots
// may contain.
func (r *Record) Level() uint32 { return r.data().Level }

// RaiseLevel records that this node's log and snapshots may contain data of the given feature level, so that older
// builds refuse the directory. It does nothing if the recorded level is at least as high.
func (r *Record) RaiseLevel(level uint32) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if level <= r.d.Level {
		return nil
	}
	return r.updateAndSync(func(d *RecordData) { d.Level = level })
}

// HasLeft reports whether the node has left its cluster permanently.
func (r *Record) HasLeft() bool { return r.data().Left }

// SetLeft records that the node has left its cluster permanently.
func (r *Record) SetLeft() error {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.updateAndSync(func(d *RecordData) { d.Left = true })
}

// BootstrapVote returns the id of the node that this node has allowed to bootstrap a new cluster, and the ids of the
// servers that the new cluster is to have. Both are empty if there is no such node; see GrantBootstrapVote.
func (r *Record) BootstrapVote() (to string, servers []string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.d.VoteFor, slices.Clone(r.d.VoteServers)
}

// GrantBootstrapVote durably records that this node allows the given node, which may be itself, to bootstrap a new
// cluster of the given servers. A node gives this permission, its bootstrap vote, to only one node at a time, so that
// nodes that start together cannot form two clusters. holder is the id of the node that has the vote afterwards.
// granted is false if another node had the vote already.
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

// ReleaseBootstrapVote withdraws the given node's permission to bootstrap a cluster, so that GrantBootstrapVote can
// give it to another node. It does nothing if the given node does not have the permission.
func (r *Record) ReleaseBootstrapVote(node string) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.d.VoteFor != node || node == "" {
		return nil
	}
	return r.updateAndSync(func(d *RecordData) { d.VoteFor, d.VoteServers = "", nil })
}

// Recovering returns the value that SetRecovering has recorded for an unfinished offline recovery of this directory, or
// "" if there is no such recovery.
func (r *Record) Recovering() string { return r.data().Recovering }

// SetRecovering records that an offline recovery has begun to convert this directory. The argument is the new Raft
// group's id in hexadecimal, or a placeholder until that id is chosen. No node starts on the directory until
// FinishRecovery is called.
func (r *Record) SetRecovering(id string) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.updateAndSync(func(d *RecordData) { d.Recovering = id })
}

// FinishRecovery ends an offline recovery: it replaces the whole RecordFile by the given data, which describes the
// recovered cluster. Do not use r afterwards, because it may still return the former cluster id; call OpenRecord
// instead.
func (r *Record) FinishRecovery(next RecordData) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	// The directory now has a log of its own, so it is no copy of another one.
	if err := os.Remove(filepath.Join(r.dir, placeFile)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return wire.Errorf(wire.Code_UNAVAILABLE, "the data directory %s cannot be written: %w", r.dir, err)
	}
	return r.updateAndSync(func(d *RecordData) { *d = next })
}
