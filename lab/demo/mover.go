package demo

import (
	"context"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/lab/localcluster"
	"github.com/baton-cluster/baton/lab/workload"
)

const (
	// moversMax is the number of concurrent moves.
	moversMax = 2
	// moveEvery is the mean pause between two moves of one goroutine.
	moveEvery = 150 * time.Millisecond
	// moveDeadline is the deadline of one move.
	moveDeadline = 5 * time.Second
)

// mover moves random sessions to other nodes in the background, until it is closed.
type mover struct {
	cluster *localcluster.Cluster
	load    *workload.Load
	cancel  context.CancelFunc
	wg      sync.WaitGroup

	moved   atomic.Int64
	aborted atomic.Int64

	mu       sync.Mutex
	excluded map[string]bool
}

func newMover(f *localcluster.Cluster, l *workload.Load, seed uint64) *mover {
	ctx, cancel := context.WithCancel(context.Background())
	m := &mover{cluster: f, load: l, cancel: cancel, excluded: map[string]bool{}}
	for i := range moversMax {
		rng := rand.New(rand.NewPCG(seed, uint64(1_000_000+i)))
		m.wg.Go(func() {
			m.run(ctx, rng)
		})
	}
	return m
}

func (m *mover) run(ctx context.Context, rng *rand.Rand) {
	for {
		t := time.NewTimer(time.Duration(rng.Int64N(int64(2 * moveEvery))))
		select {
		case <-ctx.Done():
			t.Stop()
			return
		case <-t.C:
		}
		id := m.load.All[rng.IntN(len(m.load.All))].ID
		to := m.pickTarget(rng, id)
		if to == "" {
			continue
		}
		err := m.cluster.WithAdmin(ctx, func(ctx context.Context, a *admin.Client) error {
			ctx, cancel := context.WithTimeout(ctx, moveDeadline+localcluster.AdminTimeout)
			defer cancel()
			_, err := a.Migrate(
				ctx,
				admin.MigrateRequest{
					Session:    id,
					To:         to,
					Reason:     "load_balancing",
					DeadlineUS: moveDeadline.Microseconds(),
					Priority:   3,
					By:         "demo",
				},
			)
			return err
		})
		if err == nil {
			m.moved.Add(1)
		} else if ctx.Err() == nil {
			m.aborted.Add(1)
		}
	}
}

// pickTarget returns a random node that does not own the session and is not excluded, or "" if
// there is none.
func (m *mover) pickTarget(rng *rand.Rand, id string) string {
	owner := m.load.Ledger.Owner(id)
	m.mu.Lock()
	defer m.mu.Unlock()
	var names []string
	for _, n := range m.cluster.Nodes {
		if n.Name != owner && !m.excluded[n.Name] {
			names = append(names, n.Name)
		}
	}
	if len(names) == 0 {
		return ""
	}
	return names[rng.IntN(len(names))]
}

// setExcluded sets whether a node is excluded as a target of moves.
func (m *mover) setExcluded(node string, yes bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.excluded[node] = yes
}

// movedCount returns the number of moves that have succeeded.
func (m *mover) movedCount() int { return int(m.moved.Load()) }

func (m *mover) close() {
	m.cancel()
	m.wg.Wait()
}
