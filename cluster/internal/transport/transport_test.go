package transport

import (
	"context"
	"net"
	"sync/atomic"
	"testing"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/test/rig"
)

type idAddresses struct{}

func (idAddresses) ServerAddr(id raft.ServerID) (raft.ServerAddress, error) { return Address(id), nil }

// openTransport returns the transport of a server that answers every request.
func openTransport(t *testing.T, self string, members func() Members, dial func(context.Context, string) (net.Conn, error)) *Transport {
	tr := New(t.Context(), withElectionDefaults(Config{
		Self: self + ":1", Addresses: idAddresses{}, Dial: dial, Members: members, Refused: func(error) {},
		Synced: func(uint64, <-chan struct{}) error { return nil }, Leads: func(raft.ServerID, uint64) bool { return true },
		Voters:  func() []string { return nil },
		Applied: func() uint64 { return 0 }, Compacted: func() uint64 { return 0 },
		Clock: env.OSClock{}, RPC: testTime, Heartbeat: testTime, Log: hclog.NewNullLogger(),
	}))
	answered := make(chan struct{})
	t.Cleanup(func() {
		rig.Must(t, tr.Close())
		close(answered)
	})
	go func() {
		for {
			select {
			case rpc := <-tr.Consumer():
				rpc.Respond(&raft.AppendEntriesResponse{}, nil)
			case <-answered:
				return
			}
		}
	}()
	return tr
}

// TestConnectionsToRemovedServersEnd: raft keeps connections to a server for later, also to one that
// was replaced months ago.
func TestConnectionsToRemovedServersEnd(t *testing.T) {
	id := []byte("0123456789abcdef")
	far := openTransport(t, "far", func() Members {
		return Members{Self: "far", ClusterID: id, Servers: map[string][]string{"near": {"near:1"}}}
	}, nil)
	var removed atomic.Bool
	near := openTransport(t, "near", func() Members {
		m := Members{Self: "near", ClusterID: id, Servers: map[string][]string{"far": {"far:1"}}}
		if removed.Load() {
			m.Servers = nil
		}
		return m
	}, func(context.Context, string) (net.Conn, error) { return connect(t, far.streams), nil })
	beat := func() {
		t.Helper()
		rig.Must(t, near.AppendEntries("far", "", &raft.AppendEntriesRequest{Term: 1}, &raft.AppendEntriesResponse{}))
	}
	kept := func(want int) {
		t.Helper()
		near.CloseConnsToRemovedServers()
		near.streams.mu.Lock()
		defer near.streams.mu.Unlock()
		if got := len(near.streams.conns); got != want {
			t.Fatalf("%d connections, want %d", got, want)
		}
	}
	beat()
	kept(1)
	removed.Store(true)
	kept(1) // it may be getting its last entries
	kept(0)
	removed.Store(false)
	beat() // fails if raft has kept what was closed
	kept(1)
}
