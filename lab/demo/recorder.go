package demo

import (
	"context"
	"sync"
	"time"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/lab/checker"
	"github.com/baton-cluster/baton/lab/localcluster"
)

// recordEvery is how often the recorder collects ownership intervals. A killed node loses the
// intervals that were not collected yet.
const recordEvery = 2 * time.Second

// recorder periodically collects the nodes' ownership intervals, which record when each node served
// each session.
type recorder struct {
	cluster *localcluster.Cluster
	cancel  context.CancelFunc
	done    chan struct{}

	mu        sync.Mutex
	intervals []admin.OwnershipInterval
}

func newRecorder(f *localcluster.Cluster) *recorder {
	ctx, cancel := context.WithCancel(context.Background())
	r := &recorder{cluster: f, cancel: cancel, done: make(chan struct{})}
	go func() {
		defer close(r.done)
		t := time.NewTicker(recordEvery)
		defer t.Stop()
		for {
			select {
			case <-ctx.Done():
				return
			case <-t.C:
				r.collect(ctx)
			}
		}
	}()
	return r
}

// collect fetches the ownership intervals once. It ignores errors, because the next call fetches
// the intervals again.
func (r *recorder) collect(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, localcluster.AdminTimeout)
	defer cancel()
	var more []admin.OwnershipInterval
	err := r.cluster.WithAdmin(ctx, func(ctx context.Context, a *admin.Client) (err error) {
		more, err = a.OwnershipIntervals(ctx)
		return err
	})
	if err != nil {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.intervals = checker.MergeIntervals(r.intervals, more)
}

func (r *recorder) allIntervals() []admin.OwnershipInterval {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.intervals
}

func (r *recorder) close() {
	r.cancel()
	<-r.done
}
