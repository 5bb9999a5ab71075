package cluster

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/baton-cluster/baton/cluster/datadir"
	"github.com/baton-cluster/baton/cluster/group"
	"github.com/baton-cluster/baton/cluster/internal/diskspace"
	"github.com/baton-cluster/baton/cluster/keyread"
	"github.com/baton-cluster/baton/cluster/raftlog"
	"github.com/baton-cluster/baton/cluster/repair"
	"github.com/baton-cluster/baton/fsm"
	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/rpcnet"
	"github.com/baton-cluster/baton/store/state"
)

// Cluster is this node's membership in its cluster. All methods are safe for concurrent use.
// After Close they fail.
type Cluster struct {
	// Levels checks and raises the cluster's feature level, the version of the replicated formats.
	Levels *Levels
	// Scrub checks this node's database in the background, and repairs damage.
	Scrub *repair.Scrub
	// Reclaimer removes deleted data from this node's files.
	Reclaimer *diskspace.Reclaimer

	cfg       Config
	fsm       *fsm.FSM
	record    *datadir.Record
	group     *group.Group
	keyspace  *keyread.Service
	ctx       context.Context // ends when the Raft group is closed
	log       *raftlog.Log
	snapshots raft.SnapshotStore
	hadState  bool // the log was not empty when this process started

	repairSource *repair.Source

	timeKeeper *timeKeeper
	// jumpedUS is the total, in microseconds, by which log time has jumped ahead to make up for outages. It is a copy
	// of the value in the replica, so that LogTimeUS need not take the replica's lock.
	jumpedUS atomic.Uint64

	// formerVoters are the earlier sets of voters that may still support a lease.
	formerVoters formerVoters
	promises     promises

	// complete is set once this node, after its start, has caught up with the log at a moment when no server was
	// waiting to become a voter. Until then, Faults advises against stopping another node.
	complete atomic.Bool
	// declines is set while this node refuses to become a voter, because it is about to stop.
	declines atomic.Bool
	// forming is held while this node tries to bootstrap a cluster, and while it handles another node's request for its
	// bootstrap vote (its consent that the other node bootstraps).
	forming sync.Mutex
	// settled holds the error of the last attempt to find the cluster or its leader, for status messages.
	settled search
	book    addressBook
	cell    cellFinder
}

