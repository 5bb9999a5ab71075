package group

import (
	"context"
	"crypto/tls"
	"fmt"
	"log/slog"
	"net"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/hashicorp/raft"
	"go.uber.org/goleak"

	"github.com/baton-cluster/baton/cluster/internal/transport"
	"github.com/baton-cluster/baton/cluster/raftlog"
	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/pki"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/rpcnet"
	"github.com/baton-cluster/baton/rpcnet/peer"
	"github.com/baton-cluster/baton/test/rig"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// toyServer is a server of a group that replicates a toy, on loopback sockets.
type toyServer struct {
	*Group
	toy  *toy
	mgmt *peer.Mgmt
	stop func()
}

// newToyGroup starts n servers, and bootstraps a group of which the first voters are members.
func newToyGroup(t *testing.T, n, voters int, edit func(*Config)) []*toyServer {
	t.Helper()
	dir := t.TempDir()
	rig.Must(t, pki.Init(dir))
	rig.Must(t, pki.Issue(dir, "node", []string{"127.0.0.1"}))
	identity, err := pki.Load(dir, "node")
	rig.Must(t, err)
	timings, err := ProfileLocal.Timings()
	rig.Must(t, err)
	timings.Pilot = 10 * time.Millisecond

	var servers []*toyServer
	var config raft.Configuration
	addrs, byAddr := map[string][]string{}, map[string]*toyServer{}
	for i := range n {
		mgmt, err := peer.ListenMgmt(peer.MgmtConfig{
			Network: env.OSNetwork{}, Clock: env.OSClock{}, Addr: "127.0.0.1:0", TLS: identity.PeerServer(rpcnet.ALPNRaft, rpcnet.ALPNPeer),
		})
		rig.Must(t, err)
		id, addr, services := fmt.Sprintf("%016x", i+1), mgmt.Addr().String(), peer.NewServices()
		dialer := &tls.Dialer{Config: identity.PeerClient(rpcnet.ALPNRaft)}
		cfg := Config{
			ID: id, Advertise: addr, Dir: t.TempDir(), Disk: raftlog.WALDisk{}, Timings: timings, TargetVoters: voters, ReplaceAfter: -1,
			Services: services, Clock: env.OSClock{}, Log: slog.New(slog.DiscardHandler), OnFatal: func(err error) { t.Error(err) },
			Peers: peer.New(peer.Config{
				Self:      id,
				Services:  services,
				TLS:       identity.PeerClient(rpcnet.ALPNPeer),
				ALPN:      rpcnet.ALPNPeer,
				ClusterID: func() []byte { return nil },
			}),
			RaftDial: func(ctx context.Context, addr string) (net.Conn, error) { return dialer.DialContext(ctx, "tcp", addr) },
			Members:  func() transport.Members { return transport.Members{Self: id, Servers: addrs} },
			Find: func(_ context.Context, addr string) (*wire.FindResp, error) {
				s := byAddr[addr]
				return &wire.FindResp{Node: s.cfg.ID, Votes: true, Last: s.LastIndex()}, s.Context().Err()
			},
		}
		if edit != nil {
			edit(&cfg)
		}
		s := &toyServer{toy: &toy{}, mgmt: mgmt}
		s.Group = New(cfg, s.toy)
		s.toy.group = s.Group
		servers, addrs[id], byAddr[addr] = append(servers, s), []string{addr}, s
		if i < voters {
			config.Servers = append(config.Servers, raft.Server{ID: raft.ServerID(id), Address: raft.ServerAddress(addr)})
		}
	}
	for _, s := range servers {
		s.start(t)
	}
	rig.Must(t, servers[0].Raft().BootstrapCluster(config).Error())
	return servers
}

func (s *toyServer) start(t *testing.T) {
	t.Helper()
	rig.Must(t, s.Open())
	s.mgmt.Handle(rpcnet.ALPNRaft, s.Transport().Handle)
	s.mgmt.Handle(rpcnet.ALPNPeer, s.cfg.Peers.Serve)
	var serving sync.WaitGroup
	serving.Go(func() { _ = s.mgmt.Serve() })
	s.stop = sync.OnceFunc(func() {
		if err := s.Close(); err != nil {
			t.Error(err)
		}
		s.cfg.Peers.Close()
		_ = s.mgmt.Close()
		serving.Wait()
	})
	t.Cleanup(s.stop)
}

// add commits a word.
func (s *toyServer) add(t *testing.T, word string) {
	t.Helper()
	_, err := s.ProposeWait(testCtx(t), toyCommand(word))
	rig.Must(t, err)
}

// leaderOf waits for a leader, and returns it and the other servers.
func leaderOf(t *testing.T, servers []*toyServer) (*toyServer, []*toyServer) {
	t.Helper()
	var i int
	rig.Eventually(t, "a leader", func() bool {
		i = slices.IndexFunc(servers, (*toyServer).IsLeader)
		return i >= 0
	})
	return servers[i], slices.Delete(slices.Clone(servers), i, i+1)
}

func testCtx(t testing.TB) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	t.Cleanup(cancel)
	return ctx
}

// steady sets timeouts that outlast this process's pauses, so that the leader does not change.
func steady(cfg *Config) {
	cfg.Timings.Heartbeat, cfg.Timings.Election, cfg.Timings.Lease = 2*time.Second, 2*time.Second, 2*time.Second
}
