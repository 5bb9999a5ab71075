// Package keyring manages a node's cryptographic keys while it runs: the cluster's replicated
// key ring and its rotation, join tokens and the enrolment of new nodes, open tokens, and the
// renewal of the node's certificate. The cryptography itself is in package pki.
package keyring

import (
	"context"
	"crypto/rand"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/peer"
	"github.com/baton-cluster/baton/internal/roster"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/migrate"
	"github.com/baton-cluster/baton/pki"
	"github.com/baton-cluster/baton/store"
)

// Log is the replicated log.
type Log interface {
	ProposeWait(ctx context.Context, cmds ...*wire.Command) ([]*wire.Result, error)
	// Barrier returns when this node has applied all entries that were committed before.
	Barrier(ctx context.Context) error
	LogTimeUS() uint64
}

// Config holds the dependencies of a Keyring. All fields are required.
type Config struct {
	Identity  *pki.Identity
	PKI       string // directory; it may hold the authority's key
	ClusterID func() []byte
	Log       Log
	View      func(func(*store.Store))
	Roster    *roster.Roster
	// Ready reports whether the node has finished starting.
	Ready func() bool
	Clock env.Clock
	// Wall returns the time of day by the clocks of most nodes.
	Wall   func() time.Time
	Logger *slog.Logger
}

// Keyring holds the cluster's keys, unwrapped, as this node has applied them. It is safe for
// concurrent use.
type Keyring struct {
	cfg  Config
	ring atomic.Pointer[pki.Ring]
	mu   sync.Mutex   // held during all of Reload, so that an older ring never replaces a newer one
	tls  *pki.UserTLS // nil: the user port is not served yet
}

// Open returns a Keyring with the keys that are applied now. Errors are those of Reload.
func Open(cfg Config) (*Keyring, error) {
	k := &Keyring{cfg: cfg}
	return k, k.Reload()
}

// Ring returns the current keys.
func (k *Keyring) Ring() *pki.Ring { return k.ring.Load() }

// Calls between nodes.
const (
	callKeyState peer.JSONMethod[struct{}, keyState] = "node.keys"
	callEnrol                                        = "node.enrol"
)

// RegisterPeerCalls adds the handlers for the keyrings of other nodes to s.
func (k *Keyring) RegisterPeerCalls(s *peer.Services) {
	callKeyState.Register(s, k.localState)
	peer.RegisterFunc(s, callEnrol, k.enrol)
}

// keyState describes the keys of one node.
type keyState struct {
	Generation uint64 `json:"generation"` // the newest in use
	CanSign    bool   `json:"can_sign"`   // the node can issue certificates
}

func (k *Keyring) localState(context.Context, struct{}) (keyState, error) {
	return keyState{Generation: k.Ring().Generation(), CanSign: pki.CanSign(k.cfg.PKI)}, nil
}

// gatherStates returns the keyState of each node by id, and the names of unreachable nodes.
func (k *Keyring) gatherStates(ctx context.Context) (states map[string]keyState, unreachable []string) {
	return roster.Gather(ctx, k.cfg.Roster, k.cfg.Roster.Workers(), callKeyState, struct{}{}, k.localState)
}

// rotateRetry is the pause before a failed rotation is tried again.
const rotateRetry = 2 * time.Second

// Newest returns the key with which the worker seals live state for a move.
func (k *Keyring) Newest() migrate.SealKey {
	generation, key := k.ring.Load().Seal()
	return migrate.SealKey{Generation: generation, Key: key}
}

// Of returns the seal key of a generation, and false if it has been dropped.
func (k *Keyring) Of(generation uint64) (migrate.SealKey, bool) {
	key, ok := k.ring.Load().SealOf(generation)
	return migrate.SealKey{Generation: generation, Key: key}, ok
}

// SetTicketKeys gives u the ticket keys of the ring, now and after each Reload.
func (k *Keyring) SetTicketKeys(u *pki.UserTLS) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.tls = u
	u.SetRing(k.ring.Load())
}

// Reload unwraps the keys that this node has applied, and uses them from now on. It returns
// KEYS_UNREADABLE if the node's PKI files and its data belong to different clusters.
func (k *Keyring) Reload() error {
	k.mu.Lock()
	defer k.mu.Unlock()
	var id []byte
	var keys []*wire.KeyGeneration
	k.cfg.View(func(st *store.Store) { id, keys = st.Cluster().GetClusterId(), st.Keys() })
	ring, err := k.cfg.Identity.OpenRing(id, keys)
	if err != nil {
		return err
	}
	if old := k.ring.Swap(ring); old != nil && old.Generation() != ring.Generation() {
		k.cfg.Logger.Info("a new generation of keys", "generation", ring.Generation())
	}
	if k.tls != nil {
		k.tls.SetRing(ring)
	}
	return nil
}

// FirstGeneration returns the commands with which a cluster's first leader creates its keys.
func FirstGeneration(id *pki.Identity, clusterID []byte) ([]*wire.Command, error) {
	nonce, err := admin.NewNonce()
	if err != nil {
		return nil, err
	}
	c, err := rotateCommand(id, clusterID, nonce, 1, wire.KeyKindsAll, "the cluster's first leader")
	return []*wire.Command{c}, err
}

// rotateCommand returns the command that begins a generation, with a new random root key.
func rotateCommand(id *pki.Identity, clusterID, nonce []byte, generation uint64, kinds uint32, by string) (*wire.Command, error) {
	root, err := id.NewRoot(clusterID, generation, rand.Reader)
	if err != nil {
		return nil, err
	}
	return &wire.Command{Kind: &wire.Command_RotateKeys{RotateKeys: &wire.RotateKeys{
		Nonce: nonce, Generation: generation, Root: root, Kinds: kinds, By: by,
	}}}, nil
}