// Open opens and checks the data directory, starts Raft, and then finds, forms or joins the cluster in the background.
// It returns once the local parts run; WaitReady waits for the cluster. ctx bounds only Open.
//
// Errors: BAD_REQUEST (configuration), SNAPSHOT_BAD, WRONG_CLUSTER, ID_USED (the node has left, or its cell was
// removed), UNAVAILABLE (the log file is locked), INTERNAL (the log is damaged or missing). If files are damaged, the
// error wraps raftlog.ErrDamaged, and repair.Damaged can replace them. After an error nothing is left running.
func Open(ctx context.Context, config Config) (*Cluster, error) {
	cfg, err := config.withDefaults()
	if err != nil {
		return nil, err
	}
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	c := &Cluster{cfg: cfg, fsm: fsm.New(cfg.Log)}
	if c.record = cfg.Record; c.record == nil {
		if c.record, err = datadir.OpenRecord(cfg.Dir); err != nil {
			return nil, err
		}
	}
	c.cell.c, c.cell.name = c, c.record.Cell()
	if c.record.IsCellRemoved() {
		return nil, cellRemovedError(c.cell.name, cfg.Dir)
	}
	if c.record.HasLeft() {
		return nil, wire.Errorf(wire.Code_ID_USED,
			"the node of %s has left its cluster permanently: remove the directory; it then joins as a new node", cfg.Dir)
	}
	if c.record.Recovering() != "" {
		return nil, wire.Errorf(wire.Code_INTERNAL,
			"a new cluster was being made in %s when that was interrupted: run `baton recover` again", cfg.Dir)
	}
	c.keyspace = keyread.New(keyread.Config{View: c.fsm.View, Peers: cfg.Peers, Clock: cfg.Clock, CallTimeout: cfg.Timings.Call})
	c.Levels = &Levels{cfg: &c.cfg, record: c.record, view: c.fsm.View, hashAt: c.fsm.HashAt}
	if err := c.Levels.closeToOlderBuilds(ctx); err != nil {
		return nil, err
	}
	c.group = group.New(c.groupConfig(), machine{c.fsm})
	c.ctx = c.group.Context()
	c.Levels.group = c.group
	c.timeKeeper = &timeKeeper{
		self:         cfg.ID,
		group:        c.group,
		view:         c.fsm.View,
		clock:        cfg.Clock,
		log:          cfg.Log,
		trustsClocks: cfg.TrustClocks,
		decisions:    make(chan jumpDecision),
	}
	c.group.WhileLeader(c.timeKeeper.run)
	c.group.WhileLeader(c.Levels.riseToPeerLevel)
	c.group.WhileLeader(c.Levels.completeIfBegun)
	c.fsm.Subscribe(c.onApplied)
	if err := c.openGroup(); err != nil {
		return nil, err
	}
	c.keyspace.Start(c.group, cfg.Services)
	if err := c.recordClusterID(); err != nil {
		_ = c.Close()
		return nil, err
	}
	c.registerPeerCalls(cfg.Services)
	methodWallClock.Register(cfg.Services, c.timeKeeper.serveWallClock)
	methodLevel.Register(cfg.Services, c.Levels.serveLevel)
	cfg.Mgmt.Handle(rpcnet.ALPNRaft, c.group.Transport().Handle)
	c.group.Go(func() {
		c.findCluster(c.ctx)
		c.group.Go(func() { c.awaitPendingPromotions(c.ctx) })
		c.watchMembership(c.ctx)
	})
	return c, nil
}

// openGroup opens the log and the database, and starts Raft. It then starts the background work that checks the
// database and removes deleted data.
func (c *Cluster) openGroup() error {
	c.Scrub = repair.NewScrub(repair.Config{
		ID:          c.cfg.ID,
		Dir:         c.cfg.Dir,
		FSM:         c.fsm,
		Group:       c.group,
		RaftLog:     func() repair.Log { return c.log },
		AwaitSpace:  func(bytes uint64) { c.cfg.DiskSpace.AwaitSpaceForRepair(bytes) },
		Peers:       c.cfg.Peers,
		CallTimeout: c.cfg.Timings.Call,
		Clock:       c.cfg.Clock,
		Log:         c.cfg.Log,
	})
	if err := c.group.Open(); err != nil {
		c.fsm.Close()
		return err
	}
	if err := c.fsm.RemoveUnusedFiles(); err != nil {
		c.cfg.Log.Warn("the files of earlier databases could not be deleted", "err", err)
	}
	c.repairSource = repair.NewSource(c.snapshots, c.log, c.group.TakeSnapshot, c.cfg.Clock)
	c.repairSource.RegisterPeerCalls(c.cfg.Services)
	c.Scrub.RegisterPeerCalls(c.cfg.Services)
	c.group.Go(func() { c.Scrub.Run(c.ctx) })
	c.Reclaimer = diskspace.NewReclaimer(c.fsm, c.group, c.archiveWait(), c.cfg.Clock, c.cfg.Log)
	c.group.Go(func() { c.Reclaimer.Run(c.ctx) })
	c.group.WhileLeader(diskspace.NewSweeper(c, c.fsm.View, c.cfg.Clock, c.cfg.Log).Run)
	return nil
}

// Stop stops Raft and all background work on this node; see [group.Group.Close]. The database stays open, so the
// replica can still be read until Close.
func (c *Cluster) Stop() error {
	if c.repairSource != nil {
		c.repairSource.Close()
	}
	return c.group.Close()
}

