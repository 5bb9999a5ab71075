package cluster

import (
	"context"
	"encoding/binary"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/baton-cluster/baton/cluster/group"
	"github.com/baton-cluster/baton/cluster/lease"
	"github.com/baton-cluster/baton/cluster/raftlog"
	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/rpcnet/peer"
	"github.com/baton-cluster/baton/store/state"
)

// The peer calls that renew leases and agree on fences.
var (
	methodRenew   = peer.Method[*wire.RenewReq, *wire.RenewResp]{Name: "lease.renew", ServedBy: peer.NodeOfOwnCell}
	methodPromise = peer.Method[*wire.PromiseReq, *wire.PromiseResp]{Name: "lease.promise", ServedBy: peer.NodeOfOwnCell}
)

// withdrawnKey is the key in Raft's stable store for the incarnations to whose fence this voter has agreed, and whose
// leases it therefore never renews again (L3). Like Raft's term and vote, the list is small, must survive a restart,
// and is synced before it is reported.
var withdrawnKey = []byte("lease-withdrawn")

// boundKey is the key in Raft's stable store for two values of eight bytes each, which a voter needs after a restart.
// The first is the longest duration for which it grants leases, in microseconds; it agrees to no fence for that long
// after a restart, because it has forgotten its grants (L3). The second is the log index of the oldest configuration of
// voters under which a lease may still be running (L4).
var boundKey = []byte("lease-bound")

// promises is the voter's side of the workers' leases. A promise is the voter's word not to agree to an incarnation's
// fence for a time. A withdrawal is its permanent agreement to the fence, after the promise has run out. lease.Server
// has these rules; this type adds the lock, and stores on disk what must survive a restart.
type promises struct {
	// mu guards server, transits and renewedAt. Read the clock only after taking mu, so that grants and withdrawals see ascending times.
	mu       sync.Mutex
	server   *lease.Server
	transits lease.Transits
	// renewedAt has the wall time of each current incarnation's last request for a renewal.
	renewedAt map[uint64]time.Time

	// writing is a semaphore that serializes disk writes; acquire it before mu.
	// It is not a mutex, because the disk may hang and waiters must be able to
	// give up.
	writing chan struct{}
	stable  raft.StableStore
	// synced lists, in ascending order, the incarnations whose withdrawal is on disk. It is guarded by writing.
	synced []uint64

	// over is the log index of the oldest configuration of voters under which a lease may still be running, as last
	// synced under boundKey. It is guarded by mu.
	over uint64
	// binding is set while a goroutine writes boundKey. It is guarded by mu.
	binding bool
}

// openPromises initializes c.promises from Raft's stable store, before Raft starts. It reads the incarnations to whose
// fence this voter has agreed, and the values under boundKey.
func (c *Cluster) openPromises(stable raft.StableStore) error {
	data, err := stable.Get(withdrawnKey)
	if raftlog.IgnoreNotFound(err) != nil {
		return raftlog.DamagedFileError(c.cfg.Dir, err)
	}
	if len(data)%8 != 0 {
		return raftlog.DamagedFileError(c.cfg.Dir, "the withdrawals of leases are cut off")
	}
	var withdrawn []uint64
	for ; len(data) > 0; data = data[8:] {
		withdrawn = append(withdrawn, binary.BigEndian.Uint64(data))
	}
	bound, over, err := c.readLeaseBounds(stable)
	if err != nil {
		return err
	}
	c.promises.stable, c.promises.synced = stable, withdrawn
	c.promises.writing = make(chan struct{}, 1)
	c.promises.server = lease.NewServer(env.BootTime(c.cfg.Clock), withdrawn, bound)
	c.promises.over = over
	c.promises.renewedAt = map[uint64]time.Time{}
	c.formerVoters.restoreSettledConfig(over)
	return nil
}

// readLeaseBounds reads the two values under boundKey: the longest duration for which this voter has granted leases,
// and the log index of the oldest configuration of voters under which a lease may still be running.
func (c *Cluster) readLeaseBounds(stable raft.StableStore) (bound time.Duration, over uint64, err error) {
	data, err := stable.Get(boundKey)
	switch {
	case raftlog.IgnoreNotFound(err) != nil:
		return 0, 0, raftlog.DamagedFileError(c.cfg.Dir, err)
	case len(data) == 0 && c.hadState: // without a record, assume the longest lease
		return lease.TMax, 0, nil
	case len(data) == 0: // a server without any state has a new id, and has promised nothing
		return 0, 0, nil
	case len(data) != 16:
		return 0, 0, raftlog.DamagedFileError(c.cfg.Dir, "the bounds of leases are cut off")
	}
	return min(durationOf(binary.BigEndian.Uint64(data)), lease.TMax), binary.BigEndian.Uint64(data[8:]), nil
}

