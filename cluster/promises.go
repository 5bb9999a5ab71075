package cluster

import (
	"context"
	"encoding/binary"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/baton-cluster/baton/cluster/group"
	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/net/peer"
	"github.com/baton-cluster/baton/internal/raft/lease"
	"github.com/baton-cluster/baton/internal/raft/raftlog"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store"
)

// The peer calls that renew leases and agree on fences.
var (
	methodRenew   = peer.Method[*wire.RenewReq, *wire.RenewResp]{Name: "lease.renew", ServedBy: peer.NodeOfOwnCell}
	methodPromise = peer.Method[*wire.PromiseReq, *wire.PromiseResp]{Name: "lease.promise", ServedBy: peer.NodeOfOwnCell}
)

// withdrawnKey is the stable store's key for the withdrawn promises. Like
// Raft's term and vote, they are small, must survive a restart, and are synced
// before they are reported.
var withdrawnKey = []byte("lease-withdrawn")

// boundKey is the stable store's key for two values of eight bytes each: the
// maximum length of this server's promises, in microseconds, and the oldest
// voter configuration that may still support a lease.
var boundKey = []byte("lease-bound")

// promises is the voter's side of leases: a lease.Server with its lock, and
// with the withdrawals and bounds that it keeps on disk.
type promises struct {
	mu     sync.Mutex // orders grants and withdrawals; read the clock while holding it
	server *lease.Server

	// writing is a semaphore that serializes disk writes; acquire it before mu.
	// It is not a mutex, because the disk may hang and waiters must be able to
	// give up.
	writing chan struct{}
	stable  raft.StableStore
	synced  []uint64 // the withdrawals on the disk, ascending

	over    uint64 // the second value of boundKey, as synced; guarded by mu
	binding bool   // the bounds are being written; guarded by mu
}

