package trust

import (
	"cmp"
	"strings"
	"testing"
	"time"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/internal/wire"
)

// addNode adds a machine whose node responds.
func (p *plan) addNode(id, name, madeBy, token string) {
	p.trust.Credentials = append(
		p.trust.Credentials,
		&wire.Credential{
			Id:        id,
			Name:      name,
			Role:      "node",
			MadeBy:    madeBy,
			JoinToken: []byte(token),
			Worker:    id,
			PublicKey: []byte{4},
			Held:      []string{"@" + id},
		},
		&wire.Credential{Id: "@" + id, Name: "admin@" + name, Role: "admin", MadeBy: id, BuiltIn: true},
	)
	p.nodes = append(p.nodes, admin.NodeStatus{ID: id, Name: name, Reachable: true, Voter: len(p.nodes) < 3})
}

func TestPlan(t *testing.T) {
	forgeN2 := func(p *plan) { p.addNode("x", "n2", wire.UnknownMaker, "") }
	for name, c := range map[string]struct {
		edit        func(*plan)
		names, keep string
		want        string // the ids of what is not kept, and the error's code
	}{
		"the last to join":             {nil, "n3", "", "lock-out 3, revoke @3, ok"},
		"its token was used again":     {nil, "n2", "", "lock-out 2, decide 3, revoke @2, revoke @3, bad_request"},
		"kept":                         {nil, "n2", "n3", "lock-out 2, revoke @2, ok"},
		"the caller's machine":         {nil, "n1", "n2 n3", "lock-out 1, revoke @1, revoke ann, bad_request"},
		"with an operator":             {nil, "n3 ann", "", "lock-out 3, lock-out ann, revoke @3, ok"},
		"a stolen key cannot be kept":  {nil, "n3", "admin@n3", "bad_request"},
		"unknown name":                 {nil, "n7", "", "bad_request"},
		"the majority":                 {nil, "n2 n3", "", "lock-out 2, lock-out 3, revoke @2, revoke @3, quorum_at_risk"},
		"a forged living name":         {forgeN2, "n3", "", "lock-out 3, decide x, revoke @3, revoke @x, bad_request"},
		"which --keep does not cover":  {forgeN2, "n3", "n2", "bad_request"},
		"and which its id locks out":   {forgeN2, "n3 x", "", "lock-out 3, lock-out x, revoke @3, revoke @x, ok"},
		"a replacement":                {func(p *plan) { p.addNode("4", "n3", "ann", "b") }, "n3", "", "lock-out 3, revoke @3, ok"},
		"a replacement by the thief":   {func(p *plan) { p.addNode("4", "n3", "@3", "b") }, "n3", "", "lock-out 3, decide 4, revoke @3, revoke @4, bad_request"},
		"a replacement that is down":   {func(p *plan) { p.addNode("4", "n3", "ann", "b"); p.nodes[3].Reachable = false }, "n3", "", "bad_request"},
		"an operator of the same name": {func(p *plan) { p.addNode("4", "ann", "@1", "b") }, "ann", "", "lock-out ann, lock-out 4, revoke @4, ok"},
		"a copied key":                 {func(p *plan) { p.trust.Find("3").Held = []string{"ann"} }, "n3", "", "lock-out 3, revoke @3, revoke ann, ok"},
		"a node that has left":         {func(p *plan) { p.addNode("4", "n4", "@1", "b"); p.nodes = p.nodes[:3] }, "n3", "", "lock-out 3, revoke @3, revoke 4, revoke @4, ok"},
		"a node without a record":      {func(p *plan) { p.nodes = append(p.nodes, admin.NodeStatus{ID: "x", Name: "n9"}) }, "n3", "", "lock-out 3, decide x, revoke @3, bad_request"},
		"makers that name one another": {func(p *plan) { p.addNode("x", "n9", "@x", "") }, "n3", "", "lock-out 3, decide x, revoke @3, revoke @x, bad_request"},
	} {
		p := &plan{trust: &wire.Trust{}, isValid: func(c *wire.Credential) bool { return !c.Revoked }}
		p.addNode("1", "n1", "", "")
		p.addNode("2", "n2", "@1", "a")
		p.addNode("3", "n3", "@1", "a")
		p.trust.Credentials = append(p.trust.Credentials, &wire.Credential{Id: "ann", Name: "ann", Role: "admin", MadeBy: "@1"})
		if c.edit != nil {
			c.edit(p)
		}
		var got string
		err := p.resolve(admin.LockOutRequest{Names: strings.Fields(c.names), Keep: strings.Fields(c.keep)}, time.Time{})
		if err == nil {
			o := p.apply()
			for _, item := range o.items[:len(o.items)-len(o.kept)] {
				got += item.Action + " " + item.ID + ", "
			}
			err = cmp.Or(o.checkDecided(), o.checkSurvivors(Caller{ID: "@1"}, p.nodes))
		}
		if got += wire.CodeOf(err).Label(); got != c.want {
			t.Errorf("%s: got %s, want %s (%v)", name, got, c.want, err)
		}
	}
}
