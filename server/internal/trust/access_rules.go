package trust

import (
	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/internal/wire"
)

// describeRule returns the kind, name and id of an access rule. Both depend on the value, so that a request cannot keep
// a value that the thief has set after the dry run.
func describeRule(rule *wire.AccessRule) admin.LockOutItem {
	return admin.LockOutItem{Kind: admin.KindSetting, Name: rule.GetName() + "=" + rule.Describe(), ID: rule.ID()}
}

// decideAccess adds the access rules to o. A suspect rule needs the operator's decision, because its default could
// admit more clients, or shut all users out.
func (p *plan) decideAccess(o *outcome) {
	for _, rule := range p.access.GetRules() {
		item := describeRule(rule)
		item.Action = admin.ActionKeep
		item.Why = p.suspicionOfMaker(rule.GetMaker(), p.trust.Credentials)
		switch next := p.newAccess.Find(rule.GetName()); {
		case next != nil && next.GetValue() != rule.GetValue():
			item.Action, item.Why = admin.ActionRevoke, "replaced by "+next.Describe()
		case next != nil || p.vouched[item.ID]:
			item.Why = "on request"
		case item.Why != "":
			item.Action = admin.ActionDecide
		}
		o.items = append(o.items, item)
	}
	o.command.Access = p.access.With(p.newAccess)
}

// checkRepetition returns the error that ends a lock-out whose targets were all locked out before.
func (p *plan) checkRepetition() error {
	for _, rule := range p.newAccess.GetRules() {
		if rule.GetValue() != p.access.Find(rule.GetName()).GetValue() {
			return wire.Errorf(wire.Code_BAD_REQUEST, "that lock-out is over: change %s with `baton settings set`", rule.GetName())
		}
	}
	return errNoChange
}
