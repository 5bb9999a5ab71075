// Package trust keeps the replicated record of the credentials of operators and machines, and of who made each. With
// it a node authenticates admin requests, and the leader plans the lock-out of a machine. internal/pki/DESIGN.md has the design.
//
// It implements no cryptography, which is in package pki. Package keyring applies a committed lock-out to a node.
package trust

import (
	"context"
	"log/slog"
	"slices"
	"sync/atomic"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/baton-cluster/baton/cells"
	"github.com/baton-cluster/baton/cluster/roster"
	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/pki"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/rpcnet/peer"
	"github.com/baton-cluster/baton/store/state"
)

// Config holds the dependencies of a Registry. All fields are required.
type Config struct {
	Identity  *pki.Identity
	ClusterID func() []byte
	View      func(func(*state.Reader))
	Propose   func(context.Context, ...*wire.Command) ([]*wire.Result, error)
	// CatchUp returns when this node has applied all entries that were committed before, and Identity has their lock-outs.
	CatchUp func(context.Context) error
	// HasCaughtUp reports whether this process has applied all entries that were committed before its start.
	HasCaughtUp func() bool
	// IsStale reports whether this node reaches the cluster, but may not apply its log, as with a full disk.
	IsStale func() bool
	// ScanUnapplied is that of cluster.Cluster.
	ScanUnapplied func(visit func(*wire.Command)) error
	// Addr is this node's management address, and Join has those of other nodes that it knows without its state.
	Addr string
	Join []string
	// Install makes this node use a lock-out that its log may not have yet. An empty record has no effect.
	Install func(*wire.Succession)
	Roster  *roster.Roster
	Cells   *cells.Client
	Clock   env.Clock
	Log     *slog.Logger
}

// Registry reads and changes the cluster's wire.Trust. It is safe for concurrent use.
type Registry struct {
	cfg       Config
	updating  chan struct{} // a lock; it keeps a stream of other updates from starving a lock-out
	unapplied unappliedCredentials
	last      atomic.Pointer[wire.Trust] // the latest result of read
}

// New returns a Registry. It starts no goroutine.
func New(cfg Config) *Registry {
	r := &Registry{cfg: cfg, updating: make(chan struct{}, 1), unapplied: unappliedCredentials{scan: cfg.ScanUnapplied}}
	if cfg.Identity != nil {
		cfg.Identity.RefuseNodes(r.isRetired)
	}
	return r
}

// Calls between nodes.
var (
	callRecordMachine = peer.Method[machine, struct{}]{Name: "trust.record-machine", ServedBy: peer.NodeOfCell, DuringRecovery: true}
	callCheckInstall  = peer.Method[struct{}, string]{Name: "trust.check-install", ServedBy: peer.AnyNode}
	callCatchUp       = peer.Method[*wire.Succession, uint64]{Name: "trust.catch-up", ServedBy: peer.AnyNode}
	callSuccession    = peer.Method[string, *wire.Succession]{Name: "trust.succession", ServedBy: peer.AnyNode}
)

// RegisterPeerCalls adds the handlers for the registries of other nodes to s.
func (r *Registry) RegisterPeerCalls(s *peer.Services) {
	callRecordMachine.Register(s, r.commitMachine)
	callRetire.Register(s, r.commitRetirement)
	callIsRevoked.Register(s, r.serveIsRevoked)
	callCheckInstall.Register(s, func(context.Context, struct{}) (problem string, _ error) {
		if err := r.cfg.Identity.CheckInstall(); err != nil {
			problem = err.Error()
		}
		return problem, nil
	})
	callCatchUp.Register(s, func(ctx context.Context, lockOut *wire.Succession) (version uint64, err error) {
		r.cfg.Install(lockOut)          // if the locked-out node leads this cell, its log cannot bring the lock-out
		version = r.read().GetVersion() // before CatchUp, so that a lock-out of this version is installed
		return version, r.cfg.CatchUp(ctx)
	})
	callSuccession.Register(s, func(_ context.Context, authority string) (*wire.Succession, error) {
		if lockOut := r.read().GetSuccession(); lockOut.HasReplaced(authority) {
			return lockOut, nil
		}
		return &wire.Succession{}, nil
	})
}

// read returns this node's copy, which may be nil. The caller must not modify it.
func (r *Registry) read() (t *wire.Trust) {
	r.cfg.View(func(st *state.Reader) { t = st.Trust() })
	r.last.Store(t)
	return t
}

