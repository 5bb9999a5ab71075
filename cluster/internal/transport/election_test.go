package transport

import (
	"context"
	"errors"
	"net"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"github.com/baton-cluster/baton/cluster/raftlog"
	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/test/rig"
)

// puppets is a group of three voters in virtual time. Only "a" runs raft. The test plays "b" and "c" through their
// transports, so it decides what each message says and when it arrives.
type puppets struct {
	t     *testing.T
	a     *raftServer
	votes *gatedVotes
	b, c  *Transport
}

// gatedVotes is a stable store whose writes of the term can be held.
type gatedVotes struct {
	*raft.InmemStore
	hold atomic.Pointer[chan struct{}] // holds the next write
}

func (s *gatedVotes) SetUint64(key []byte, n uint64) error {
	if held := s.hold.Swap(nil); held != nil {
		<-*held
	}
	return s.InmemStore.SetUint64(key, n)
}

// withPuppets starts "a" as a follower in term 1, with one entry. Its timeouts are so long that it stands only on request.
func withPuppets(t *testing.T, play func(*testing.T, *puppets)) {
	synctest.Test(t, func(t *testing.T) {
		p := &puppets{t: t, a: &raftServer{id: "a", disk: &slowDisk{InmemStore: raft.NewInmemStore()}}}
		p.votes = &gatedVotes{InmemStore: raft.NewInmemStore()}
		byID, addrs := map[string]*Transport{}, map[string][]string{"a": {"a"}, "b": {"b"}, "c": {"c"}}
		var config raft.Configuration
		for _, id := range []string{"a", "b", "c"} {
			config.Servers = append(config.Servers, raft.Server{ID: raft.ServerID(id), Address: raft.ServerAddress(id)})
			c := withElectionDefaults(Config{
				Self: id, Addresses: statedAddress(id), Refused: func(error) {},
				Dial: func(_ context.Context, addr string) (net.Conn, error) {
					near, far := net.Pipe()
					go byID[addr].Handle(far)
					return near, nil
				},
				Members: func() Members { return Members{Self: id, Servers: addrs} },
				Voters:  func() []string { return []string{"a", "b", "c"} },
				Synced:  func(uint64, <-chan struct{}) error { return nil }, Leads: func(raft.ServerID, uint64) bool { return false },
				Applied: func() uint64 { return 0 }, Compacted: func() uint64 { return 0 },
				Clock: env.OSClock{}, RPC: time.Hour, Heartbeat: heartbeatTime, Log: hclog.NewNullLogger(),
			})
			if id == "a" {
				c.Position = p.a.position
			}
			byID[id] = New(t.Context(), c)
			defer byID[id].Close()
		}
		p.a.trans, p.b, p.c = byID["a"], byID["b"], byID["c"]
		conf, snaps := raft.DefaultConfig(), raft.NewInmemSnapshotStore()
		conf.LocalID, conf.Logger = "a", hclog.NewNullLogger()
		conf.HeartbeatTimeout, conf.ElectionTimeout, conf.LeaderLeaseTimeout = time.Minute, time.Minute, time.Minute
		rig.Must(t, raft.BootstrapCluster(conf, p.a.disk, p.votes, snaps, p.a.trans, config))
		var err error
		p.a.Raft, err = raft.NewRaft(conf, &raft.MockFSM{}, p.a.disk, NameOwnVotes(p.votes, "a"), snaps, p.a.trans)
		rig.Must(t, err)
		p.a.running.Store(p.a.Raft)
		defer func() { rig.Must(t, errors.Join(p.b.Close(), p.c.Close(), p.a.Shutdown().Error())) }()
		play(t, p)
	})
}

// statedAddress is the address provider of the server with this id.
type statedAddress string

func (a statedAddress) ServerAddr(id raft.ServerID) (raft.ServerAddress, error) {
	if string(id) == string(a) {
		return raft.ServerAddress(a), nil
	}
	return Address(id), nil
}

func header(id, addr string) raft.RPCHeader {
	return raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, ID: []byte(id), Addr: []byte(addr)}
}

// requestVote asks "a" for its vote, for a log whose last entry has term 1 and the given index.
func (p *puppets) requestVote(via raft.Transport, from raft.RPCHeader, term, lastIndex uint64) bool {
	p.t.Helper()
	var resp raft.RequestVoteResponse
	req := &raft.RequestVoteRequest{RPCHeader: from, Term: term, LastLogTerm: 1, LastLogIndex: lastIndex}
	rig.Must(p.t, via.RequestVote("a", "", req, &resp))
	return resp.Granted
}

