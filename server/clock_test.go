package server_test

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/handlers"
	"github.com/baton-cluster/baton/server"
	"github.com/baton-cluster/baton/test/rig"
	"github.com/baton-cluster/baton/test/rig/testcluster"
)

// TestWrongClock: the clock of one node is an hour ahead. What clients store there until a
// point in time is there until then, tokens that are valid elsewhere are valid there, and
// operators see which clock is wrong.
func TestWrongClock(t *testing.T) {
	t.Parallel()
	const wrong = 1
	asked := make(chan time.Time, 8)
	c := startCluster(t, testcluster.Options{Edit: func(i int, cfg *server.Config) {
		cfg.Redis.Addr = "127.0.0.1:0"
		cfg.Authorize = func(_ context.Context, r server.AuthRequest) (handlers.Identity, error) {
			asked <- r.Now
			return handlers.Identity{}, nil
		}
		if i == wrong {
			clock := &laterClock{}
			clock.ahead.Store(int64(time.Hour))
			cfg.Clock = clock
		}
	}})

	ctx, operator := rig.Context(t), c.Admin()
	rig.Eventually(t, "each clock is compared with the others", func() bool {
		st, err := operator.Status(ctx)
		rig.Must(t, err)
		for _, n := range st.Nodes {
			want := time.Duration(0)
			if n.Name == c.Name(wrong) {
				want = time.Hour
			}
			if (time.Duration(n.ClockAheadUS) * time.Microsecond).Round(time.Minute) != want {
				return false
			}
		}
		return true
	})
	end := time.Now().Add(30 * time.Minute)
	if got := dialRedis(t, c.Nodes[wrong].RedisAddr()).do(fmt.Sprint("SET login ada PXAT ", end.UnixMilli())); got != "+OK" {
		t.Error(got)
	}
	if got := dialRedis(t, c.Nodes[0].RedisAddr()).do("TTL login"); len(got) != len(":1800") {
		t.Errorf("of half an hour are left %s seconds", got)
	}
	_, err := c.Client(c.Nodes[wrong].UserAddr()).Open(ctx, baton.OpenOptions{Node: c.Name(wrong)})
	rig.Must(t, err)
	if now := <-asked; now.After(end) {
		t.Errorf("the client is authorized by the time %v", now)
	}
}