// updateLeaseBounds is called after each request to renew a lease for the duration t. If the longest lease duration or
// the configuration of voters stored under boundKey is out of date, it writes the new values in the background. It does
// not wait for the disk; until a longer duration is synced, this voter refuses renewals of that length.
func (c *Cluster) updateLeaseBounds(now, t time.Duration) {
	p := &c.promises
	over := c.formerVoters.settledConfig(now)
	p.mu.Lock()
	defer p.mu.Unlock()
	if t >= lease.TMin {
		t = lease.Patience(t) // any worker may become idle, and then requests promises of that length
	}
	bound, other := p.server.NextBound(now, t)
	if p.binding || !other && over == p.over {
		return
	}
	p.server.SetBound(bound, false)
	p.binding = c.group.GoUnlessClosing(func() {
		err := p.writeBounds(bound, over)
		p.mu.Lock()
		defer p.mu.Unlock()
		p.binding = false
		if err == nil {
			p.server.SetBound(bound, true)
			p.over = over
		}
	})
}

func (p *promises) writeBounds(bound time.Duration, over uint64) error {
	p.writing <- struct{}{}
	defer func() { <-p.writing }()
	data := binary.BigEndian.AppendUint64(nil, uint64(bound/time.Microsecond))
	return p.stable.Set(boundKey, binary.BigEndian.AppendUint64(data, over))
}

// GrantRenewal returns this voter's response to a worker's request to renew its lease.
func (c *Cluster) GrantRenewal(worker string, r lease.Renewal) lease.Grant {
	// Renewals that trickle in would put off the fence of a worker that has long given up.
	if c.isAbandoned(r) || c.FindsLate(worker) {
		return lease.Grant{Server: c.cfg.ID, Nonce: r.Nonce, T: r.T, Code: wire.Code_UNAVAILABLE, Leads: c.hasQuorum()}
	}
	p := &c.promises
	p.mu.Lock()
	now := env.BootTime(c.cfg.Clock)
	facts := c.leaseFacts(worker, r.Incarnation)
	code := p.server.GrantRenewal(now, r, facts)
	if facts.Current && r.Incarnation != 0 {
		p.renewedAt[r.Incarnation] = c.cfg.Clock.Wall()
	}
	p.mu.Unlock()
	c.updateLeaseBounds(now, r.T)
	return lease.Grant{Server: c.cfg.ID, Nonce: r.Nonce, T: r.T, Code: code, Leads: c.hasQuorum()}
}

// TakeLastRenewal returns when an incarnation that has ended last asked this process for a renewal, or the zero time. It
// forgets that time.
func (c *Cluster) TakeLastRenewal(incarnation uint64) time.Time {
	p := &c.promises
	p.mu.Lock()
	defer p.mu.Unlock()
	at := p.renewedAt[incarnation]
	delete(p.renewedAt, incarnation)
	return at
}

// isAbandoned reports whether a renewal arrives so late that its sender no longer waits for the response.
func (c *Cluster) isAbandoned(r lease.Renewal) bool {
	p := &c.promises
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.transits.IsAbandoned(env.BootTime(c.cfg.Clock), r)
}

// leaseFacts reads from this node's replica and log what decides whether a worker's lease may be renewed: whether the
// incarnation is still valid, which configuration of voters is in force, and whether the replica has caught up since
// the start. Call it with promises.mu held, after reading the clock.
func (c *Cluster) leaseFacts(worker string, incarnation uint64) (f lease.Facts) {
	var applied uint64
	var in VoterConfig
	c.fsm.View(func(s *state.Reader) {
		applied = s.Index()
		in.Index, in.Voters = s.Voters()
		row := s.Worker(worker)
		fenced := row.GetState() == wire.WorkerState_WORKER_STATE_FENCED
		f.Current = row.GetIncarnation() == incarnation && !fenced
		f.Past = row.GetIncarnation() > incarnation || row.GetIncarnation() == incarnation && fenced
	})
	f.Applied, f.Logged = in.Index, c.group.LoggedVoters(in, applied).Index
	f.CaughtUp = applied >= c.log.LastIndexAtOpen() && !c.group.IsCopy() // a copy may have forgotten a withdrawal
	return f
}