// keyKinds maps the names in the admin API to kinds of keys.
var keyKinds = []struct {
	name string
	kind wire.KeyKind
}{
	{"ticket", wire.KeyKind_KEY_KIND_TICKET},
	{"address", wire.KeyKind_KEY_KIND_ADDRESS},
	{"seal", wire.KeyKind_KEY_KIND_SEAL},
}

// parseKinds returns the named kinds as a bit set. An empty list and "all" select all kinds.
func parseKinds(names []string) (set uint32, err error) {
	for _, name := range names {
		kind := uint32(0)
		if name == "all" {
			kind = wire.KeyKindsAll
		}
		for _, k := range keyKinds {
			if k.name == name {
				kind = uint32(k.kind)
			}
		}
		if kind == 0 {
			return 0, wire.Errorf(wire.Code_BAD_REQUEST, "invalid kind of key %q: use all, ticket, address or seal", name)
		}
		set |= kind
	}
	if set == 0 {
		set = wire.KeyKindsAll
	}
	return set, nil
}

func kindNames(set uint32) []string {
	names := []string{}
	for _, k := range keyKinds {
		if set&uint32(k.kind) != 0 {
			names = append(names, k.name)
		}
	}
	return names
}

// Rotate begins a new generation of keys, and returns the ring. It runs on the leader.
func (k *Keyring) Rotate(ctx context.Context, req admin.KeyRotation) (admin.KeyRing, error) {
	kinds, err := parseKinds(req.Kinds)
	if err == nil && len(req.Nonce) == 0 {
		req.Nonce, err = admin.NewNonce()
	}
	if err != nil {
		return admin.KeyRing{}, err
	}
	var next uint64 = 1
	k.cfg.View(func(st *store.Store) {
		if keys := st.Keys(); len(keys) > 0 {
			next = keys[len(keys)-1].GetGeneration() + 1
		}
	})
	for {
		cmd, err := rotateCommand(k.cfg.Identity, k.cfg.ClusterID(), req.Nonce, next, kinds, req.By)
		if err != nil {
			return admin.KeyRing{}, err
		}
		res, err := k.cfg.Log.ProposeWait(ctx, cmd)
		if err != nil {
			return admin.KeyRing{}, err
		}
		switch code := res[0].GetCode(); code {
		case wire.Code_OK:
			if err := k.awaitApplied(ctx); err != nil {
				return admin.KeyRing{}, err
			}
			return k.Describe(ctx), nil
		case wire.Code_KEYS_ROTATED: // a concurrent rotation came first: use the next generation
			next = res[0].GetCurrent() + 1
		default:
			return admin.KeyRing{}, wire.Errorf(code, "the cluster refused the new keys")
		}
	}
}

// DropFormerKey runs while this node leads. It begins a new generation of keys if the newest is
// wrapped with a cluster key that `baton pki replace --finish` has retired.
func (k *Keyring) DropFormerKey(ctx context.Context) {
	for {
		err := k.Reload() // include the rotations of earlier leaders
		if err == nil && k.ring.Load().Former() {
			_, err = k.Rotate(ctx, admin.KeyRotation{By: "a new cluster.key"})
		}
		if err == nil {
			return
		}
		k.cfg.Logger.Debug("the former cluster key is still in use: trying again", "err", err)
		if env.Sleep(ctx, k.cfg.Clock, rotateRetry) != nil {
			return
		}
	}
}

// Describe returns the generations that this node has applied, and the generation that each
// node uses. It returns no key material.
func (k *Keyring) Describe(ctx context.Context) admin.KeyRing {
	states, _ := k.gatherStates(ctx)
	now := k.cfg.Log.LogTimeUS()
	var keys []*wire.KeyGeneration
	out := admin.KeyRing{Generations: []admin.KeyGeneration{}, Nodes: []admin.KeysInUse{}}
	k.cfg.View(func(st *store.Store) {
		keys, now = st.Keys(), max(now, st.TimeUS())
		for _, w := range k.cfg.Roster.WorkersIn(st) {
			l, reachable := states[w.GetId()]
			out.Nodes = append(out.Nodes, admin.KeysInUse{Node: w.GetName(), Generation: l.Generation, Reachable: reachable})
		}
	})
	if len(keys) == 0 {
		keys = []*wire.KeyGeneration{{Kinds: wire.KeyKindsAll}}
	}
	taken := uint32(0)
	for i := len(keys) - 1; i >= 0; i-- {
		row := keys[i]
		g := admin.KeyGeneration{
			Generation: row.GetGeneration(), Kinds: kindNames(row.GetKinds()), InUse: kindNames(row.GetKinds() &^ taken),
			AgeUS: int64(now - min(now, row.GetMadeUs())), By: row.GetBy(), DropsInUS: -1,
		}
		if row.GetWallUs() > 0 {
			g.At = time.UnixMicro(row.GetWallUs()).UTC()
		}
		if r := row.GetReplacedUs(); r > 0 {
			g.DropsInUS = max(0, int64(r)+wire.KeyRetention.Microseconds()-int64(now))
		}
		taken |= row.GetKinds()
		out.Generations = append([]admin.KeyGeneration{g}, out.Generations...)
	}
	return out
}

// awaitApplied waits until this node has applied a change that was just committed. It may have
// lost leadership in between.
func (k *Keyring) awaitApplied(ctx context.Context) error {
	if err := k.cfg.Log.Barrier(ctx); err != nil {
		return wire.Errorf(wire.Code_UNAVAILABLE, "the change was made, but this node cannot reach a quorum any more to show it: list the current state (%v)", err)
	}
	return nil
}
