package trust

import (
	"bytes"
	"cmp"
	"encoding/hex"
	"slices"
	"strings"
	"time"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/internal/pki"
	"github.com/baton-cluster/baton/internal/wire"
)

// A plan decides what a lock-out keeps. It does no I/O.
//
// The locked-out machine could sign any certificate, so a list of what it has made would be incomplete. Instead,
// something stays only if the chain of its makers is on record, avoids that machine, and ends at the cluster's first
// machine or at something that the request keeps. Makers stay on record as they were, so that a thief cannot
// clear its credentials with a lock-out of its own.
type plan struct {
	trust       *wire.Trust // a copy, which apply changes
	apiTokens   []*wire.APIToken
	joinTokens  []*wire.JoinToken // those that can still be used
	backupParts []wire.BackupPart
	access      *wire.AccessRules
	nodes       []admin.NodeStatus
	isValid     func(*wire.Credential) bool

	targets      []*wire.Credential // what the request names, unless it is locked out already
	replacements []admin.LockOutItem
	vouched      map[string]bool   // the ids of what the request keeps
	newAccess    *wire.AccessRules // what the request sets
}

// tokenID returns the id by which a request may name an API token.
func tokenID(t *wire.APIToken) string { return hex.EncodeToString(t.GetHash()[:wire.IDBytes]) }

// nodeOf returns the node that uses a credential, or nil.
func (p *plan) nodeOf(c *wire.Credential) *admin.NodeStatus {
	if i := slices.IndexFunc(p.nodes, func(n admin.NodeStatus) bool { return n.ID == c.Worker }); i >= 0 {
		return &p.nodes[i]
	}
	return nil
}

// resolve sets targets, replacements and vouched.
func (p *plan) resolve(req admin.LockOutRequest, now time.Time) error {
	if len(req.Names) == 0 {
		return wire.Errorf(wire.Code_BAD_REQUEST, "name the machine to lock out")
	}
	for _, n := range p.nodes { // a node that has not reported its keys can be named too
		if !slices.ContainsFunc(p.trust.Credentials, func(c *wire.Credential) bool { return c.Worker == n.ID }) {
			c, _ := put(p.trust, pki.Holder{ID: n.ID, Name: n.Name, Role: pki.RoleNode}, wire.UnknownMaker, now)
			c.Worker = n.ID
		}
	}
	for _, name := range req.Names {
		found := p.findCredentials(name)
		if len(found) == 0 {
			return wire.Errorf(wire.Code_BAD_REQUEST, "no machine or operator of this cluster has had the name or id %q", name)
		}
		machines := slices.DeleteFunc(slices.Clone(found), func(c *wire.Credential) bool { return !isMachine(c) })
		if last := len(machines) - 1; last > 0 && !machines[last].Revoked && !p.hasLeft(machines[last]) {
			newest := machines[last]
			if n := p.nodeOf(newest); n == nil || !n.Reachable {
				return wire.Errorf(wire.Code_BAD_REQUEST, "several machines have had the name %s, and the newest does not respond: "+
					"give the id %s for the newest, or %s for the one before it", name, newest.Id, machines[last-1].Id)
			}
			p.replacements = append(p.replacements, admin.LockOutItem{Kind: admin.KindMachine, Name: name, ID: newest.Id})
			found = slices.DeleteFunc(found, func(c *wire.Credential) bool { return c == newest })
		}
		p.targets = append(p.targets, slices.DeleteFunc(found, (*wire.Credential).GetLockedOut)...)
	}
	p.vouched = map[string]bool{}
	for _, name := range req.Keep {
		if err := p.vouchFor(name); err != nil {
			return err
		}
	}
	return nil
}

func (p *plan) findCredentials(name string) []*wire.Credential {
	return slices.DeleteFunc(slices.Clone(p.trust.Credentials), func(c *wire.Credential) bool { return c.Name != name && c.Id != name })
}