// openPromises reads this server's withdrawals and bounds from the disk.
func (c *Cluster) openPromises(stable raft.StableStore) error {
	data, err := stable.Get(withdrawnKey)
	if err != nil && err.Error() != "not found" { // compare the text, because raft exports no error for a missing key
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
	c.formerVoters.restoreSettledConfig(over)
	return nil
}

// readLeaseBounds decodes the value of boundKey.
func (c *Cluster) readLeaseBounds(stable raft.StableStore) (bound time.Duration, over uint64, err error) {
	data, err := stable.Get(boundKey)
	switch {
	case err != nil && err.Error() != "not found":
		return 0, 0, raftlog.DamagedFileError(c.cfg.Dir, err)
	case len(data) == 0 && c.hadState: // an earlier version did not write it
		return lease.TMax, 0, nil
	case len(data) == 0: // a server without any state has a new id, and has promised nothing
		return 0, 0, nil
	case len(data) != 16:
		return 0, 0, raftlog.DamagedFileError(c.cfg.Dir, "the bounds of leases are cut off")
	}
	return min(durationOf(binary.BigEndian.Uint64(data)), lease.TMax), binary.BigEndian.Uint64(data[8:]), nil
}

// updateLeaseBounds updates boundKey, if necessary, after a renewal of length t arrived at now. It
// does not wait for the disk: longer promises are refused until the longer bound is synced.
func (c *Cluster) updateLeaseBounds(now, t time.Duration) {
	p := &c.promises
	over := c.formerVoters.settledConfig(now)
	p.mu.Lock()
	defer p.mu.Unlock()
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
	p := &c.promises
	p.mu.Lock()
	now := env.BootTime(c.cfg.Clock)
	facts := c.leaseFacts(worker, r.Incarnation)
	code := p.server.GrantRenewal(now, r, facts)
	p.mu.Unlock()
	c.updateLeaseBounds(now, r.T)
	return lease.Grant{Server: c.cfg.ID, Nonce: r.Nonce, T: r.T, Code: code, Leads: c.hasQuorum()}
}

// leaseFacts returns the parts of this node's state that decide a renewal. Call it
// with promises.mu held, after reading the clock.
func (c *Cluster) leaseFacts(worker string, incarnation uint64) (f lease.Facts) {
	var applied uint64
	var in VoterConfig
	c.fsm.View(func(s *store.Reader) {
		applied = s.Index()
		in.Index, in.Voters = s.Voters()
		row := s.Worker(worker)
		fenced := row.GetState() == wire.WorkerState_WORKER_STATE_FENCED
		f.Current = row.GetIncarnation() == incarnation && !fenced
		f.Past = row.GetIncarnation() > incarnation || row.GetIncarnation() == incarnation && fenced
	})
	f.Applied, f.Logged = in.Index, c.group.LoggedVoters(in, applied).Index
	f.CaughtUp = applied >= c.log.LastIndexAtOpen()
	return f
}

// hasQuorum reports whether this node leads and has recently reached a
// majority. Without a majority Raft steps down within its leader lease, which
// is shorter than any worker's lease.
func (c *Cluster) hasQuorum() bool {
	return c.group.LeaderTerm() != nil && c.group.Raft().State() == raft.Leader
}

// forgetEndedIncarnations drops the promises and withdrawals of ended incarnations, once the state is at
// least as new as that of this server's former process.
func (c *Cluster) forgetEndedIncarnations() {
	var applied, epochs uint64
	current := map[uint64]bool{}
	c.fsm.View(func(s *store.Reader) {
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

// ReportOrWithdrawPromise returns how long this server's promise to an incarnation still runs.
// With withdraw it withdraws the promise permanently if it has run out. The
// withdrawal is on disk when ReportOrWithdrawPromise returns it.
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

// syncWithdrawal returns once the disk holds the withdrawal of incarnation.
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

// OwnPromise returns this server's promise to an incarnation, for use in this process only:
// a withdrawal may not be on the disk yet. It never waits for the disk.
func (c *Cluster) OwnPromise(incarnation uint64) lease.Promise {
	c.promises.mu.Lock()
	defer c.promises.mu.Unlock()
	return c.promises.server.PromiseTo(env.BootTime(c.cfg.Clock), incarnation)
}

// FenceElectorate returns the servers that must agree to a fence (L4).
func (c *Cluster) FenceElectorate() lease.Electorate {
	v := c.group.VoterConfigs()
	earlier, complete := c.formerVoters.setsBefore(env.BootTime(c.cfg.Clock), v.Applied.Index)
	mayFence := v.NoChangePending() && complete && !c.group.Contact().Status().MayHandOver
	return lease.Electorate{Config: v.Applied.Index, Voters: v.Applied.Voters, Earlier: earlier, MayFence: mayFence}
}

func (c *Cluster) serveRenew(_ context.Context, req *wire.RenewReq) (*wire.RenewResp, error) {
	g := c.GrantRenewal(req.GetWorker(), lease.Renewal{
		Server:      c.cfg.ID,
		Incarnation: req.GetIncarnation(),
		Nonce:       req.GetNonce(),
		T:           durationOf(req.GetLeaseUs()),
		Config:      req.GetVoterConfig(),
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

// SendRenewal sends a renewal to its server, which may be this node.
func (c *Cluster) SendRenewal(ctx context.Context, worker string, r lease.Renewal) (lease.Grant, error) {
	if r.Server == c.cfg.ID {
		return c.GrantRenewal(worker, r), nil
	}
	resp, err := group.CallServer(ctx, c.group, r.Server, methodRenew, &wire.RenewReq{
		Worker: worker, Incarnation: r.Incarnation, Nonce: r.Nonce, LeaseUs: uint64(r.T / time.Microsecond), VoterConfig: r.Config,
	})
	return lease.Grant{
		Server: r.Server,
		Nonce:  resp.GetNonce(),
		T:      durationOf(resp.GetLeaseUs()),
		Code:   resp.GetCode(),
		Leads:  resp.GetLeads(),
	}, err
}

// SendPromiseRequest sends a request for a promise to its server, which may be this node.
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

// formerVoters is lease.Voters behind a lock.
type formerVoters struct {
	mu  sync.Mutex
	set lease.Voters
}

func (f *formerVoters) applyConfig(now time.Duration, config uint64, voters []string, jump bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.set.ApplyConfig(now, config, voters, jump)
}

// setsBefore returns the sets of voters before config that may still support a
// lease, and whether the list is complete. It is incomplete while config is
// still being applied.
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
