package wire

import (
	"cmp"
	"strings"
)

// The values of AccessRule.Name.
const (
	RuleAuth           = "auth"
	RuleIssuer         = "auth-issuer"
	RuleAudience       = "auth-audience"
	RuleUserClaim      = "auth-user-claim"
	RuleWebOrigins     = "web-origins"
	RuleTrustedProxies = "trusted-proxies"
)

// AccessNames lists the names of all access rules. The store drops any other, so CheckLevel withholds a new one.
var AccessNames = []string{RuleAuth, RuleIssuer, RuleAudience, RuleUserClaim, RuleWebOrigins, RuleTrustedProxies}

// NewAccessRules returns the rules for checked values, which are keyed by name, or nil if there are none.
func NewAccessRules(values map[string]string, maker string) *AccessRules {
	return collectRules(func(name string) *AccessRule {
		if values[name] == "" {
			return nil
		}
		return &AccessRule{Name: name, Value: values[name], Maker: maker}
	})
}

// With returns the rules of change, and those of a that change lacks. Both may be nil, and so is a result without rules.
func (a *AccessRules) With(change *AccessRules) *AccessRules {
	return collectRules(func(name string) *AccessRule { return cmp.Or(change.Find(name), a.Find(name)) })
}

func collectRules(find func(name string) *AccessRule) (a *AccessRules) {
	for _, name := range AccessNames {
		if rule := find(name); rule != nil {
			a = &AccessRules{Rules: append(a.GetRules(), rule)}
		}
	}
	return a
}

// Find returns the rule with a name, or nil if nobody has set it.
func (a *AccessRules) Find(name string) *AccessRule {
	for _, rule := range a.GetRules() {
		if rule.GetName() == name {
			return rule
		}
	}
	return nil
}

// ID identifies the rule together with its value.
func (r *AccessRule) ID() string {
	return Fingerprint([]byte(r.GetName() + "=" + r.GetValue()))[:2*IDBytes]
}

// Describe returns the value for operators. The rule's ID replaces public keys, which are long, and the query of a URL,
// which may be a secret.
func (r *AccessRule) Describe() string {
	switch address, _, hasQuery := strings.Cut(r.GetValue(), "?"); {
	case r.GetName() != RuleAuth:
	case strings.HasPrefix(address, "-----BEGIN"):
		return "public keys " + r.ID()
	case hasQuery:
		return address + " with the query " + r.ID()
	}
	return r.GetValue()
}
