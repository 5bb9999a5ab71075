package repair

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/baton-cluster/baton/cluster/datadir"
	"github.com/baton-cluster/baton/cluster/group"
	"github.com/baton-cluster/baton/cluster/raftlog"
	"github.com/baton-cluster/baton/cluster/statedb"
	"github.com/baton-cluster/baton/fsm"
	"github.com/baton-cluster/baton/fsm/database"
	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/pki/pkitest"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/rpcnet"
	"github.com/baton-cluster/baton/rpcnet/peer"
	"github.com/baton-cluster/baton/test/rig"
)

// testServer has a real log, database and management port, but no Raft: the test decides which entries it applies.
// It implements Group and Log.
type testServer struct {
	t         *testing.T
	id        string
	dir       string
	servers   []group.Server
	fsm       *fsm.FSM
	log       raft.LogStore
	snapshots raft.SnapshotStore
	closeDisk func()
	peers     *peer.Peers
	scrub     *Scrub
}

// startServers returns the voters of one group.
func startServers(t *testing.T, count int) (all []*testServer) {
	var voters []group.Server
	for i := range count {
		s := &testServer{t: t, dir: t.TempDir()}
		identity, err := datadir.CreateIdentity(s.dir, fmt.Sprint("n", i+1))
		rig.Must(t, err)
		s.id = identity.ID
		s.openDisk()
		voters = append(voters, group.Server{ID: s.id, Addr: s.listen(), Voter: true})
		all = append(all, s)
	}
	for _, s := range all {
		s.servers = voters
	}
	return all
}

func (s *testServer) openDisk() {
	log, stable, snapshots, closer, err := raftlog.WALDisk{}.Open(s.dir)
	rig.Must(s.t, err)
	rig.Must(s.t, stable.SetUint64([]byte(raftlog.TermKey), 1))
	s.log = log
	s.fsm = fsm.New(nil)
	s.closeDisk = sync.OnceFunc(func() {
		s.fsm.Close()
		rig.Must(s.t, closer.Close())
	})
	s.t.Cleanup(s.closeDisk)
	s.snapshots, err = statedb.Open(s.fsm, nil, s.dir, database.Config{}, snapshots, func() {})
	rig.Must(s.t, err)
}

// listen serves the peer calls of a Source and a Scrub, and returns the address.
func (s *testServer) listen() (addr string) {
	identity := pkitest.Node(s.t, "n1")
	services := peer.NewServices()
	s.peers = peer.New(peer.Config{
		Self:      s.id,
		Services:  services,
		TLS:       identity.PeerClient(rpcnet.ALPNPeer),
		ALPN:      rpcnet.ALPNPeer,
		ClusterID: func() []byte { return make([]byte, wire.IDBytes) },
	})
	source := NewSource(s.snapshots, s, s.TakeSnapshot, env.OSClock{})
	source.RegisterPeerCalls(services)
	s.scrub = NewScrub(Config{
		ID:          s.id,
		Dir:         s.dir,
		FSM:         s.fsm,
		Group:       s,
		RaftLog:     func() Log { return s },
		AwaitSpace:  func(uint64) { s.t.Error("the disk is reported as full") },
		Peers:       s.peers,
		CallTimeout: time.Minute,
		Clock:       impatientClock{},
		Log:         slog.New(slog.DiscardHandler),
	})
	s.scrub.RegisterPeerCalls(services)
	port, err := peer.ListenMgmt(peer.MgmtConfig{
		Network: env.OSNetwork{},
		Clock:   env.OSClock{},
		Addr:    "127.0.0.1:0",
		TLS:     identity.PeerServer(rpcnet.ALPNPeer),
	})
	rig.Must(s.t, err)
	port.Handle(rpcnet.ALPNPeer, s.peers.Serve)
	var serving sync.WaitGroup
	serving.Go(func() { _ = port.Serve() })
	s.t.Cleanup(func() {
		s.peers.Close()
		_ = port.Close()
		serving.Wait()
		source.Close()
	})
	return port.Addr().String()
}

