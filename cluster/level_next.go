//go:build baton_nextlevel

package cluster

import (
	"time"

	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/wire"
)

// Each node proposes LevelProbe continually, as a new feature would that forgets to check the cluster's
// level, and logs each change of the outcome.
func init() {
	probeLevel = func(c *Cluster) {
		for last := wire.Code(-1); env.Sleep(c.ctx, c.cfg.Clock, 100*time.Millisecond) == nil; {
			_, err := c.ProposeWait(c.ctx, &wire.Command{Kind: &wire.Command_LevelProbe{LevelProbe: &wire.LevelProbe{}}})
			if code := wire.CodeOf(err); code != last {
				last = code
				c.cfg.Log.Warn("level probe", "outcome", code.Label())
			}
		}
	}
}
