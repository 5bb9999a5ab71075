package repair

import (
	"cmp"
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/baton-cluster/baton/cluster/datadir"
	"github.com/baton-cluster/baton/cluster/group"
	"github.com/baton-cluster/baton/cluster/internal/discovery"
	"github.com/baton-cluster/baton/cluster/raftlog"
	"github.com/baton-cluster/baton/fsm"
	"github.com/baton-cluster/baton/fsm/database"
	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/rpcnet/peer"
)

// damagedPeersMax bounds the addresses that a damaged node queries.
const damagedPeersMax = 256

// rebuildPause is how long a damaged node waits after it has recomputed its snapshot from log entries and got the wrong
// state hash. Each attempt may transfer a whole snapshot, and an immediate retry would probably fail again.
const rebuildPause = 30 * time.Second

// DamagedConfig configures NewDamaged. All fields but Cell and Join are required.
type DamagedConfig struct {
	Lock *datadir.DirLock
	// Cause is the error with which the node's start has failed. It wraps raftlog.ErrDamaged.
	Cause error
	// Name is the node's name, and Advertise the address at which other nodes reach its management port.
	Name, Advertise string
	// Cell is the cell's name from the node's configuration, or empty. A name in the data directory takes precedence.
	Cell      string
	Join      []string
	Timings   group.Timings
	Disk      raftlog.Disk
	DiskSpace database.DiskSpace
	Network   env.Network
	Clock     env.Clock
	Log       *slog.Logger
}

// Damaged runs in place of a node that cannot start because its files are damaged, until the files are replaced. It
// runs no Raft and no gossip. It only responds to discovery requests, so that the other nodes can tell the operator why
// they have no leader. AwaitRepair does all the work on its caller's goroutine.
//
// If only the database is damaged, the node fetches or recomputes a snapshot (see [ReplaceSnapshot]), and keeps its id,
// its log and its vote. That needs no leader, because a snapshot holds only committed entries.
//
// If the log, the vote or the identity is damaged, the node may have lost entries that it had acknowledged, or have
// forgotten a vote. It then becomes a new server:
//
//  1. It waits for a leader of its cell, which it looks for at the configured addresses, at the addresses in its data
//     directory, and at the nodes that call it. That leader was elected without this node, so it has every committed
//     entry. Until then the node changes no file: if too many nodes are damaged, no leader appears, and the operator
//     needs the remains for `baton recover`.
//  2. It moves its identity aside, before any other file. A crash during the later steps thus leaves a directory that
//     still counts as damaged, and never the former id with an empty log.
//  3. It writes a new record file, which names the leader's cluster and log. Without those ids the node would look like
//     a new node, and could form a second cluster with other empty nodes.
//  4. It moves its log, snapshots and database aside, and creates a new identity. Under its former id it could vote
//     twice in one term, and the leader would count it as having entries that it has lost.
//  5. It starts and joins in the ordinary way. The leader removes the former id, adds the new id without a vote, and
//     promotes the node when it has caught up.
//
// A simpler design would cut the log off at the damage, and start. But suppose that an entry was committed on nodes A
// and B, and B loses it. B can then elect C, which never had the entry, and C overwrites the only copy on A (P2).
// Alagappan et al., "Protocol-Aware Recovery for Consensus-Based Storage" (FAST 2018), describe this, and repair single
// entries. Replacing the whole server copies more data, but needs no change to Raft.
type Damaged struct {
	cfg DamagedConfig
	// ID is the id under which the node talks to other nodes during the repair. It is random, so that no node mistakes
	// this node for the Raft server that it was before the damage.
	ID string
	// formerID is the node's id from before the damage, or empty if its identity file cannot be read.
	formerID string
	// record holds what the data directory says about the node's cluster, or the zero value if that cannot be read.
	record datadir.RecordData
	// keepsLog is set while only the database is known to be damaged, so that the node can keep its id, log and vote.
	keepsLog bool
	// hasTried is set after the first attempt to replace the database.
	hasTried bool

	mu    sync.Mutex
	addrs []string // the management addresses to query
	// intact lists the addresses of the undamaged nodes that have responded to the last round of queries.
	intact []string
	// waiting tells the operator what the node is waiting for; see Describe.
	waiting string
}

// NewDamaged returns a Damaged for the locked data directory. It changes no file. If the directory and cfg.Join show
// that there is no other node to get the data from, NewDamaged fails with cfg.Cause, extended by advice for the
// operator.
func NewDamaged(cfg DamagedConfig) (*Damaged, error) {
	d := &Damaged{cfg: cfg, ID: datadir.NewNodeID(), waiting: "it looks for a leader"}
	former, _, _ := datadir.ReadIdentity(cfg.Lock.Dir())
	record, found, err := datadir.ReadRecord(cfg.Lock.Dir())
	d.formerID = former.ID
	if err == nil {
		d.record = record
	}
	d.keepsLog = errors.Is(cfg.Cause, fsm.ErrCheckpointDamaged)
	d.addAddrs(slices.Concat(cfg.Join, d.record.Peers)...)
	if found && err == nil && len(d.addrs) == 0 {
		return nil, AloneError(cfg.Cause, cfg.Lock.Dir())
	}
	return d, nil
}

