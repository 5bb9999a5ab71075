package keyring

import (
	"context"
	"crypto/rand"
	"slices"
	"time"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/pki"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
)

// rotateRetry is the pause before a failed rotation is tried again.
const rotateRetry = 2 * time.Second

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

// Rotate begins a new generation of keys, and returns the ring. It runs on the first cell's leader.
func (k *Keyring) Rotate(ctx context.Context, req admin.KeyRotation) (admin.KeyRing, error) {
	kinds, err := parseKinds(req.Kinds)
	if err == nil && len(req.Nonce) == 0 {
		req.Nonce, err = admin.NewNonce()
	}
	if err != nil {
		return admin.KeyRing{}, err
	}
	for {
		// The generation follows that of the loaded ring, so the log refuses a root that was wrapped before a lock-out.
		if err := k.Reload(); err != nil {
			return admin.KeyRing{}, err
		}
		next := k.Ring().Generation() + 1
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
			k.cfg.Cells.SpreadSettings(ctx) // Describe shows the nodes that lag
			return k.Describe(ctx), nil
		case wire.Code_KEYS_ROTATED: // a concurrent rotation came first: use the next generation
			if err := k.cfg.Log.Barrier(ctx); err != nil {
				return admin.KeyRing{}, err
			}
		default:
			return admin.KeyRing{}, wire.Errorf(code, "the cluster refused the new keys")
		}
	}
}

// RotateAwayFromFormerSecret runs while this node leads. It begins a new generation of keys if
// the newest is wrapped with a cluster key that `baton pki replace --finish` has retired. Only the
// first cell does so.
func (k *Keyring) RotateAwayFromFormerSecret(ctx context.Context) {
	for k.cfg.Cells.ID() == wire.FirstCell {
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
	k.cfg.View(func(st *state.Reader) { keys, now = st.Keyring(), max(now, st.TimeUS()) })
	for _, w := range k.cfg.Roster.ClusterWorkers() {
		l, reachable := states[w.GetId()]
		out.Nodes = append(out.Nodes, admin.KeysInUse{Node: w.GetName(), Generation: l.Generation, Reachable: reachable})
	}
	if len(keys) == 0 {
		keys = []*wire.KeyGeneration{{Kinds: wire.KeyKindsAll}}
	}
	taken := uint32(0)
	for _, row := range slices.Backward(keys) {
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
		return wire.Errorf(
			wire.Code_UNAVAILABLE,
			"the change was made, but this node cannot reach a quorum any more to show it: list the current state (%v)",
			err,
		)
	}
	return nil
}