// heartbeat sends "a" a heartbeat of "c", and waits until all goroutines rest.
func (p *puppets) heartbeat(term uint64) (resp raft.AppendEntriesResponse) {
	p.t.Helper()
	rig.Must(p.t, p.c.AppendEntries("a", "", &raft.AppendEntriesRequest{RPCHeader: header("c", "c"), Term: term}, &resp))
	synctest.Wait()
	return resp
}

// stand makes "a" a candidate, and waits until all goroutines rest.
func (p *puppets) stand() {
	p.t.Helper()
	rig.Must(p.t, p.b.TimeoutNow("a", "", &raft.TimeoutNowRequest{RPCHeader: header("b", "b")}, &raft.TimeoutNowResponse{}))
	synctest.Wait()
}

// unnamed returns the part of a transport that sends vote requests as release 0.7 does.
func unnamed(t *Transport) raft.Transport { return t.inbound.copy.network.(raft.Transport) }

func TestVoteIsNotRepeatedForAnotherServerAtTheAddress(t *testing.T) {
	for name, via := range map[string]func(*Transport) raft.Transport{
		"from this build": func(t *Transport) raft.Transport { return t }, "from release 0.7": unnamed,
	} {
		t.Run(name, func(t *testing.T) {
			withPuppets(t, func(t *testing.T, p *puppets) {
				for range 2 {
					if !p.requestVote(via(p.b), header("b", "10.0.0.2:7401"), 2, 1) {
						t.Fatal("the first candidate, or its repeat, is denied")
					}
				}
				if p.requestVote(via(p.c), header("c", "10.0.0.2:7401"), 2, 1) {
					t.Error("a second candidate has got the vote of term 2")
				}
				if p.requestVote(via(p.b), header("b", "10.0.0.2:7401"), 2, 0) {
					t.Error("the candidate has got the vote again, for a shorter log")
				}
			})
		})
	}
}

func TestVoteIsNotRepeatedForAnotherProcessOfTheCandidate(t *testing.T) {
	withPuppets(t, func(t *testing.T, p *puppets) {
		restarted := newCandidateNamer(unnamed(p.b).(raftNetwork))
		if !p.requestVote(p.b, header("b", "b"), 2, 1) || p.requestVote(restarted, header("b", "b"), 2, 1) {
			t.Error("want the vote of term 2 for the first process alone")
		}
	})
}

// Release 0.7 stores the address of the candidate, and after a crash it may have the candidate of an earlier term.
func TestVoteOfTheFormerReleaseMatchesNobody(t *testing.T) {
	withPuppets(t, func(t *testing.T, p *puppets) {
		p.requestVote(p.b, header("b", "b"), 2, 1)
		rig.Must(t, p.votes.SetUint64([]byte(raftlog.VoteTermKey), 3))
		if p.requestVote(p.b, header("b", "b"), 3, 1) {
			t.Error("half of a vote counts for the candidate of the former term")
		}
		rig.Must(t, p.votes.Set([]byte(raftlog.CandidateKey), []byte("b")))
		if p.requestVote(unnamed(p.b), header("b", "b"), 3, 1) {
			t.Error("a vote for an address counts for the server at that address")
		}
	})
}

// A voter of release 0.7 stores what the request has as its address, and so does this server after a rollback.
func TestCandidateStatesNoAddress(t *testing.T) {
	withPuppets(t, func(t *testing.T, p *puppets) {
		former := &raft.RequestVoteRequest{RPCHeader: header("a", "a"), Term: 2}
		sent := make(chan *raft.RequestVoteRequest, 1)
		rig.Must(t, newCandidateNamer(voteRecorder{sent: sent}).RequestVote("b", "", former, &raft.RequestVoteResponse{}))
		if req := <-sent; !isName(req.Addr) || string(former.Addr) != "a" {
			t.Errorf("sent %q, and raft's request has %q", req.Addr, former.Addr)
		}
		p.stand()
		if own, _ := p.votes.Get([]byte(raftlog.CandidateKey)); string(own) != "id:a" {
			t.Errorf("the own vote is stored as %q", own)
		}
	})
}

type voteRecorder struct {
	raftNetwork
	sent chan<- *raft.RequestVoteRequest
}

func (r voteRecorder) RequestVote(_ raft.ServerID, _ raft.ServerAddress, req *raft.RequestVoteRequest, _ *raft.RequestVoteResponse) error {
	r.sent <- req
	return nil
}

