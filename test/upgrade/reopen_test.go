package upgrade_test

import (
	"os"
	"slices"
	"strings"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/lab/localcluster"
	"github.com/baton-cluster/baton/test/rig"
)

// reopenWith kills the nodes of the old release, and starts the current build on their directories. The
// operator overlooks n3 at first: it stays down, and then starts with the old build. Before that, an attempt at a
// rolling upgrade is refused, and leaves the way back open.
func (c *cluster) reopenWith(current string) {
	old, err := os.Readlink(c.link)
	rig.Must(c.t, err)
	upgraded, overlooked := c.Nodes[:2], c.Nodes[2]
	hasLogged := func(text string) bool {
		return slices.ContainsFunc(upgraded, func(n *localcluster.Node) bool {
			log, _ := os.ReadFile(n.Log)
			return strings.Contains(string(log), text)
		})
	}
	upgraded[0].Process.Kill()
	c.wantRefusal("stop all its nodes, and then start them with this build", current, upgraded[0].Args...)
	rig.Must(c.t, c.Run(c.ctx))
	c.Stop(false)

	c.use(current)
	for _, n := range upgraded {
		rig.Must(c.t, c.StartNode(n))
	}
	c.await("the leader misses n3", func() bool { return hasLogged("node n3 does not respond, and might return with an older build") })
	c.use(old)
	rig.Must(c.t, c.StartNode(overlooked))
	c.await("n3 is found to be old, or stops at an entry that it cannot read", func() bool {
		return hasLogged("node n3 runs a build of feature level 5") || overlooked.Process.Ended()
	})
	c.Stop(false)
	if hasLogged("the feature level has risen") {
		c.t.Fatal("the level has risen without n3")
	}
	c.wantRefusal("has feature level 6, this build reads up to 5", old, upgraded[0].Args...)

	c.use(current)
	rig.Must(c.t, c.Run(c.ctx))
	c.await("the rise of the level", func() bool {
		st, err := c.Status(c.ctx)
		return err == nil && st.FeatureLevel == wire.OldestPeerLevel
	})
}
