package archive

import (
	"context"
	"errors"
	"io"
	"io/fs"
	"os"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/baton-cluster/baton/backup"
	"github.com/baton-cluster/baton/fsm"
	"github.com/baton-cluster/baton/test/rig"
)

// silentTarget counts the requests for files, and answers none.
type silentTarget struct {
	backup.Folder
	requests atomic.Int64
}

func (s *silentTarget) Open(ctx context.Context, _ string) (io.ReadCloser, int64, error) {
	s.requests.Add(1)
	<-ctx.Done()
	return nil, 0, ctx.Err()
}

func TestDownloadsAreParallelAndBounded(t *testing.T) {
	for size, want := range map[int64]int64{1000: requestsMax, bytesAhead / 4: 4, 2 * bytesAhead: 1} {
		synctest.Test(t, func(t *testing.T) {
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			target, files := &silentTarget{}, slices.Repeat([]File{{First: 1, Last: 1, Bytes: size}}, 2*requestsMax)
			go func() { _ = (&Reader{Target: target}).eachSegment(ctx, files, nil) }()
			synctest.Wait()
			if got := target.requests.Load(); got != want {
				t.Errorf("%d files of %d bytes are requested at once, want %d", got, size, want)
			}
		})
	}
}

func TestMissingSegmentFailsInItsTurn(t *testing.T) {
	r := record(t, 1, "abcdef")
	segments := onlyCluster(t, r.dir).Chains[0].Segments
	rig.Must(t, os.Remove(r.path(3)))
	visited := 0
	err := (&Reader{Target: r.dir}).eachSegment(t.Context(), segments, func(File, *fsm.Segment) (bool, error) {
		visited++
		return true, nil
	})
	if !errors.Is(err, fs.ErrNotExist) || visited != 2 {
		t.Errorf("%v, after %d segments", err, visited)
	}
}