// vouchFor adds the one thing with a name to vouched. The thief may have given a familiar name to a second.
func (p *plan) vouchFor(name string) error {
	var ids []string
	for _, c := range p.findCredentials(name) {
		if p.isValid(c) && !p.isStolen(c) {
			ids = append(ids, c.Id)
		}
	}
	for _, t := range p.apiTokens {
		if t.GetName() == name || tokenID(t) == name {
			ids = append(ids, tokenID(t))
		}
	}
	for _, part := range p.backupParts {
		if item := describeBackupPart(part); item.Name == name || item.ID == name {
			ids = append(ids, item.ID)
		}
	}
	for _, rule := range p.access.GetRules() {
		if item := describeRule(rule); item.Name == name || item.ID == name {
			ids = append(ids, item.ID)
		}
	}
	switch len(ids) {
	case 0:
		return wire.Errorf(
			wire.Code_BAD_REQUEST,
			"cannot keep %q: no line of --dry-run has that whole name or id, or its key is being locked out",
			name,
		)
	case 1:
		p.vouched[ids[0]] = true
		return nil
	}
	return wire.Errorf(
		wire.Code_BAD_REQUEST,
		"%q is the name of %s: give --keep the id instead; --dry-run describes each",
		name,
		strings.Join(ids, " and "),
	)
}

// isStolen reports whether c is a target, or its key was on a target's disk.
func (p *plan) isStolen(c *wire.Credential) bool {
	return slices.ContainsFunc(p.targets, func(t *wire.Credential) bool { return t == c || slices.Contains(t.Held, c.Id) })
}

// suspicion returns the reason why the thief may have the key of c, or "".
func (p *plan) suspicion(c *wire.Credential) string {
	switch {
	case p.isStolen(c):
		return "its key is on the locked-out machine"
	case p.vouched[c.Id]:
		return ""
	}
	earlier := p.trust.Credentials[:slices.Index(p.trust.Credentials, c)]
	for _, t := range p.targets {
		if len(c.JoinToken) > 0 && bytes.Equal(c.JoinToken, t.JoinToken) && slices.Contains(earlier, t) {
			return "it joined after " + t.Name + " with the same token"
		}
	}
	return p.suspicionOfMaker(c.MadeBy, earlier)
}

// suspicionOfMaker returns the reason why the thief may have made something, or "". The maker must be among the given
// older records, so the recursion ends.
func (p *plan) suspicionOfMaker(id string, among []*wire.Credential) string {
	switch maker := p.trust.Find(id); {
	case id == "":
		return ""
	case !slices.Contains(among, maker):
		return "its maker is not on record"
	case p.suspicion(maker) != "":
		return "made by " + maker.Name
	}
	return ""
}

// decide returns the action for a credential, or "" if it gives no access anyway.
func (p *plan) decide(c *wire.Credential) (action, why string) {
	why = p.suspicion(c)
	switch isNode := p.nodeOf(c) != nil; {
	case slices.Contains(p.targets, c):
		return admin.ActionLockOut, ""
	case isNode && !c.Revoked && len(c.PublicKey) == 0:
		return admin.ActionDecide, "its key is not on record, so it cannot be kept"
	case !p.isValid(c):
		return "", ""
	case isNode && why != "":
		return admin.ActionDecide, why
	case why != "":
		return admin.ActionRevoke, why
	case p.vouched[c.Id]:
		return admin.ActionKeep, "on request"
	case p.hasLeft(c) || c.BuiltIn && p.hasLeft(p.trust.Find(c.MadeBy)):
		return admin.ActionRevoke, "the machine is no longer in the cluster"
	}
	return admin.ActionKeep, ""
}

// hasLeft reports whether c is a machine whose node was removed or replaced. c may be nil.
func (p *plan) hasLeft(c *wire.Credential) bool {
	return c.GetWorker() != "" && p.nodeOf(c) == nil && !p.vouched[c.Id]
}

// outcome is the result of a plan.
type outcome struct {
	items           []admin.LockOutItem
	kept            []*wire.Credential
	keptBackupParts []string      // their ids
	command         *wire.LockOut // without keys, and without keptBackupParts
}

// apply marks the credentials in p.trust, and returns the rest of the lock-out.
func (p *plan) apply() outcome {
	o := outcome{command: &wire.LockOut{}}
	actions := map[string]string{}
	for _, c := range p.trust.Credentials {
		item := admin.LockOutItem{Kind: admin.KindOperator, Name: c.Name, ID: c.Id, At: time.Unix(c.MadeUnix, 0).UTC()}
		if isMachine(c) {
			item.Kind = admin.KindMachine
		}
		if item.Action, item.Why = p.decide(c); item.Action != "" {
			actions[c.Id], o.items = item.Action, append(o.items, item)
		}
	}
	p.decideTokens(&o)
	p.decideBackupParts(&o)
	p.decideAccess(&o)
	for _, c := range p.trust.Credentials { // only now, because the decisions read these fields
		if actions[c.Id] != admin.ActionKeep {
			c.Revoked, c.LockedOut = true, c.LockedOut || actions[c.Id] == admin.ActionLockOut
			continue
		}
		o.kept = append(o.kept, c)
	}
	order := []string{admin.ActionLockOut, admin.ActionDecide, admin.ActionRevoke, admin.ActionKeep}
	slices.SortStableFunc(
		o.items,
		func(a, b admin.LockOutItem) int { return slices.Index(order, a.Action) - slices.Index(order, b.Action) },
	)
	return o
}