func TestLeaderThatHasSteppedDownGetsVotes(t *testing.T) {
	withPuppets(t, func(t *testing.T, p *puppets) {
		p.heartbeat(2)
		if !p.requestVote(p.c, header("c", "c"), 3, 1) {
			t.Error("the known leader is denied")
		}
	})
}

func TestLateVoteWinsNoLaterTerm(t *testing.T) {
	withPuppets(t, func(t *testing.T, p *puppets) {
		p.stand()
		request := <-p.b.Consumer()
		p.heartbeat(3)
		request.Respond(&raft.RequestVoteResponse{Term: 2, Granted: true}, nil)
		synctest.Wait()
		if _, leader := p.a.LeaderWithID(); p.a.State() != raft.Follower || leader != "c" || p.a.CurrentTerm() != 3 {
			t.Errorf("the candidate of term 2 is %v in term %d, whose leader is c", p.a.State(), p.a.CurrentTerm())
		}
	})
}

func TestHeartbeatLowersNoTerm(t *testing.T) {
	withPuppets(t, func(t *testing.T, p *puppets) {
		release := make(chan struct{})
		p.votes.hold.Store(&release)
		go func() {
			_ = p.c.AppendEntries("a", "", &raft.AppendEntriesRequest{RPCHeader: header("c", "c"), Term: 2}, &raft.AppendEntriesResponse{})
		}()
		synctest.Wait()
		go func() {
			req := &raft.RequestVoteRequest{RPCHeader: header("b", "b"), Term: 3, LastLogTerm: 1, LastLogIndex: 1}
			_ = p.b.RequestVote("a", "", req, &raft.RequestVoteResponse{})
		}()
		synctest.Wait()
		close(release)
		synctest.Wait()
		if stored, _ := p.votes.GetUint64([]byte(raftlog.TermKey)); stored != 3 || p.a.CurrentTerm() != 3 {
			t.Errorf("after a vote in term 3, the term is %d, and %d on disk", p.a.CurrentTerm(), stored)
		}
	})
}

func TestHeartbeatsAreAnsweredWhileRaftWaitsForItsDisk(t *testing.T) {
	withPuppets(t, func(t *testing.T, p *puppets) {
		p.heartbeat(2)
		p.a.disk.delay.Store(int64(30 * time.Second))
		go func() {
			req := &raft.AppendEntriesRequest{RPCHeader: header("c", "c"), Term: 2, PrevLogEntry: 1, PrevLogTerm: 1}
			req.Entries = []*raft.Log{{Index: 2, Term: 2}}
			_ = p.c.AppendEntries("a", "", req, &raft.AppendEntriesResponse{})
		}()
		for range 5 {
			time.Sleep(time.Second)
			if resp := p.heartbeat(2); !resp.Success || resp.LastLog != 1 || !p.a.trans.LastHeartbeat().At.Equal(time.Now()) {
				t.Fatalf("response %+v, and the last heartbeat is %+v", resp, p.a.trans.LastHeartbeat())
			}
		}
		if resp := p.heartbeat(1); resp.Success || resp.Term != 2 || p.a.trans.LastHeartbeat().Term != 2 {
			t.Errorf("a former leader gets %+v, and the last heartbeat is %+v", resp, p.a.trans.LastHeartbeat())
		}
		if n := p.a.disk.appends.Load(); n != 0 {
			t.Errorf("the heartbeats have waited for %d appends", n)
		}
		time.Sleep(time.Minute)
	})
}

func TestDeposedLeaderSendsNoEntries(t *testing.T) {
	withPuppets(t, func(t *testing.T, p *puppets) {
		var pipeline raft.AppendPipeline
		for pipeline == nil {
			pipeline, _ = p.a.trans.AppendEntriesPipeline("b", "")
			synctest.Wait()
		}
		defer pipeline.Close()
		p.heartbeat(3)
		req := &raft.AppendEntriesRequest{RPCHeader: header("a", "a"), Term: 2, Entries: []*raft.Log{{Index: 2, Term: 3}}}
		if _, err := pipeline.AppendEntries(req, &raft.AppendEntriesResponse{}); !errors.Is(err, errDeposed) {
			t.Errorf("a pipelined request of the former term: %v", err)
		}
		if err := p.a.trans.AppendEntries("b", "", req, &raft.AppendEntriesResponse{}); !errors.Is(err, errDeposed) {
			t.Errorf("a request of the former term: %v", err)
		}
	})
}
