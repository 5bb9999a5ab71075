package cluster

import (
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/test/rig"
)

// TestLeadershipIsOfferedOnceToTheSlow: a server that still lacks the entries
// that it lacked when it was offered leadership gets no second offer. Of three
// nodes one is down, and another takes no entries although it answers.
func TestLeadershipIsOfferedOnceToTheSlow(t *testing.T) {
	t.Parallel()
	nodes, disks := newFaultyCluster(t, func(c *Config) {
		steady(c)
		c.Timings.Stall, c.Timings.IsolateAfter = time.Hour, time.Hour
		c.Timings.RPC = 10 * time.Second // nodes that close while they elect wait for each other for so long
	})
	leader, others := leaderOf(t, nodes)
	gate := make(chan struct{})
	open := sync.OnceFunc(func() { close(gate) })
	t.Cleanup(open)
	disks[others[0]].set(gate, nil)
	others[1].kill()
	leader.c.Propose([]*wire.Command{tick()}, func([]*wire.Result, error) {})
	rig.Eventually(t, "the other one lacks an entry", func() bool { return disks[others[0]].held.Load() > 0 })
	for i, why := range []string{"transfer timeout", "not have the whole log"} {
		err := leader.c.TransferLeadership(testCtx(t))
		if wire.CodeOf(err) != wire.Code_UNAVAILABLE || !strings.Contains(err.Error(), why) {
			t.Fatalf("offer %d: %v", i+1, err)
		}
	}
	open()
	rig.Eventually(t, "leadership is handed on", func() bool {
		leader, _ := leaderOf(t, nodes)
		return leader.c.TransferLeadership(testCtx(t)) == nil
	})
}