// hasQuorum reports whether this node leads and has recently reached a majority. It sends no request: Raft makes a
// leader step down that has had no contact with a majority for Timings.Lease.
func (c *Cluster) hasQuorum() bool {
	return c.group.LeaderTerm() != nil && c.group.Raft().State() == raft.Leader
}

// forgetEndedIncarnations drops what this voter remembers about the leases of incarnations that the replica shows as
// fenced or replaced. It does nothing until the replica has applied all entries that the log held at the start, because
// an older replica may show an ended incarnation as valid.
func (c *Cluster) forgetEndedIncarnations() {
	var applied, epochs uint64
	current := map[uint64]bool{}
	c.fsm.View(func(s *state.Reader) {
		applied, epochs = s.Index(), s.Epochs()
		for _, w := range s.Workers() {
			if w.GetState() != wire.WorkerState_WORKER_STATE_FENCED {
				current[w.GetIncarnation()] = true
			}
		}
	})
	if applied < c.log.LastIndexAtOpen() {
		return
	}
	c.promises.mu.Lock()
	defer c.promises.mu.Unlock()
	c.promises.server.ForgetEnded(func(n uint64) bool { return n <= epochs && !current[n] })
}

// ReportOrWithdrawPromise returns how much longer this voter has promised not to agree to the fence of an incarnation.
// If the argument withdraw is set and the promise has run out, the voter agrees to the fence, and never renews that
// incarnation's lease again. A result with Withdrawn set is returned only after the agreement is synced to disk.
func (c *Cluster) ReportOrWithdrawPromise(incarnation uint64, withdraw bool) (lease.Promise, error) {
	if withdraw {
		c.forgetEndedIncarnations() // keeps the list on disk to current incarnations
	}
	p := &c.promises
	p.mu.Lock()
	now := env.BootTime(c.cfg.Clock)
	got := p.server.PromiseTo(now, incarnation)
	if withdraw {
		got = p.server.WithdrawIfExpired(now, incarnation)
	}
	p.mu.Unlock()
	if !got.Withdrawn {
		return got, nil
	}
	// Sync on another goroutine: the disk may hang, and this node must be able to
	// stop.
	return got, c.group.AwaitRaftCall(c.ctx, func() error { return p.syncWithdrawal(incarnation) })
}

// syncWithdrawal returns once this voter's agreement to the fence of the incarnation is synced to disk. The caller has
// already recorded the agreement in p.server, and does not hold p.mu.
func (p *promises) syncWithdrawal(incarnation uint64) error {
	p.writing <- struct{}{}
	defer func() { <-p.writing }()
	if slices.Contains(p.synced, incarnation) {
		return nil
	}
	p.mu.Lock()
	list := p.server.Withdrawals()
	p.mu.Unlock()
	var data []byte
	for _, n := range list {
		data = binary.BigEndian.AppendUint64(data, n)
	}
	if err := p.stable.Set(withdrawnKey, data); err != nil {
		return wire.Errorf(wire.Code_INTERNAL, "a withdrawal cannot be written: %v", err)
	}
	p.synced = list
	return nil
}

// OwnPromise returns how much longer this voter has promised not to agree to the fence of an incarnation, and whether
// it has already agreed. OwnPromise never waits for the disk, so an agreement in the result may not be durable yet, and
// must not be reported to other nodes.
func (c *Cluster) OwnPromise(incarnation uint64) lease.Promise {
	c.promises.mu.Lock()
	defer c.promises.mu.Unlock()
	return c.promises.server.PromiseTo(env.BootTime(c.cfg.Clock), incarnation)
}

// FenceElectorate returns the servers whose agreement a fence needs: the present voters, and the former sets of voters
// that may have granted a lease that is still running (L4). The result also says whether a fence may be committed now.
func (c *Cluster) FenceElectorate() lease.Electorate {
	v := c.group.VoterConfigs()
	earlier, complete := c.formerVoters.setsBefore(env.BootTime(c.cfg.Clock), v.Applied.Index)
	// A deposed leader's director runs until Raft has stored the new term, which takes long on a disk that hangs.
	leader, _ := c.Leader()
	mayFence := leader == c.cfg.ID && v.NoChangePending() && complete && !c.group.Contact().Status().MayBeReplaced
	return lease.Electorate{Config: v.Applied.Index, Voters: v.Applied.Voters, Earlier: earlier, MayFence: mayFence}
}