// AloneError returns the error for a damaged node that has no other node to repair from. It adds to cause, which wraps
// raftlog.ErrDamaged, the advice to restore a backup or to run `baton recover` on the data directory dir.
func AloneError(cause error, dir string) error {
	const advice = "no other node has the data: restore a backup, or keep what can be read with `baton recover --data %s`"
	return wire.Errorf(wire.CodeOf(cause), "%s; "+advice, wire.AsError(cause).Message, dir).WithCause(cause)
}

// ClusterID returns the id of the node's cluster, or nil if it is unknown.
func (d *Damaged) ClusterID() []byte {
	id, _ := hex.DecodeString(d.record.ClusterID)
	return slices.Clip(id)
}

// Group returns the name of the node's cell and the id of that cell's Raft log, as the data directory records them.
// Both are empty if they are unknown. The first cell has an empty name, and normally no log id.
func (d *Damaged) Group() (cell string, logID []byte) { return d.record.Cell, d.record.LogID }

// Describe says what is damaged, and what the node waits for.
func (d *Damaged) Describe() string {
	d.mu.Lock()
	defer d.mu.Unlock()
	return fmt.Sprintf("%s does not vote, because %s; %s", d.cfg.Name, wire.AsError(d.cfg.Cause).Message, d.waiting)
}

// RegisterPeerCalls makes the node respond to the discovery requests of other nodes, with a response that marks it as
// damaged. The node also notes each caller's address, to look for the leader there.
func (d *Damaged) RegisterPeerCalls(services *peer.Services) {
	discovery.Method.Register(services, func(_ context.Context, req *wire.FindReq) (*wire.FindResp, error) {
		d.addAddrs(req.GetAddr())
		return &wire.FindResp{Node: d.ID, Name: d.cfg.Name, Addr: d.cfg.Advertise, Cell: d.cell(), Damaged: true}, nil
	})
}

func (d *Damaged) cell() string {
	if cell := cmp.Or(d.record.Cell, d.cfg.Cell); cell != wire.FirstCellName {
		return cell
	}
	return ""
}

func (d *Damaged) addAddrs(addrs ...string) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, addr := range addrs {
		if addr != "" && addr != d.cfg.Advertise && !slices.Contains(d.addrs, addr) && len(d.addrs) < damagedPeersMax {
			d.addrs = append(d.addrs, addr)
		}
	}
}

// AwaitRepair blocks until the data directory is repaired, so that the caller can start the node on it.
//
// If only the database was damaged, AwaitRepair replaces the database, and keptLog is true. After other damage it waits
// for a leader, moves the damaged files aside, and gives the directory a new identity that can only join that leader's
// cell; keptLog is then false. If ctx ends first, the error wraps DamagedConfig.Cause, and says what the node was
// waiting for.
func (d *Damaged) AwaitRepair(ctx context.Context, peers *peer.Peers) (keptLog bool, err error) {
	if d.keepsLog {
		d.cfg.Log.Error(
			"this node's database is damaged: it fetches that of another node, and keeps its log and its vote",
			"err", d.cfg.Cause,
		)
	} else {
		d.cfg.Log.Error("this node's files are damaged: it waits for a leader, and then joins as a new server", "err", d.cfg.Cause)
	}
	for remind := d.cfg.Clock.Now() + discovery.WarnAfter; ; {
		leader := d.findLeader(ctx, peers)
		if d.keepsLog && d.replaceDatabase(ctx, peers, leader != nil) {
			return true, nil
		}
		if leader != nil && !d.keepsLog {
			return false, d.setAside(leader)
		}
		if now := d.cfg.Clock.Now(); now >= remind && ctx.Err() == nil {
			remind = now + discovery.WarnEvery
			d.cfg.Log.Warn("no cluster yet", "why", d.Describe())
		}
		if env.Sleep(ctx, d.cfg.Clock, d.cfg.Timings.Find) != nil {
			return false, wire.Errorf(wire.CodeOf(d.cfg.Cause), "%s", d.Describe()).WithCause(d.cfg.Cause)
		}
	}
}

// replaceDatabase tries once to replace the damaged snapshot, with the help of the intact nodes that findLeader has
// just reached, and reports whether it has succeeded. It clears d.keepsLog if the log turns out to be damaged too.
//
// The repair needs no leader, because any node's snapshot holds only committed entries. hasLeader only selects the
// message for the operator: without a leader, Describe goes on naming the nodes that do not respond.
func (d *Damaged) replaceDatabase(ctx context.Context, peers *peer.Peers, hasLeader bool) bool {
	d.mu.Lock()
	addrs := slices.Clone(d.intact)
	d.mu.Unlock()
	if len(addrs) == 0 && d.hasTried { // an earlier attempt has shown that this node's log alone does not suffice
		return false
	}
	d.hasTried = true
	from, err := ReplaceSnapshot(ctx, d.cfg.Disk, d.cfg.DiskSpace, d.cfg.Lock.Dir(), peers, addrs)
	switch {
	case err == nil:
		d.cfg.Log.Info("fetched the snapshot", "from", from)
	case errors.Is(err, raftlog.ErrDamaged):
		d.keepsLog = false
	case errors.Is(err, fsm.ErrOtherState):
		d.cfg.Log.Error("the database could not be rebuilt: start the other nodes", "err", err, "again_after", rebuildPause)
		_ = env.Sleep(ctx, d.cfg.Clock, rebuildPause) // the caller notices the end of ctx
	case errors.Is(err, database.ErrNoSpace):
		d.setWaiting("its disk has no room for a second database beside the damaged one: enlarge the disk, or delete other files there")
	case hasLeader:
		d.setWaiting(err.Error())
	}
	return err == nil
}

