package transport

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"

	"github.com/hashicorp/raft"

	"github.com/baton-cluster/baton/test/rig"
)

// prompt is a network whose servers have everything at once.
type prompt struct{ raftNetwork }

func (prompt) AppendEntries(raft.ServerID, raft.ServerAddress, *raft.AppendEntriesRequest, *raft.AppendEntriesResponse) error {
	return nil
}

func (prompt) AppendEntriesPipeline(raft.ServerID, raft.ServerAddress) (raft.AppendPipeline, error) {
	return promptPipeline{ready: make(chan raft.AppendFuture, requestsTaken)}, nil
}

// requestsTaken is how many requests a promptPipeline takes before it is read.
const requestsTaken = 8

type promptPipeline struct {
	raft.AppendPipeline
	ready chan raft.AppendFuture
}

type promptAnswer struct {
	raft.AppendFuture
	req *raft.AppendEntriesRequest
}

func (a promptAnswer) Request() *raft.AppendEntriesRequest { return a.req }

func (p promptPipeline) AppendEntries(req *raft.AppendEntriesRequest, _ *raft.AppendEntriesResponse) (raft.AppendFuture, error) {
	p.ready <- promptAnswer{req: req}
	return promptAnswer{req: req}, nil
}
func (p promptPipeline) Consumer() <-chan raft.AppendFuture { return p.ready }
func (promptPipeline) Close() error                         { return nil }

// lateSync is of the entries from 7 on.
type lateSync struct {
	done chan struct{}
	err  error // once done
}

var errGivenUp = errors.New("given up")

func (s *lateSync) wait(index uint64, ended <-chan struct{}) error {
	if index < 7 {
		return nil
	}
	select {
	case <-s.done:
		return s.err
	case <-ended:
		return errGivenUp
	}
}

// TestOthersAreHeardAfterTheSync: what another server says of an entry comes to raft
// once this one has synced its own copy.
func TestOthersAreHeardAfterTheSync(t *testing.T) {
	entry := func(index uint64) *raft.AppendEntriesRequest {
		return &raft.AppendEntriesRequest{Entries: []*raft.Log{{Index: index - 1}, {Index: index}}}
	}
	// transport is of a server that has not synced the entries from 7 on.
	transport := func() (tr syncedTransport, s *lateSync, end context.CancelFunc) {
		s = &lateSync{done: make(chan struct{})}
		tr = syncedTransport{raftNetwork: prompt{}, synced: s.wait}
		tr.ctx, end = context.WithCancel(context.Background())
		return tr, s, end
	}
	cases := map[string]func(t *testing.T){
		"one by one": func(t *testing.T) {
			tr, p, end := transport()
			defer end()
			for _, req := range []*raft.AppendEntriesRequest{{}, entry(6)} {
				if err := tr.AppendEntries("s", "", req, nil); err != nil {
					t.Errorf("%v: %v", req, err)
				}
			}
			done := make(chan error, 1)
			go func() { done <- tr.AppendEntries("s", "", entry(7), nil) }()
			synctest.Wait()
			if len(done) > 0 {
				t.Fatal("another server was heard before the sync")
			}
			close(p.done)
			if err := <-done; err != nil {
				t.Error(err)
			}
		},
		"failed": func(t *testing.T) {
			tr, p, end := transport()
			defer end()
			p.err = errors.New("input/output error")
			close(p.done)
			if err := tr.AppendEntries("s", "", entry(7), nil); !errors.Is(err, p.err) {
				t.Errorf("%v, want that the sync failed", err)
			}
		},
		"given up": func(t *testing.T) {
			tr, _, end := transport()
			end()
			if err := tr.AppendEntries("s", "", entry(7), nil); !errors.Is(err, errGivenUp) {
				t.Errorf("%v, want %v", err, errGivenUp)
			}
		},
		"pipeline": func(t *testing.T) {
			tr, p, end := transport()
			defer end()
			pipeline, err := tr.AppendEntriesPipeline("s", "")
			rig.Must(t, err)
			for _, index := range []uint64{6, 8} {
				_, err := pipeline.AppendEntries(entry(index), nil)
				rig.Must(t, err)
			}
			if got := lastIndex((<-pipeline.Consumer()).Request()); got != 6 {
				t.Errorf("the first answer is of %d, want 6", got)
			}
			synctest.Wait()
			select {
			case <-pipeline.Consumer():
				t.Fatal("another server was heard before the sync")
			default:
			}
			close(p.done)
			if got := lastIndex((<-pipeline.Consumer()).Request()); got != 8 {
				t.Errorf("the next answer is of %d, want 8", got)
			}
			rig.Must(t, pipeline.Close())
		},
		"pipeline failed": func(t *testing.T) {
			tr, p, end := transport()
			defer end()
			pipeline, err := tr.AppendEntriesPipeline("s", "")
			rig.Must(t, err)
			p.err = errors.New("input/output error")
			close(p.done)
			for range 3 * requestsTaken { // raft must come to close it
				_, err := pipeline.AppendEntries(entry(8), nil)
				rig.Must(t, err)
			}
			rig.Must(t, pipeline.Close())
		},
		"pipeline closed": func(t *testing.T) {
			tr, _, end := transport()
			defer end()
			pipeline, err := tr.AppendEntriesPipeline("s", "")
			rig.Must(t, err)
			_, err = pipeline.AppendEntries(entry(8), nil)
			rig.Must(t, err)
			synctest.Wait()
			rig.Must(t, pipeline.Close()) // the bubble reports leftover goroutines
		},
	}
	for name, test := range cases {
		t.Run(name, func(t *testing.T) { synctest.Test(t, test) })
	}
}