// Close calls Stop, and then closes the database. The replica reads as empty afterwards, so first close all ports that
// answer requests from it.
func (c *Cluster) Close() error {
	err := c.Stop()
	if errors.Is(err, group.ErrDiskHangs) {
		go c.fsm.Close() // do not wait: this blocks for as long as the disk hangs
	} else {
		c.fsm.Close()
	}
	return err
}

func (c *Cluster) groupConfig() group.Config {
	cfg := c.cfg
	return group.Config{
		ID:               cfg.ID,
		Advertise:        cfg.Advertise,
		Dir:              cfg.Dir,
		Disk:             diskWithDatabase{c},
		WasMember:        c.record.IsMember(),
		Copy:             cfg.Copy,
		Timings:          cfg.Timings,
		LogLimits:        cfg.log,
		DiskSpace:        cfg.DiskSpace,
		Screen:           diskspace.NewThrottle(c.fsm.View, cfg.Clock).Screen,
		CheckLevel:       c.Levels.checkCommands,
		ConfirmedReads:   cfg.ConfirmedReads,
		BeforeApply:      cfg.BeforeApply,
		TargetVoters:     cfg.TargetVoters,
		TargetFixed:      cfg.targetGiven,
		ReplaceAfter:     cfg.ReplaceAfter,
		Tuning:           c.fsm.Tuning,
		Peers:            cfg.Peers,
		Services:         cfg.Services,
		RaftDial:         cfg.RaftDial,
		Members:          c.transportMembers,
		Find:             c.queryPeer,
		Alive:            cfg.Alive,
		Stopping:         c.declines.Load,
		Track:            c.keyspace.TrackWrites,
		OnIsolated:       cfg.OnIsolated,
		Awake:            cfg.Awake,
		OnFatal:          cfg.OnFatal,
		Clock:            cfg.Clock,
		Log:              cfg.Log,
		Probe:            cfg.Probe,
		OldestUnarchived: c.archiveWait().oldestUnarchived,
		ProbeAfter: func() (after time.Duration) {
			c.fsm.View(func(st *state.Reader) { after = st.LeaseDuration() / 2 })
			return after
		},
		Zone: func(id string) (zone string) {
			c.fsm.View(func(st *state.Reader) { zone = st.Worker(id).GetZone() })
			return zone
		},
		OnElected: func(r *group.Term, commit commitFunc) error {
			if err := c.initCluster(commit); err != nil {
				return err
			}
			return c.timeKeeper.checkAtElection(r, commit)
		},
		OnDiskOpen: func(log *raftlog.Log, stable raft.StableStore, hadState bool) error {
			c.log, c.hadState = log, hadState
			return c.openPromises(stable)
		},
	}
}

// Keyspace returns the service that reads the keys of Redis clients.
func (c *Cluster) Keyspace() *keyread.Service { return c.keyspace }

// FSM returns the replicated state on this node.
func (c *Cluster) FSM() *fsm.FSM { return c.fsm }

// onApplied runs on Raft's FSM goroutine after each applied entry and each restored snapshot. It tells the Raft group
// of the progress, and updates what this node derives from the replica: the jumps of log time, the sets of voters, and
// the record in the data directory.
func (c *Cluster) onApplied(index uint64, events []state.Event) {
	if len(events) > 0 && events[0].Kind == state.EventRestored {
		c.fsm.View(func(s *state.Reader) { c.group.NotifyRestored(s.EntryTimeUS()) })
	}
	if slices.ContainsFunc(events, func(e state.Event) bool { return e.Kind == state.EventTimeJumped || e.Kind == state.EventRestored }) {
		c.fsm.View(func(s *state.Reader) { c.jumpedUS.Store(s.JumpedUS()) })
	}
	c.group.NotifyApplied(index)
	c.recordVoters(events)
	if c.cell.name != "" &&
		slices.ContainsFunc(events, func(e state.Event) bool { return e.Kind == state.EventCells || e.Kind == state.EventRestored }) {
		if err := c.cell.recordRemoval(); err != nil {
			c.group.StopOnFatalError(err)
		}
	}
	for _, e := range events {
		if e.Kind == state.EventCluster || e.Kind == state.EventRestored {
			// This happens once per cluster, or after a restore, so a disk sync is
			// affordable.
			if err := c.recordClusterID(); err != nil {
				c.group.StopOnFatalError(err)
			}
			return
		}
	}
}

