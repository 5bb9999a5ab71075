package group

import (
	"context"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/wire"
)

// chained is a toy whose Writes follow their predecessors if they say so.
type chained struct{ *toy }

func (chained) FollowsPrevious(cmd *wire.Command) bool { return cmd.GetWrite().GetFollows() }

// writes returns n Writes with values of a size.
func writes(session string, n, size int, follow bool) (cmds []*wire.Command) {
	for i := range n {
		w := &wire.Write{Session: session, Follows: follow && i > 0, Changes: []*wire.Change{{Key: "k", Value: make([]byte, size)}}}
		cmds = append(cmds, &wire.Command{Kind: &wire.Command_Write{Write: w}})
	}
	return cmds
}

func TestWhatIsBulk(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		cmds []*wire.Command
		want bool
	}{
		"a small write":                {writes("s", 1, 100, false), false},
		"a large write":                {writes("s", 1, 20<<10, false), true},
		"a pipeline of small writes":   {writes("s", 32, 100, true), false},
		"a pipeline that adds up":      {writes("s", 32, 4<<10, true), true},
		"a forwarded batch of several": {writes("s", 32, 4<<10, false), false},
	} {
		var q queue
		g, err := newProposal(chained{&toy{}}, c.cmds, nil)
		if err != nil || q.add(g) != nil {
			t.Fatal(name, err)
		}
		if got := q.takeBatch(true).bulk; got != c.want {
			t.Errorf("%s: bulk is %v", name, got)
		}
	}
}

// P9: a small write waits for one large write, however many are queued, and a stream of small writes stops no large one.
func TestLightAndBulkTakeTurns(t *testing.T) {
	t.Parallel()
	for name, term := range map[string]uint64{"leader": 1, "follower": 0} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var mu sync.Mutex
				var sent []bool // whether each batch was bulk
				p := newProposer(env.OSClock{}, Timings{Batches: 1, Forward: time.Hour}, &toy{})
				p.apply = func(b *batch) ([]*wire.Result, error) {
					mu.Lock()
					sent = append(sent, b.bulk)
					mu.Unlock()
					time.Sleep(time.Millisecond)
					return echo(b), nil
				}
				p.forward = func(_ context.Context, _ string, b *batch) ([]*wire.Result, error) { return p.apply(b) }
				defer p.wait()
				defer p.stop()
				const large = 20
				for range large {
					p.propose(writes("large", 1, 300<<10, false), func([]*wire.Result, error) {}, 0)
				}
				p.setRoute(term, "leader")
				synctest.Wait()
				for range 2 * large {
					_, _ = AwaitResults(
						t.Context(),
						func(done func([]*wire.Result, error)) { p.propose(writes("small", 1, 1, false), done, 0) },
					)
				}
				mu.Lock()
				defer mu.Unlock()
				first := slices.Index(sent, false)
				bulk := len(slices.DeleteFunc(slices.Clone(sent), func(bulk bool) bool { return !bulk }))
				if first != 1 || bulk != large {
					t.Errorf("the first small write follows %d large ones, and %d of %d large ones were sent", first, bulk, large)
				}
			})
		})
	}
}

func TestWaitingLanesAlternate(t *testing.T) {
	t.Parallel()
	var q queue
	for _, size := range []int{300 << 10, 1, 300 << 10, 1} {
		g, err := newProposal(&toy{}, writes("s", 1, size, false), nil)
		if err != nil || q.add(g) != nil {
			t.Fatal(err)
		}
	}
	var bulk []bool
	for range 3 {
		b := q.takeBatch(true)
		bulk = append(bulk, b.bulk)
		if !b.bulk {
			q.requeue(b) // there are always light units
		}
	}
	if !slices.Equal(bulk, []bool{false, true, false}) {
		t.Errorf("the batches are bulk: %v", bulk)
	}
}
