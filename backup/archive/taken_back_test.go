package archive

import (
	"strings"
	"testing"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store"
)

func TestLaterAccessRulesAreListed(t *testing.T) {
	list := withdrawals{restored: store.New().Reader}
	for _, audience := range []string{"shop", "blog", "shop"} {
		set := &wire.SetLimits{Access: wire.NewAccessRules(map[string]string{wire.RuleAudience: audience}, "ada")}
		list.addEntry(&wire.Entry{Commands: []*wire.Command{{Kind: &wire.Command_SetLimits{SetLimits: set}}}})
	}
	list.addAccess()
	if len(list.lines) != 1 || !strings.Contains(list.lines[0], `auth-audience was last changed to "shop"`) {
		t.Errorf("the list is %q", list.lines)
	}
}