// recordVoters does nothing unless events show a change of the voters or a restored snapshot. It then passes the new
// set of voters to the tracking of leases (L4). It also records the number of
// voters and the addresses of the other servers in the data directory.
func (c *Cluster) recordVoters(events []state.Event) {
	for _, e := range events {
		if e.Kind != state.EventVoters && e.Kind != state.EventRestored {
			continue
		}
		now := env.BootTime(c.cfg.Clock)
		var config uint64
		var voters []string
		c.fsm.View(func(s *state.Reader) {
			config, voters = s.Voters()
			c.formerVoters.applyConfig(now, config, voters, e.Kind == state.EventRestored)
		})
		if e.Kind == state.EventVoters && len(voters) > 1 {
			c.group.GoUnlessClosing(c.recordPeers)
		}
		size := min(group.OddVoters(len(voters)), VotersMin)
		if err := c.record.RaiseVoters(size); err != nil { // syncs only when the cluster reaches a new size
			c.group.StopOnFatalError(err)
		}
	}
}

// recordClusterID copies the cluster's id, the id of the cell's log, and the feature level from the replica into the
// data directory's record, where a start can read them before Raft runs. It does nothing until the cluster has an id.
func (c *Cluster) recordClusterID() error {
	var row *wire.ClusterRow
	var logID []byte
	c.fsm.View(func(s *state.Reader) { row, logID = s.Cluster(), s.Cells().Row().GetLogId() })
	if len(row.GetClusterId()) == 0 {
		return nil
	}
	return cmp.Or(c.record.SetCluster(row.GetClusterId(), logID), c.Levels.recordApplied())
}

// initCluster commits the first entry of a new cluster or cell, which sets the cluster's id. It runs on each newly
// elected leader, and does nothing if the state already has an id.
func (c *Cluster) initCluster(commit func([]*wire.Command) ([]*wire.Result, error)) error {
	var row *wire.ClusterRow
	c.fsm.View(func(s *state.Reader) { row = s.Cluster() })
	if len(row.GetClusterId()) > 0 {
		return nil
	}
	firstEntry := c.cfg.newClusterEntry
	if c.cell.name != "" {
		firstEntry = c.cell.addCell
	}
	cmds, err := firstEntry()
	if err != nil {
		return err
	}
	results, err := commit(cmds)
	if err != nil {
		return err
	}
	if code := results[0].GetCode(); code != wire.Code_OK && code != wire.Code_ALREADY_INITIALISED {
		return wire.Errorf(code, "the cluster could not be named")
	}
	return nil
}

// newClusterEntry returns the commands with which the log of a new cluster begins.
func (c *Config) newClusterEntry() ([]*wire.Command, error) {
	id := make([]byte, wire.IDBytes)
	if _, err := rand.Read(id); err != nil {
		return nil, err
	}
	cmds := []*wire.Command{{Kind: &wire.Command_InitCluster{InitCluster: &wire.InitCluster{
		ClusterId: id, RedisBudget: c.RedisBudget, DiskBudget: c.DiskBudget, FeatureLevel: cmp.Or(c.level, wire.FeatureLevel),
		LeaseUs: uint64(c.Lease / time.Microsecond),
	}}}}
	quota := wire.DefaultIdentityQuota(cmp.Or(c.DiskBudget, wire.DiskBudgetDefault))
	cmds = append(cmds, &wire.Command{Kind: &wire.Command_SetLimits{SetLimits: &wire.SetLimits{IdentityQuota: quota}}})
	if c.Birth == nil {
		return cmds, nil
	}
	more, err := c.Birth(id)
	return append(cmds, more...), err
}
