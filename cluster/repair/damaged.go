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
	"github.com/baton-cluster/baton/cluster/find"
	"github.com/baton-cluster/baton/cluster/group"
	"github.com/baton-cluster/baton/fsm"
	"github.com/baton-cluster/baton/internal/database"
	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/net/peer"
	"github.com/baton-cluster/baton/internal/raft/raftlog"
	"github.com/baton-cluster/baton/internal/wire"
)

// damagedPeersMax bounds the addresses that a damaged node queries.
const damagedPeersMax = 256

// rebuildPause follows a rebuild with a wrong result, which has cost a whole snapshot and would probably fail again.
const rebuildPause = 30 * time.Second

// DamagedConfig configures NewDamaged. All fields but Cell and Join are required.
type DamagedConfig struct {
	Lock            *datadir.DirLock
	Cause           error // wraps raftlog.ErrDamaged
	Name, Advertise string
	Cell            string // as configured
	Join            []string
	Timings         group.Timings
	Disk            raftlog.Disk
	Room            database.Room
	Network         env.Network
	Clock           env.Clock
	Log             *slog.Logger
}

// Damaged is a node whose files are damaged. It runs no Raft, because with its vote a server that lacks acknowledged
// entries could become leader (P2). A leader that is elected without it has all of them. Then the node sets its
// files aside, and joins under a new id.
//
// If only the database is damaged, the node fetches or rebuilds a snapshot instead, and keeps its id.
//
// Until then it changes no file: if too many nodes are damaged, an operator recovers from what is left.
type Damaged struct {
	cfg DamagedConfig
	// ID is random, so that no other node takes this one for the server that it was.
	ID string
	// formerID is empty if it is unknown, and so are the fields of record.
	formerID string
	record   datadir.RecordData
	keepsLog bool // only the database is known to be damaged
	hasTried bool // to replace the database

	mu      sync.Mutex
	addrs   []string
	intact  []string // those that have responded in the last round, and are not damaged
	waiting string   // describes the last round of queries
}

// NewDamaged returns cfg.Cause, with advice, if the node has never known another node.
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

// AloneError adds the advice for a node without peers to an error that wraps raftlog.ErrDamaged.
func AloneError(cause error, dir string) error {
	return wire.Errorf(wire.CodeOf(cause), "%s; no other node has the data: restore a backup, or keep what can be read with `baton recover --data %s`",
		wire.AsError(cause).Message, dir).
		WithCause(cause)
}

// ClusterID returns the id of the node's cluster, or nil if it is unknown.
func (d *Damaged) ClusterID() []byte {
	id, _ := hex.DecodeString(d.record.ClusterID)
	return slices.Clip(id)
}

// Group returns the name of the node's cell, as Record.Cell does, and the id of its log. They are empty if unknown.
func (d *Damaged) Group() (cell string, logID []byte) { return d.record.Cell, d.record.LogID }

// Describe says what is damaged, and what the node waits for.
func (d *Damaged) Describe() string {
	d.mu.Lock()
	defer d.mu.Unlock()
	return fmt.Sprintf("%s does not vote, because %s; %s", d.cfg.Name, wire.AsError(d.cfg.Cause).Message, d.waiting)
}

// RegisterPeerCalls lets other nodes learn of the damage.
func (d *Damaged) RegisterPeerCalls(services *peer.Services) {
	find.Method.Register(services, func(_ context.Context, req *wire.FindReq) (*wire.FindResp, error) {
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

// AwaitRepair replaces a damaged database, and reports that with keptLog. After other damage it waits for a leader, and
// then turns the data directory into that of a new node which can only join that leader's cell. It fails with the
// damage's code if ctx ends first.
func (d *Damaged) AwaitRepair(ctx context.Context, peers *peer.Peers) (keptLog bool, err error) {
	if d.keepsLog {
		d.cfg.Log.Error(
			"this node's database is damaged: it fetches that of another node, and keeps its log and its vote",
			"err",
			d.cfg.Cause,
		)
	} else {
		d.cfg.Log.Error("this node's files are damaged: it waits for a leader, and then joins as a new server", "err", d.cfg.Cause)
	}
	for remind := d.cfg.Clock.Now() + find.WarnAfter; ; {
		leader := d.findLeader(ctx, peers)
		if d.keepsLog && d.replaceDatabase(ctx, peers, leader != nil) {
			return true, nil
		}
		if leader != nil && !d.keepsLog {
			return false, d.setAside(leader)
		}
		if now := d.cfg.Clock.Now(); now >= remind && ctx.Err() == nil {
			remind = now + find.WarnEvery
			d.cfg.Log.Warn("no cluster yet", "why", d.Describe())
		}
		if env.Sleep(ctx, d.cfg.Clock, d.cfg.Timings.Find) != nil {
			return false, wire.Errorf(wire.CodeOf(d.cfg.Cause), "%s", d.Describe()).WithCause(d.cfg.Cause)
		}
	}
}

// replaceDatabase asks the nodes that have responded for their snapshot. That needs no leader: each has only committed entries.
func (d *Damaged) replaceDatabase(ctx context.Context, peers *peer.Peers, hasLeader bool) bool {
	d.mu.Lock()
	addrs := slices.Clone(d.intact)
	d.mu.Unlock()
	if len(addrs) == 0 && d.hasTried { // the own log does not suffice
		return false
	}
	d.hasTried = true
	from, err := ReplaceSnapshot(ctx, d.cfg.Disk, d.cfg.Room, d.cfg.Lock.Dir(), peers, addrs)
	switch {
	case err == nil:
		d.cfg.Log.Info("fetched the snapshot", "from", from)
	case errors.Is(err, raftlog.ErrDamaged):
		d.keepsLog = false
	case errors.Is(err, fsm.ErrOtherState):
		d.cfg.Log.Error("the database could not be rebuilt: start the other nodes", "err", err, "again_after", rebuildPause)
		_ = env.Sleep(ctx, d.cfg.Clock, rebuildPause) // the caller notices the end of ctx
	case errors.Is(err, database.ErrNoRoom):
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

// findLeader queries all known nodes once, and returns the response of the leader of this node's cell, or nil.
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
				resp, err := find.Method.Call(ctx, peers, addr, req)
				switch {
				case err != nil:
					problems[i] = fmt.Sprintf("%s (%s)", addr, find.ShortCause(err))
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
	d.waiting = find.DescribeWait(slices.DeleteFunc(problems, func(p string) bool { return p == "" }))
	return cmp.Or(leaders...)
}

// isOwnLeader reports whether a response is from the leader of the log that this node has lost.
func (d *Damaged) isOwnLeader(a *wire.FindResp) bool {
	switch {
	case !a.GetLeads() || len(a.GetClusterId()) == 0:
		return false
	case d.record.ClusterID != "":
		return slices.Equal(a.GetClusterId(), d.ClusterID()) && slices.Equal(a.GetLogId(), d.record.LogID) && a.GetCell() == d.record.Cell
	case d.cfg.Cell == "" && d.formerID != "" && a.GetCell() != "":
		return !a.GetRemoved() // only the record had the cell's name
	}
	return a.GetCell() == d.cell() && (d.cfg.Cell != "" || d.formerID == "" || !a.GetRemoved() || !a.GetHasCells())
}

// setAside replaces the node's identity, record and Raft files. The identity goes first and returns last, so a node that
// crashes in between is still damaged.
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