func (c *Cluster) serveRenew(_ context.Context, req *wire.RenewReq) (*wire.RenewResp, error) {
	g := c.GrantRenewal(req.GetWorker(), lease.Renewal{
		Server:      c.cfg.ID,
		Incarnation: req.GetIncarnation(),
		Nonce:       req.GetNonce(),
		T:           durationOf(req.GetLeaseUs()),
		Config:      req.GetVoterConfig(),
		SentAt:      durationOf(req.GetSentUs()),
	})
	return &wire.RenewResp{Nonce: g.Nonce, Code: g.Code, LeaseUs: req.GetLeaseUs(), Leads: g.Leads}, nil
}

func (c *Cluster) servePromise(_ context.Context, req *wire.PromiseReq) (*wire.PromiseResp, error) {
	p, err := c.ReportOrWithdrawPromise(req.GetIncarnation(), req.GetWithdraw())
	if err != nil {
		return nil, err
	}
	left := uint64((p.Left + time.Microsecond - 1) / time.Microsecond)
	return &wire.PromiseResp{LeftUs: left, Withdrawn: p.Withdrawn, Quiet: p.Quiet}, nil
}

// SendRenewal asks the voter r.Server, which may be this node, to renew the lease of a worker, and returns the
// response.
func (c *Cluster) SendRenewal(ctx context.Context, worker string, r lease.Renewal) (lease.Grant, error) {
	if r.Server == c.cfg.ID {
		return c.GrantRenewal(worker, r), nil
	}
	resp, err := group.CallServer(ctx, c.group, r.Server, methodRenew, &wire.RenewReq{
		Worker: worker, Incarnation: r.Incarnation, Nonce: r.Nonce, LeaseUs: uint64(r.T / time.Microsecond), VoterConfig: r.Config,
		SentUs: uint64(r.SentAt / time.Microsecond),
	})
	return lease.Grant{
		Server: r.Server,
		Nonce:  resp.GetNonce(),
		T:      durationOf(resp.GetLeaseUs()),
		Code:   resp.GetCode(),
		Leads:  resp.GetLeads(),
	}, err
}

// SendPromiseRequest asks the voter a.Server, which may be this node, how much longer it has promised not to agree to
// the fence of an incarnation. If a.Withdraw is set, it also asks the voter to agree; see ReportOrWithdrawPromise.
func (c *Cluster) SendPromiseRequest(ctx context.Context, a lease.Request) (lease.Promise, error) {
	if a.Server == c.cfg.ID {
		return c.ReportOrWithdrawPromise(a.Incarnation, a.Withdraw)
	}
	resp, err := group.CallServer(ctx, c.group, a.Server, methodPromise, &wire.PromiseReq{Incarnation: a.Incarnation, Withdraw: a.Withdraw})
	return lease.Promise{Left: durationOf(resp.GetLeftUs()), Withdrawn: resp.GetWithdrawn(), Quiet: resp.GetQuiet()}, err
}

// durationOf converts microseconds to a duration, capped to prevent overflow.
func durationOf(us uint64) time.Duration {
	const most = time.Duration(1) << 61
	return time.Duration(min(us, uint64(most/time.Microsecond))) * time.Microsecond
}

// formerVoters remembers the sets of voters that were replaced so recently that a lease granted by them may still be
// running. A fence needs the agreement of those sets too (L4). The type wraps lease.Voters for concurrent use.
type formerVoters struct {
	mu  sync.Mutex
	set lease.Voters
}

func (f *formerVoters) applyConfig(now time.Duration, config uint64, voters []string, jump bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.set.ApplyConfig(now, config, voters, jump)
}

// setsBefore returns the former sets of voters that may have granted a lease that is still running. config is the log
// index of the present configuration. The result complete is false if a set may be missing: because a snapshot has
// recently skipped configurations, or because applyConfig has not been called for config yet.
func (f *formerVoters) setsBefore(now time.Duration, config uint64) (sets [][]string, complete bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	sets, complete = f.set.FormerSets(now)
	return sets, complete && f.set.Config() == config
}

func (f *formerVoters) settledConfig(now time.Duration) uint64 {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.set.SettledConfig(now)
}

func (f *formerVoters) restoreSettledConfig(config uint64) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.set.RestoreSettledConfig(config)
}