// impatientClock skips the pauses that give other nodes time to apply an entry. Test servers have always applied it.
type impatientClock struct{ env.OSClock }

func (c impatientClock) AfterFunc(_ time.Duration, f func()) env.Timer {
	return c.OSClock.AfterFunc(0, f)
}

// commit makes each server log and apply an entry that registers the named worker.
func commit(worker string, servers ...*testServer) {
	for _, s := range servers {
		register := &wire.RegisterWorker{Id: worker, Name: worker, Nonce: []byte("0123456789abcdef")}
		commands := []*wire.Command{{Kind: &wire.Command_RegisterWorker{RegisterWorker: register}}}
		if s.applied() == 0 {
			create := &wire.InitCluster{ClusterId: make([]byte, wire.IDBytes), FeatureLevel: wire.FeatureLevel}
			commands = slices.Insert(commands, 0, &wire.Command{Kind: &wire.Command_InitCluster{InitCluster: create}})
		}
		data, err := fsm.EncodeEntry(&wire.Entry{Commands: commands})
		rig.Must(s.t, err)
		entry := &raft.Log{Index: s.applied() + 1, Term: 1, Type: raft.LogCommand, Data: data}
		rig.Must(s.t, s.log.StoreLog(entry))
		s.fsm.Apply(entry)
	}
}

func (s *testServer) addr() string {
	return s.servers[slices.IndexFunc(s.servers, func(o group.Server) bool { return o.ID == s.id })].Addr
}

func (s *testServer) applied() uint64 {
	_, index, _ := s.fsm.HashAt(0)
	return index
}

func (s *testServer) hash() uint64 {
	hash, _, _ := s.fsm.HashAt(0)
	return hash
}

// damageCheckpoint empties the tables of the newest snapshot.
func (s *testServer) damageCheckpoint() {
	paths, _ := filepath.Glob(filepath.Join(s.dir, database.DirName, "checkpoint-*", "*.sst"))
	if len(paths) == 0 {
		s.t.Fatal("there is no checkpoint")
	}
	for _, path := range paths {
		rig.Must(s.t, os.Truncate(path, 0))
	}
}

// restart opens the disk again, and restores the newest snapshot after a check of all its files.
func (s *testServer) restart() {
	s.openDisk()
	rig.Must(s.t, s.fsm.CheckCheckpoint(true))
	rig.Must(s.t, s.fsm.Restore(s.openNewestSnapshot()))
}

func (s *testServer) openNewestSnapshot() io.ReadCloser {
	listed, err := s.snapshots.List()
	rig.Must(s.t, err)
	_, stream, err := s.snapshots.Open(listed[0].ID)
	rig.Must(s.t, err)
	return stream
}

func (s *testServer) Servers() []group.Server                   { return slices.Clone(s.servers) }
func (s *testServer) Leader() (id, addr string)                 { return "", "" }
func (s *testServer) SeemsDead(string) bool                     { return false }
func (s *testServer) KeepLog() (release func())                 { return func() {} }
func (s *testServer) WaitApplied(context.Context, uint64) error { return nil }

func (s *testServer) TakeSnapshot() error {
	sink, err := raftlog.CreateSnapshot(s.snapshots, &raft.SnapshotMeta{Version: 1, Index: s.applied(), Term: 1})
	if err != nil {
		return err
	}
	return s.fsm.WriteSnapshotTo(sink)
}

func (s *testServer) SnapshotEnd() raftlog.Position {
	listed, _ := s.snapshots.List()
	if len(listed) == 0 {
		return raftlog.Position{}
	}
	return raftlog.Position{Index: listed[0].Index, Term: listed[0].Term}
}

func (s *testServer) GetStoredLog(index uint64, out *raft.Log) error { return s.log.GetLog(index, out) }

func (s *testServer) TrimBeforeSnapshot() error { return s.log.DeleteRange(1, s.SnapshotEnd().Index) }
