package cluster

import (
	"testing"

	"github.com/baton-cluster/baton/cluster/internal/transport"
	"github.com/baton-cluster/baton/internal/wire"
)

// TestCatchesUpOnLargeEntries: a server that lacks more than it takes in one request
// gets it in several.
func TestCatchesUpOnLargeEntries(t *testing.T) {
	t.Parallel()
	if testing.Short() {
		t.Skip("takes long: make test-long")
	}
	nodes := newCluster(t, 3, nil)
	leader, others := leaderOf(t, nodes)
	others[0].kill()
	const size = 3 << 20
	for range transport.RequestBytesMax/size + 12 {
		// Refused by the state machine, as there is no such session, but in the log.
		if _, err := leader.c.ProposeWait(testCtx(t), &wire.Command{Kind: &wire.Command_Write{Write: &wire.Write{
			Session: "none", Changes: []*wire.Change{{Key: "k", Value: make([]byte, size)}},
		}}}); err != nil {
			t.Fatal(err)
		}
	}
	others[0].mustOpen(3)
	waitReady(t, others[0])
	sameState(t, nodes)
}
