package transport

import (
	"context"
	"net"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"github.com/baton-cluster/baton/cluster/raftlog"
	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/test/rig"
)

const (
	diskTime      = time.Millisecond
	heartbeatTime = 500 * time.Millisecond
)

// raftServer is a real raft on a real Transport, for tests in virtual time.
type raftServer struct {
	*raft.Raft
	id    raft.ServerID
	trans *Transport
	disk  *slowDisk
	// running is the Raft, once it runs.
	running atomic.Pointer[raft.Raft]
}

// slowDisk is a log store whose appends take time.
type slowDisk struct {
	*raft.InmemStore
	delay   atomic.Int64
	appends atomic.Int64
}

func (d *slowDisk) StoreLogs(logs []*raft.Log) error {
	time.Sleep(time.Duration(d.delay.Load()))
	d.appends.Add(1)
	return d.InmemStore.StoreLogs(logs)
}

// startServers starts voters that are connected by pipes, and returns the leader and the followers.
// serve handles the inbound end of each connection.
func startServers(t *testing.T, ids []string, serve func(*Transport, net.Conn)) (*raftServer, []*raftServer) {
	var config raft.Configuration
	addrs, byID := map[string][]string{}, map[string]*raftServer{}
	for _, id := range ids {
		config.Servers = append(config.Servers, raft.Server{ID: raft.ServerID(id), Address: raft.ServerAddress(id)})
		addrs[id] = []string{id}
		s := &raftServer{id: raft.ServerID(id), disk: &slowDisk{InmemStore: raft.NewInmemStore()}}
		s.trans = New(t.Context(), withElectionDefaults(Config{
			Position: s.position,
			Self:     id, Addresses: idAddresses{}, Refused: func(error) {},
			Dial: func(_ context.Context, addr string) (net.Conn, error) {
				near, far := net.Pipe()
				go serve(byID[addr].trans, far)
				return near, nil
			},
			Members: func() Members { return Members{Self: id, Servers: addrs} }, Voters: func() []string { return ids },
			Synced: func(uint64, <-chan struct{}) error { return nil }, Leads: func(raft.ServerID, uint64) bool { return false },
			Applied: func() uint64 { return 0 }, Compacted: func() uint64 { return 0 },
			Clock: env.OSClock{}, RPC: 3 * time.Second, Heartbeat: heartbeatTime, Log: hclog.NewNullLogger(),
		}))
		byID[id] = s
	}
	var servers []*raftServer
	for _, id := range ids {
		s, conf := byID[id], raft.DefaultConfig()
		conf.LocalID, conf.Logger, conf.CommitTimeout = raft.ServerID(id), hclog.NewNullLogger(), 150*time.Millisecond
		conf.HeartbeatTimeout, conf.ElectionTimeout, conf.LeaderLeaseTimeout = heartbeatTime, heartbeatTime, heartbeatTime
		snaps := raft.NewInmemSnapshotStore()
		rig.Must(t, raft.BootstrapCluster(conf, s.disk, s.disk, snaps, s.trans, config))
		var err error
		s.Raft, err = raft.NewRaft(conf, &raft.MockFSM{}, s.disk, s.disk, snaps, s.trans)
		rig.Must(t, err)
		s.running.Store(s.Raft)
		t.Cleanup(func() { rig.Must(t, s.Shutdown().Error()) })
		servers = append(servers, s)
	}
	time.Sleep(20 * heartbeatTime)
	i := slices.IndexFunc(servers, (*raftServer).leads)
	if i < 0 {
		t.Fatal("no leader")
	}
	leader, followers := servers[i], slices.Delete(slices.Clone(servers), i, i+1)
	for _, s := range followers {
		s.disk.delay.Store(int64(diskTime))
	}
	return leader, followers
}

// withElectionDefaults fills in the callbacks for an intact server that is in term 0, unless c has them.
func withElectionDefaults(c Config) Config {
	if c.Position == nil {
		c.Position = func() (uint64, uint64) { return 0, 0 }
	}
	c.OnLeader = func(uint64, raft.ServerID) {}
	c.IsCopy = func() bool { return false }
	c.IsBehind = func(raftlog.Position) bool { return false }
	c.MayStand = func(raft.ServerID) bool { return true }
	return c
}

func (s *raftServer) position() (term, lastIndex uint64) {
	if r := s.running.Load(); r != nil {
		return r.CurrentTerm(), r.LastIndex()
	}
	return 0, 0
}

func (s *raftServer) leads() bool { return s.State() == raft.Leader }

// commit commits n entries, one after the other, and returns how many took longer than a follower's
// append, and the longest time.
func (s *raftServer) commit(t *testing.T, n int) (delayed int, longest time.Duration) {
	t.Helper()
	for range n {
		start := time.Now()
		rig.Must(t, s.Apply([]byte("entry"), 0).Error())
		took := time.Since(start)
		longest = max(longest, took)
		if took > diskTime {
			delayed++
		}
	}
	return delayed, longest
}