func (d *Damaged) setWaiting(reason string) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.waiting = reason
}

// findLeader queries all known nodes once, and returns the response of the leader of this node's cell, or nil. It also
// updates d.intact and d.waiting, and adds the addresses that the responses name to d.addrs.
func (d *Damaged) findLeader(ctx context.Context, peers *peer.Peers) *wire.FindResp {
	d.mu.Lock()
	known := slices.Clone(d.addrs)
	d.intact = nil
	d.mu.Unlock()
	ctx, cancel := context.WithTimeout(ctx, d.cfg.Timings.Call)
	defer cancel()
	var wg sync.WaitGroup
	leaders, problems := make([]*wire.FindResp, len(known)), make([]string, len(known))
	for i, name := range known {
		wg.Go(func() {
			for _, addr := range env.ResolveAll(ctx, d.cfg.Network, name) {
				req := &wire.FindReq{Node: d.formerID, Name: d.cfg.Name, Cell: d.cell()}
				resp, err := discovery.Method.Call(ctx, peers, addr, req)
				switch {
				case err != nil:
					problems[i] = fmt.Sprintf("%s (%s)", addr, discovery.ShortCause(err))
				case resp.GetDamaged() && resp.GetNode() != d.ID:
					problems[i] = addr + " (damaged too)"
				case d.isOwnLeader(resp):
					leaders[i] = resp
					cancel()
				}
				if err == nil && !resp.GetDamaged() {
					d.mu.Lock()
					d.intact = append(d.intact, addr)
					d.mu.Unlock()
				}
				d.addAddrs(append(resp.GetReferrals(), resp.GetLeaderAddr())...)
			}
		})
	}
	wg.Wait()
	d.mu.Lock()
	defer d.mu.Unlock()
	d.waiting = discovery.DescribeWait(slices.DeleteFunc(problems, func(p string) bool { return p == "" }))
	return cmp.Or(leaders...)
}

// isOwnLeader reports whether a discovery response is from the leader of the Raft group to which this node belonged. It
// compares the ids of cluster and log if the data directory still has them. Otherwise it goes by the configured cell
// name, and by whether that leader lists this node's former id as a server.
func (d *Damaged) isOwnLeader(a *wire.FindResp) bool {
	switch {
	case !a.GetLeads() || len(a.GetClusterId()) == 0:
		return false
	case d.record.ClusterID != "":
		return slices.Equal(a.GetClusterId(), d.ClusterID()) && slices.Equal(a.GetLogId(), d.record.LogID) && a.GetCell() == d.record.Cell
	case d.cfg.Cell == "" && d.formerID != "" && a.GetCell() != "":
		// The cell's name was lost with the record. This leader is the right one if it lists the former id.
		return !a.GetRemoved()
	}
	return a.GetCell() == d.cell() && (d.cfg.Cell != "" || d.formerID == "" || !a.GetRemoved() || !a.GetHasCells())
}

// setAside moves the node's identity, log, snapshots and database into a subdirectory, records the cluster of the given
// leader, and creates a new identity. The former identity is moved first and the new identity is written last, so that
// a crash in between leaves a directory that still counts as damaged.
func (d *Damaged) setAside(leader *wire.FindResp) error {
	dir := d.cfg.Lock.Dir()
	aside, err := datadir.MakeSetAsideDir(dir, d.cfg.Clock.Wall())
	if err != nil {
		return err
	}
	d.mu.Lock()
	record := datadir.RecordData{
		ClusterID: hex.EncodeToString(leader.GetClusterId()),
		LogID:     leader.GetLogId(),
		Cell:      leader.GetCell(),
		Peers:     slices.Clone(d.addrs),
	}
	d.mu.Unlock()
	if err := datadir.MoveAside(dir, aside, datadir.NodeFile); err != nil {
		return err
	}
	if err := datadir.WriteRecord(dir, record); err != nil {
		return err
	}
	if err := datadir.MoveAside(dir, aside, raftlog.LogDir, raftlog.SnapshotDir, database.DirName); err != nil {
		return err
	}
	id, err := datadir.CreateIdentity(dir, d.cfg.Name)
	if err == nil {
		d.cfg.Log.Warn("the damaged files were set aside, and this node joins as a new server: check its disk, then delete them",
			"files", aside, "former_id", d.formerID, "id", id.ID, "leader", leader.GetName())
	}
	return err
}
