package redis

import (
	"fmt"
	"strings"
	"testing"

	"github.com/baton-cluster/baton/gateway/redis/internal/lua"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/test/rig"
)

const commandsPage = "../../docs/reference/redis-commands.md"

func TestReferenceHasEachCommand(t *testing.T) {
	var text strings.Builder
	for _, s := range table {
		var differences []string
		names := map[string][]string{} // by difference
		for _, c := range s.commands {
			if c.differs != "" && names[c.differs] == nil {
				differences = append(differences, c.differs)
			}
			names[c.differs] = append(names[c.differs], strings.ToUpper(c.name))
		}
		fmt.Fprintf(&text, "\n## %s\n\nAs in Redis: %s.\n\n", s.title, rig.CodeList(names[""]))
		for _, difference := range differences {
			fmt.Fprintf(&text, "- %s: %s\n", rig.CodeList(names[difference]), difference)
		}
	}
	rig.GeneratedPart(t, commandsPage, "commands", text.String())
}

func TestReferenceHasTheLimits(t *testing.T) {
	rig.PageStates(t, commandsPage,
		"commands of Redis "+redisVersion,
		fmt.Sprintf("A key or channel has up to %d bytes", wire.KeyBytesMax),
		fmt.Sprintf("A value has up to %d KiB", wire.ValueBytesMax>>10),
		fmt.Sprintf("has up to %d MiB and names up to %d keys", opsBytesMax>>20, wire.EntryCommandsMax),
		fmt.Sprintf("`EVAL` up to %d.", queuedMax),
		fmt.Sprintf("A transaction has up to %d commands", queuedMax),
		fmt.Sprintf("up to %d subscriptions", subscriptionsMax),
		fmt.Sprintf("It has up to %d KiB", lua.SourceBytesMax>>10),
		fmt.Sprintf("`%v`", errOverworked),
	)
}
