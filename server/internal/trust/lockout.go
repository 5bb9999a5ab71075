package trust

import (
	"context"
	"errors"
	"slices"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/cluster/roster"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
)

// ErrOwnNode is the error of a LockOut that excludes the node on which it runs. That node must not create the new keys.
var ErrOwnNode = errors.New("a node cannot lock itself out")

// errNoChange ends an update without a commit.
var errNoChange = errors.New("no change")

// LockOut implements admin.Client.LockOut, except that it removes no node. nodes has the nodes of all cells. It runs on
// the first cell's leader. The whole change is one command, so a crash leaves nothing to finish.
func (r *Registry) LockOut(ctx context.Context, req admin.LockOutRequest, nodes []admin.NodeStatus) (admin.LockOutResult, error) {
	out := admin.LockOutResult{Items: []admin.LockOutItem{}}
	err := r.update(ctx, func(cmd *wire.SetTrust) error {
		p, generation := r.newPlan(cmd.Trust, nodes)
		if err := p.resolve(req, r.cfg.Clock.Wall()); err != nil {
			return err
		}
		out.Replacements = p.replacements
		p.newAccess = wire.NewAccessRules(req.Set, CallerOf(ctx).ID)
		if len(p.targets) == 0 {
			return p.checkRepetition()
		}
		o := p.apply()
		out.Items = o.items
		var err error
		if out.Pending, err = r.checkOutcome(ctx, o, p, req.DryRun); err != nil {
			return err
		}
		if req.DryRun {
			return errNoChange
		}
		if err := r.createKeys(cmd, o, generation, CallerOf(ctx)); err != nil {
			return err
		}
		cmd.LockOut.KeptBackupParts = o.keptBackupParts
		return nil
	})
	if err != nil && !errors.Is(err, errNoChange) {
		return admin.LockOutResult{}, err
	}
	if req.DryRun {
		return out, nil
	}
	for _, item := range out.Items {
		if item.Action != admin.ActionKeep {
			r.cfg.Log.Warn("a lock-out has revoked access", "kind", item.Kind, "name", item.Name, "id", item.ID, "by", CallerOf(ctx).Name)
		}
	}
	out.Pending = r.spread(ctx)
	for _, w := range r.cfg.Roster.ClusterWorkers() {
		if isLockedOut(r.read(), w.GetId()) {
			out.NotRemoved = append(out.NotRemoved, w.GetId())
		}
	}
	return out, nil
}

// newPlan also returns the number of the key ring's next generation.
func (r *Registry) newPlan(t *wire.Trust, nodes []admin.NodeStatus) (p *plan, generation uint64) {
	p = &plan{trust: t, nodes: slices.Clone(nodes), isValid: r.isValid}
	for _, w := range r.cfg.Roster.ClusterWorkers() { // a cell that is down reports no status
		if !slices.ContainsFunc(nodes, func(n admin.NodeStatus) bool { return n.ID == w.GetId() }) {
			p.nodes = append(p.nodes, admin.NodeStatus{ID: w.GetId(), Name: w.GetName()})
		}
	}
	r.cfg.View(func(st *state.Reader) {
		p.apiTokens, generation = st.APITokens(), st.NextKeyringGeneration()
		p.backupParts = st.BackupPolicy().Parts()
		p.access = st.Cluster().GetAccess()
		p.joinTokens = slices.DeleteFunc(st.JoinTokens(), func(t *wire.JoinToken) bool {
			return t.GetRevoked() || t.GetExpiresUs() <= st.TimeUS() || len(t.GetUses()) >= int(t.GetNodes())
		})
	})
	return p, generation
}

// checkOutcome fails if the lock-out cannot be carried out. It returns the nodes that stay and do not respond.
func (r *Registry) checkOutcome(ctx context.Context, o outcome, p *plan, dryRun bool) (unreachable []string, _ error) {
	// If no machine is on record, this node explains why.
	workers := slices.DeleteFunc(r.cfg.Roster.ClusterWorkers(), func(w *wire.WorkerRow) bool {
		return !o.keepsNode(w.GetId()) && (w.GetId() != r.cfg.Roster.Self || slices.ContainsFunc(p.trust.Credentials, hasPublicKey))
	})
	problems, unreachable := roster.CallWorkers(ctx, r.cfg.Roster, workers, callCheckInstall, struct{}{})
	for _, w := range workers {
		if problem := problems[w.GetId()]; problem != "" {
			return nil, wire.Errorf(wire.Code_BAD_REQUEST, "nothing was changed, because %s", problem)
		}
	}
	slices.Sort(unreachable)
	switch err := o.checkDecided(); {
	case err == nil:
		return unreachable, o.checkSurvivors(CallerOf(ctx), p.nodes)
	case dryRun: // it shows the open decisions
		return unreachable, nil
	default:
		return nil, err
	}
}

func hasPublicKey(c *wire.Credential) bool { return len(c.GetPublicKey()) > 0 }

// createKeys completes cmd with a new authority, secret and key ring.
func (r *Registry) createKeys(cmd *wire.SetTrust, o outcome, generation uint64, by Caller) (err error) {
	if !o.keepsNode(by.Node) { // the response would not arrive; after this code the client tries its next address
		return wire.Errorf(
			wire.Code_UNAVAILABLE,
			"the request came through a node that it locks out: give --addr the address of another node",
		)
	}
	if !o.keepsNode(r.cfg.Roster.Self) {
		return ErrOwnNode
	}
	keys := &wire.RotateKeys{Generation: generation, By: "a lock-out by " + by.Name}
	if keys.Nonce, err = admin.NewNonce(); err != nil {
		return err
	}
	cmd.LockOut, o.command.Keys = o.command, keys
	cmd.Trust.Succession, keys.Root, err = r.cfg.Identity.Succeed(o.kept, r.cfg.ClusterID(), generation)
	return err
}
