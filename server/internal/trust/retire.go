package trust

import (
	"context"
	"slices"

	"github.com/baton-cluster/baton/cells"
	"github.com/baton-cluster/baton/internal/pki"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/rpcnet/peer"
)

// When an operator takes a node out, the certificates of its machine are revoked: the node's, and the operator's that was made
// for it. Only a lock-out also stops a machine that signs itself a new one with ca.key.

var callRetire = peer.Method[string, struct{}]{Name: "trust.retire", ServedBy: peer.NodeOfCell}

// Retire revokes the certificates of the machine whose node has the given id, and has been removed. That may be this node.
func (r *Registry) Retire(ctx context.Context, worker string) (err error) {
	ctx, cancel := context.WithTimeout(ctx, recordTimeout)
	defer cancel()
	switch {
	case !r.cfg.Identity.IsShared():
	case r.cfg.Cells.ID() != wire.FirstCell:
		_, err = cells.Call(ctx, r.cfg.Cells, wire.FirstCell, callRetire, worker)
	case worker != r.cfg.Roster.Self:
		_, err = r.commitRetirement(ctx, worker)
	default: // it has no log any more
		for _, w := range r.cfg.Roster.Workers() {
			if w.GetId() == worker {
				continue
			}
			if _, err = callRetire.Call(ctx, r.cfg.Roster.Peers, w.GetEndpoint().MgmtAddr(), worker); err == nil {
				break
			}
		}
	}
	return err
}

func (r *Registry) commitRetirement(ctx context.Context, worker string) (struct{}, error) {
	err := r.update(WithCaller(ctx, Caller{}), func(cmd *wire.SetTrust) error {
		for _, c := range cmd.Trust.Credentials {
			if isMachine(c) && c.Worker == worker {
				setRetired(cmd.Trust, c, true)
			}
		}
		return nil
	})
	if err == nil {
		r.cfg.Cells.SpreadSettings(ctx)
	}
	return struct{}{}, err
}

// setRetired revokes a machine, or takes that back. The same goes for the operators that were made for the machine, unless
// another machine uses them.
func setRetired(t *wire.Trust, machine *wire.Credential, isRetired bool) {
	machine.Revoked = isRetired
	for _, c := range t.Credentials {
		holds := func(other *wire.Credential) bool {
			return !other.Revoked && other != machine && slices.Contains(other.Held, c.Id)
		}
		if c.BuiltIn && !c.LockedOut && slices.Contains(machine.Held, c.Id) && !slices.ContainsFunc(t.Credentials, holds) {
			c.Revoked = isRetired
		}
	}
}

// isRetired reports whether the holder of a node's certificate has left. It waits for no lock, because handshakes call it.
func (r *Registry) isRetired(h pki.Holder) bool {
	c := r.last.Load().Find(h.ID)
	return c.GetRevoked() && isMachine(c)
}
