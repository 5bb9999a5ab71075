package server

import (
	"context"
	"log/slog"
	"time"

	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/membership"
)

// clockCheckInterval is how often a node compares its clock with the other
// nodes' clocks.
const clockCheckInterval = 10 * time.Second

// wall returns the wall-clock time, corrected to agree with most nodes, so that
// a node with a wrong clock does not misjudge timestamps from clients.
func (n *Node) wall() time.Time { return n.cfg.Clock.Wall().Add(-n.members.ClockAhead()) }

// watchClock logs when this node's clock deviates from the others, and when it agrees again.
func watchClock(ctx context.Context, members *membership.Members, clock env.Clock, log *slog.Logger) {
	for wrong := false; env.Sleep(ctx, clock, clockCheckInterval) == nil; {
		ahead := members.ClockAhead()
		switch {
		case ahead != 0 && !wrong:
			log.Warn(
				"this machine's clock differs from those of most nodes: set it right, for example with NTP",
				"ahead", ahead.Round(time.Second),
			)
		case ahead == 0 && wrong:
			log.Info("this machine's clock is right again")
		}
		wrong = ahead != 0
	}
}
