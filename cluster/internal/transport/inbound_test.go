package transport

import (
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"github.com/baton-cluster/baton/test/rig"
)

// inbox is a network whose inbound requests a test supplies.
type inbox struct {
	raftNetwork
	requests chan raft.RPC
}

func (i inbox) Consumer() <-chan raft.RPC { return i.requests }
func (i inbox) Close() error              { return nil }

// TestSnapshotsAreChecked: a server in term 5 has applied 100 entries. The test stands in for raft,
// which must see only snapshots that the server needs.
func TestSnapshotsAreChecked(t *testing.T) {
	for name, c := range map[string]struct {
		term, index         uint64
		inLog               bool
		delivered, succeeds bool
	}{
		"older than the state":    {term: 5, index: 50, succeeds: true},
		"as old as the state":     {term: 5, index: 100, succeeds: true},
		"in the log, not applied": {term: 5, index: 110, inLog: true, succeeds: true},
		"from a former leader":    {term: 4, index: 50},
		"newer":                   {term: 5, index: 101, delivered: true},
	} {
		t.Run(name, func(t *testing.T) {
			network := inbox{requests: make(chan raft.RPC)}
			pause := func() (func(), bool) { return func() {}, true }
			g := newInboundGuard(
				network,
				nil,
				nil,
				copyCheck{},
				Config{Applied: func() uint64 { return 100 }, PauseSnapshots: pause, Log: hclog.NewNullLogger()},
			)
			defer g.Close()
			responses, data := make(chan raft.RPCResponse, 1), strings.NewReader("state")
			network.requests <- raft.RPC{
				Command: &raft.InstallSnapshotRequest{Term: c.term, LastLogIndex: c.index, LastLogTerm: 3}, Reader: data, RespChan: responses,
			}
			probe := <-g.Consumer()
			if req, ok := probe.Command.(*raft.AppendEntriesRequest); !ok || req.PrevLogEntry != c.index || req.PrevLogTerm != 3 ||
				req.Term != c.term {
				t.Fatalf("raft first gets %+v", probe.Command)
			}
			probe.Respond(&raft.AppendEntriesResponse{Term: 5, Success: c.inLog}, nil)
			select {
			case <-g.Consumer():
				if !c.delivered {
					t.Error("raft got the snapshot")
				}
			case r := <-responses:
				resp := r.Response.(*raft.InstallSnapshotResponse)
				if c.delivered || r.Error != nil || resp.Success != c.succeeds || resp.Term != 5 || data.Len() != 0 {
					t.Errorf("response %+v, error %v, %d bytes unread", resp, r.Error, data.Len())
				}
			}
		})
	}
}

func TestNoSnapshotIsTakenDuringAnInstall(t *testing.T) {
	network := inbox{requests: make(chan raft.RPC)}
	var paused atomic.Bool
	pause := func() (func(), bool) { return func() { paused.Store(false) }, paused.CompareAndSwap(false, true) }
	g := newInboundGuard(
		network,
		nil,
		nil,
		copyCheck{},
		Config{Applied: func() uint64 { return 100 }, PauseSnapshots: pause, Log: hclog.NewNullLogger()},
	)
	defer g.Close()
	responses := make(chan raft.RPCResponse)
	network.requests <- raft.RPC{Command: &raft.InstallSnapshotRequest{Term: 5, LastLogIndex: 101}, RespChan: responses}
	probe := <-g.Consumer()
	probe.Respond(&raft.AppendEntriesResponse{Term: 5}, nil)
	install := <-g.Consumer()
	if !paused.Load() {
		t.Error("the server may take a snapshot while raft installs one")
	}
	install.Respond(&raft.InstallSnapshotResponse{Term: 5, Success: true}, nil)
	if r := <-responses; r.Error != nil || !r.Response.(*raft.InstallSnapshotResponse).Success {
		t.Errorf("the leader gets %+v", r)
	}
	rig.Eventually(t, "the end of the pause", func() bool { return !paused.Load() })
}

func TestTrimAppend(t *testing.T) {
	const compacted, commit = 10, 100
	for _, c := range []struct {
		prev, last           uint64
		wantPrev, wantCommit uint64
		want                 []uint64
	}{
		{prev: 2, last: 4, wantCommit: 4},
		{prev: 8, last: 12, wantCommit: 12, want: []uint64{11, 12}},
		{prev: 10, last: 11, wantCommit: 11, want: []uint64{11}},
		{prev: 11, last: 12, wantPrev: 11, wantCommit: 12, want: []uint64{12}},
		{prev: 101, last: 101, wantPrev: 101, wantCommit: commit},
	} {
		req := &raft.AppendEntriesRequest{PrevLogEntry: c.prev, PrevLogTerm: 1, LeaderCommitIndex: commit}
		for i := c.prev + 1; i <= c.last; i++ {
			req.Entries = append(req.Entries, &raft.Log{Index: i})
		}
		trimAppend(req, compacted)
		var got []uint64
		for _, e := range req.Entries {
			got = append(got, e.Index)
		}
		if req.PrevLogEntry != c.wantPrev || req.LeaderCommitIndex != c.wantCommit || !slices.Equal(got, c.want) {
			t.Errorf("%+v: entries %v after %d, commit %d", c, got, req.PrevLogEntry, req.LeaderCommitIndex)
		}
	}
}
