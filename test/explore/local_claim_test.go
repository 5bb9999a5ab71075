package explore

import (
	"fmt"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store"
)

// The rule of local_claim.go of package worker (F2). A query may ask for an activation at any moment, and such an
// activation leaves no trace in the log. So the search takes no step for it, and checks in each state what it would yield.

// trustsReplica reports whether a node holds its lease, and its replica has its last result. rule is the name under
// which a scope takes the second condition out.
func (w *world) trustsReplica(s *state, i uint8, rule string) bool {
	n := &s.n[i]
	lags := w.b.facts(n.view).index < n.lastResult && !w.drops(rule)
	holdsLease := n.lease == n.inc || w.b.facts(s.head).valid(i, n.inc)
	return !lags && holdsLease
}

// checkLocalClaim returns a complaint if a node could activate the session from a replica that is out of date.
func (w *world) checkLocalClaim(s *state, i uint8) string {
	n, head := &s.n[i], w.b.facts(s.head)
	mayHaveExpired := head.row == 0 && wire.Code(head.gone) == wire.Code_SESSION_EXPIRED // the search has no clocks
	mayClaim := n.up == 1 && n.inc != 0 && n.act == 0 && n.grp.prop == 0 && n.frozen == 0
	if !mayClaim || mayHaveExpired || !w.trustsReplica(s, i, "a local Claim needs the last result") {
		return ""
	}
	local, latest := w.b.rows.at(uint32(w.b.facts(n.view).row)), w.b.rows.at(uint32(head.row))
	if local.owner != i || local.epoch == latest.epoch && local.change == latest.change {
		return ""
	}
	claim := cmd{kind: kClaim, node: i, inc: n.inc, epoch: local.epoch}
	try := func() bool { return store.TryClaim(w.b.rebuild(n.view).Reader, w.b.command(claim).GetClaim()) != nil }
	if !w.b.claims.get(localCommand{n.view, claim}, try) {
		return ""
	}
	return fmt.Sprintf("F2: node %d may activate the session from a replica that lacks its last change", i+1)
}