func (p *plan) decideTokens(o *outcome) {
	for _, t := range p.apiTokens {
		item := admin.LockOutItem{
			Action: admin.ActionKeep,
			Kind:   admin.KindAPIToken,
			Name:   t.GetName(),
			ID:     tokenID(t),
			At:     time.UnixMicro(t.GetWallUs()).UTC(),
		}
		switch item.Why = p.suspicionOfMaker(t.GetMadeBy(), p.trust.Credentials); {
		case p.vouched[item.ID]:
			item.Why, o.command.KeptTokens = "on request", append(o.command.KeptTokens, t.GetHash())
		case item.Why == "":
			o.command.KeptTokens = append(o.command.KeptTokens, t.GetHash())
		default:
			item.Action = admin.ActionRevoke
		}
		o.items = append(o.items, item)
	}
	for _, t := range p.joinTokens {
		o.items = append(o.items, admin.LockOutItem{
			Action: admin.ActionRevoke,
			Kind:   admin.KindJoinToken,
			Name:   t.GetName(),
			ID:     hex.EncodeToString(t.GetId()),
			At:     time.UnixMicro(t.GetWallUs()).UTC(),
			Why:    cmp.Or(p.suspicionOfMaker(t.GetMadeBy(), p.trust.Credentials), "it trusts the former authority"),
		})
	}
}

// keepsNode reports whether the node with the given id gets the new keys.
func (o outcome) keepsNode(id string) bool {
	return slices.ContainsFunc(o.kept, func(c *wire.Credential) bool { return c.Worker == id })
}

// checkDecided fails if the operator has yet to decide about a node or a setting.
func (o outcome) checkDecided() error {
	var names, reasons []string
	for _, item := range o.items {
		switch {
		case item.Action != admin.ActionDecide:
		case item.Kind == admin.KindSetting:
			return wire.Errorf(wire.Code_BAD_REQUEST, "nothing was changed, because the keys to lock out may have set %s (%s): "+
				"add --keep %s if that value is yours, or --set with your value; --dry-run lists all settings", item.Name, item.Why, item.ID)
		default:
			names, reasons = append(names, item.Name), append(reasons, item.Name+" ("+item.Why+")")
		}
	}
	if len(names) == 0 {
		return nil
	}
	return wire.Errorf(wire.Code_BAD_REQUEST, "nothing was changed, because the keys to lock out may have added %s to the cluster: "+
		"add --keep %s for machines that are yours, and name the others to lock them out too; --dry-run shows their ids", strings.Join(reasons, ", "), strings.Join(names, ","))
}

// checkSurvivors fails if the caller would lose access, or a cell its majority.
func (o outcome) checkSurvivors(caller Caller, nodes []admin.NodeStatus) error {
	if !slices.ContainsFunc(o.kept, func(c *wire.Credential) bool { return c.Id == caller.ID }) {
		return wire.Errorf(
			wire.Code_BAD_REQUEST,
			"the lock-out would revoke the credential that requests it, %s: run it on the machine of a node that stays",
			caller.Name,
		)
	}
	margin := map[string]int{} // by cell: the voters that stay and respond, minus the other voters
	for _, n := range nodes {
		if n.Voter && n.Reachable && o.keepsNode(n.ID) {
			margin[n.Cell]++
		} else if n.Voter {
			margin[n.Cell]--
		}
	}
	for _, n := range nodes {
		if n.Voter && n.Reachable && !o.keepsNode(n.ID) && margin[n.Cell] <= 0 {
			return wire.Errorf(
				wire.Code_QUORUM_AT_RISK,
				"without %s, no majority of the voters would run: start the voters that are down, or add a node and run `baton raft replace %s`",
				n.Name,
				n.Name,
			)
		}
	}
	return nil
}