// update calls change with a command that holds a copy of the current record, and commits the command if the copy has
// changed. It begins again if another update came first, so change must be idempotent. It runs in the first cell.
func (r *Registry) update(ctx context.Context, change func(*wire.SetTrust) error) error {
	select {
	case r.updating <- struct{}{}:
		defer func() { <-r.updating }()
	case <-ctx.Done():
		return ctx.Err()
	}
	for {
		if err := r.cfg.CatchUp(ctx); err != nil {
			return err
		}
		old := r.read()
		if old == nil {
			old = &wire.Trust{}
		}
		if err := r.Check(CallerOf(ctx)); err != nil {
			return err
		}
		cmd := &wire.SetTrust{Trust: proto.CloneOf(old)}
		if err := change(cmd); err != nil || proto.Equal(cmd.Trust, old) {
			return err
		}
		if err := r.prune(cmd.Trust); err != nil {
			return err
		}
		cmd.Trust.Version++
		res, err := r.cfg.Propose(ctx, &wire.Command{Kind: &wire.Command_SetTrust{SetTrust: cmd}})
		if err != nil {
			return wire.Errorf(wire.Code_UNAVAILABLE, "the change may or may not have been made: repeat the command (%v)", err)
		}
		if code := res[0].GetCode(); code == wire.Code_OK {
			return r.cfg.CatchUp(ctx)
		} else if code != wire.Code_RETRY {
			return wire.Errorf(code, "the cluster refused the change of credentials")
		}
	}
}

// prune drops the oldest dispensable records until t is within its bound. That gives nobody access, because a lock-out
// distrusts whatever has no maker on record.
func (r *Registry) prune(t *wire.Trust) error {
	workers := r.cfg.Roster.ClusterWorkers()
	isCurrent := func(machine *wire.Credential) bool {
		return machine != nil && (machine.Worker == "" && r.isValid(machine) ||
			slices.ContainsFunc(workers, func(w *wire.WorkerRow) bool { return w.GetId() == machine.Worker }))
	}
	for len(t.Credentials) > wire.CredentialsMax {
		i := slices.IndexFunc(t.Credentials, func(c *wire.Credential) bool {
			switch {
			case isMachine(c):
				return !isCurrent(c)
			case c.BuiltIn && c.Revoked: // it would be valid again without its record
				return !r.cfg.Identity.Accepts(c.Id, c.Authority)
			case c.BuiltIn:
				return !isCurrent(t.Find(c.MadeBy))
			}
			return !r.isValid(c)
		})
		if i < 0 {
			return wire.Errorf(
				wire.Code_TOO_MANY,
				"the cluster has %d credentials of operators and machines, which is the most: revoke some with `baton token revoke --kind operator`",
				wire.CredentialsMax,
			)
		}
		t.Credentials = slices.Delete(t.Credentials, i, i+1)
	}
	return nil
}

// confirmRounds is how often spread asks a node. A node that lags confirms in the second round.
const confirmRounds = 4

// spread waits until the nodes of all cells have applied this node's record. It returns the names of the nodes that do
// not confirm that, except locked-out nodes.
func (r *Registry) spread(ctx context.Context) (pending []string) {
	r.cfg.Cells.SpreadSettings(ctx)
	t := r.read()
	workers := slices.DeleteFunc(r.cfg.Roster.ClusterWorkers(), func(w *wire.WorkerRow) bool { return isLockedOut(t, w.GetId()) })
	for range confirmRounds {
		versions, _ := roster.CallWorkers(ctx, r.cfg.Roster, workers, callCatchUp, t.GetSuccession())
		workers = slices.DeleteFunc(workers, func(w *wire.WorkerRow) bool { return versions[w.GetId()] >= t.GetVersion() })
	}
	for _, w := range workers {
		pending = append(pending, w.GetName())
	}
	slices.Sort(pending)
	return pending
}

// isValid reports whether a credential gives access. A restored record may be older than this node's last lock-out.
func (r *Registry) isValid(c *wire.Credential) bool {
	return !c.GetRevoked() && !hasExpired(c, r.cfg.Clock.Wall()) && r.cfg.Identity.Accepts(c.GetId(), c.GetAuthority())
}

// hasExpired reports whether c is a named operator's expired credential. Other certificates are renewed. c may be nil.
func hasExpired(c *wire.Credential, now time.Time) bool {
	return c != nil && !isMachine(c) && !c.GetBuiltIn() && now.Unix() > c.GetExpiresUnix()
}

func isMachine(c *wire.Credential) bool { return pki.Role(c.GetRole()) == pki.RoleNode }

// isLockedOut reports whether the node with the given id has credentials, and all of them are revoked.
func isLockedOut(t *wire.Trust, worker string) (yes bool) {
	for _, c := range t.GetCredentials() {
		if c.GetWorker() == worker {
			if yes = c.GetRevoked(); !yes {
				break
			}
		}
	}
	return yes
}

// put returns the record of h in t. If there is none, it adds one with the given maker.
func put(t *wire.Trust, h pki.Holder, madeBy string, now time.Time) (c *wire.Credential, added bool) {
	if c = t.Find(h.ID); c != nil {
		return c, false
	}
	c = &wire.Credential{Id: h.ID, Name: h.Name, Role: string(h.Role), Authority: h.Authority, MadeBy: madeBy, MadeUnix: now.Unix()}
	if !h.NotAfter.IsZero() {
		c.ExpiresUnix = h.NotAfter.Unix()
	}
	t.Credentials = append(t.Credentials, c)
	return c, true
}
