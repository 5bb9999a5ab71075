package transport

import (
	"context"
	"errors"
	"io"
	"os"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/baton-cluster/baton/internal/env"
)

// absent is a network with one server, which may be away.
type absent struct {
	raftNetwork
	away bool
	sent int // requests that it got, other than heartbeats
}

func (a *absent) AppendEntries(_ raft.ServerID, _ raft.ServerAddress, req *raft.AppendEntriesRequest, _ *raft.AppendEntriesResponse) error {
	if a.away {
		return errors.New("connection refused")
	}
	if !isHeartbeat(req) {
		a.sent++
	}
	return nil
}

func (a *absent) InstallSnapshot(
	raft.ServerID,
	raft.ServerAddress,
	*raft.InstallSnapshotRequest,
	*raft.InstallSnapshotResponse,
	io.Reader,
) error {
	a.sent++
	return nil
}

func TestPatientTransport(t *testing.T) {
	beat := &raft.AppendEntriesRequest{Term: 1}
	entry := func() *raft.AppendEntriesRequest {
		return &raft.AppendEntriesRequest{Term: 1, PrevLogEntry: 7, PrevLogTerm: 1, Entries: []*raft.Log{{Index: 8}}}
	}
	// held starts with a server that is away, and a request to it under way.
	held := func(t *testing.T) (n *absent, tr *holdingTransport, wanted *atomic.Bool, end func(), done chan error) {
		ctx, cancel := context.WithCancel(context.Background())
		n, wanted, done = &absent{away: true}, new(atomic.Bool), make(chan error, 1)
		wanted.Store(true)
		tr = &holdingTransport{
			raftNetwork: n, ctx: ctx, clock: env.OSClock{}, pollEvery: time.Second, away: map[raft.ServerID]absence{},
			wanted: func(raft.ServerID, uint64) bool { return wanted.Load() },
		}
		if tr.AppendEntries("s", "", beat, nil) == nil {
			t.Fatal("a heartbeat without a server is answered")
		}
		go func() { done <- tr.AppendEntries("s", "", entry(), nil) }()
		time.Sleep(time.Hour)
		synctest.Wait()
		if len(done) > 0 {
			t.Fatalf("not held: %v", <-done)
		}
		return n, tr, wanted, cancel, done
	}
	for name, play := range map[string]func(t *testing.T){
		"is made again when a heartbeat is answered": func(t *testing.T) {
			n, tr, _, end, done := held(t)
			defer end()
			n.away = false
			if err := tr.AppendEntries("s", "", beat, nil); err != nil {
				t.Fatal(err)
			}
			if err := <-done; !errors.Is(err, ErrAway) || n.sent != 0 {
				t.Fatalf("%v, %d sent", err, n.sent)
			}
			if err := tr.AppendEntries("s", "", entry(), nil); err != nil || n.sent != 1 {
				t.Fatalf("the next: %v, %d sent", err, n.sent)
			}
		},
		"goes on when only one heartbeat was lost": func(t *testing.T) {
			n, tr, _, end, done := held(t)
			defer end()
			n.away = false
			_ = tr.AppendEntries("s", "", beat, nil)
			<-done
			n.away = true
			_ = tr.AppendEntries("s", "", beat, nil)
			go func() { done <- tr.AppendEntries("s", "", entry(), nil) }()
			time.Sleep(tr.pollEvery / 2)
			n.away = false
			_ = tr.AppendEntries("s", "", beat, nil)
			if err := <-done; err != nil || n.sent != 1 {
				t.Fatalf("%v, %d sent", err, n.sent)
			}
		},
		"holds nothing of another term": func(t *testing.T) {
			n, tr, _, end, done := held(t)
			defer end()
			next := entry()
			next.Term++
			if err := tr.AppendEntries("s", "", next, nil); err == nil || errors.Is(err, ErrAway) {
				t.Fatal(err)
			}
			late := &raft.AppendEntriesRequest{Term: 2}
			_ = tr.AppendEntries("s", "", late, nil)
			if err := <-done; !errors.Is(err, ErrAway) || n.sent != 0 {
				t.Fatalf("of the former term: %v, %d sent", err, n.sent)
			}
		},
		"ends when raft wants it no more": func(t *testing.T) {
			n, _, wanted, end, done := held(t)
			defer end()
			wanted.Store(false)
			if err := <-done; !errors.Is(err, ErrAway) || n.sent != 0 {
				t.Fatalf("%v, %d sent", err, n.sent)
			}
		},
		"ends with the node": func(t *testing.T) {
			_, _, _, end, done := held(t)
			end()
			if err := <-done; !errors.Is(err, ErrAway) {
				t.Fatal(err)
			}
		},
		"a snapshot is taken again": func(t *testing.T) {
			n, tr, _, end, done := held(t)
			defer end()
			snap := make(chan error, 1)
			file, err := os.CreateTemp(t.TempDir(), "")
			if err != nil {
				t.Fatal(err)
			}
			go func() { snap <- tr.InstallSnapshot("s", "", &raft.InstallSnapshotRequest{Term: 1}, nil, file) }()
			time.Sleep(2 * tr.pollEvery)
			synctest.Wait()
			if err := file.Close(); !errors.Is(err, os.ErrClosed) {
				t.Errorf("the file is open while the server is away: %v", err)
			}
			n.away = false
			_ = tr.AppendEntries("s", "", beat, nil)
			if err := <-snap; !errors.Is(err, ErrAway) || n.sent != 0 {
				t.Fatalf("%v, %d sent", err, n.sent)
			}
			<-done
		},
	} {
		t.Run(name, func(t *testing.T) { synctest.Test(t, play) })
	}
}
