package operator

import (
	"context"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/cluster"
	"github.com/baton-cluster/baton/cluster/roster"
	"github.com/baton-cluster/baton/director"
	"github.com/baton-cluster/baton/fsm"
	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/pki/pkitest"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/membership"
	"github.com/baton-cluster/baton/rpcnet"
	"github.com/baton-cluster/baton/rpcnet/peer"
	"github.com/baton-cluster/baton/server/internal/trust"
	"github.com/baton-cluster/baton/store"
	"github.com/baton-cluster/baton/store/state"
	"github.com/baton-cluster/baton/test/rig"
)

// testLog is a replicated log without replication: all Operators of a test share its store.
type testLog struct {
	mu     sync.Mutex
	store  *store.Store
	index  uint64
	addrs  map[string]string // management addresses, by node id
	leader string            // node id; empty: none
	// proposers lists the ids of the nodes that have proposed.
	proposers []string
	backup    func(io.Writer) error
}

func (l *testLog) View(fn func(*state.Reader)) {
	l.mu.Lock()
	defer l.mu.Unlock()
	fn(l.store.Reader)
}

func (l *testLog) HashAt(uint64) (hash, at uint64, ok bool) { return 0, 0, true }

func (l *testLog) OpenBackup() fsm.Backup { return fsm.Backup{Write: l.backup, Close: func() {}} }

func (l *testLog) apply(cmds ...*wire.Command) []*wire.Result {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.index++
	res, _ := l.store.Apply(l.index, &wire.Entry{TimeUs: l.index, Commands: cmds})
	return res
}

// testGroup is one node's view of a testLog. The methods that it lacks panic.
type testGroup struct {
	Group
	log  *testLog
	self string
}

func (g testGroup) ProposeWait(_ context.Context, cmds ...*wire.Command) ([]*wire.Result, error) {
	g.log.View(func(*state.Reader) { g.log.proposers = append(g.log.proposers, g.self) })
	return g.log.apply(cmds...), nil
}

func (g testGroup) Leader() (id, addr string) { return g.log.leader, g.log.addrs[g.log.leader] }
func (g testGroup) IsLeader() bool            { return g.log.leader == g.self }
func (testGroup) LogTimeUS() uint64           { return 0 }
func (testGroup) Stats() cluster.Stats        { return cluster.Stats{} }

func (testGroup) Servers() []cluster.Server {
	return []cluster.Server{{ID: "n1", Voter: true}, {ID: "n2", Voter: true}}
}

func (testGroup) RequestVoteCount(context.Context) (cluster.Votes, error) {
	return cluster.Votes{}, nil
}

// idleDirector has no jobs and no suspects. The methods that it lacks panic.
type idleDirector struct{ Director }

func (idleDirector) Jobs() []director.JobStatus          { return nil }
func (idleDirector) DetectionStatus() director.Detection { return director.Detection{} }

// startOperators serves the Operators n1 and n2 on loopback; n1 leads. It returns their log, and
// a client of n2. edit may be nil.
func startOperators(t *testing.T, edit func(*testLog, *Config)) (*testLog, *admin.Client) {
	log := &testLog{store: store.New(), addrs: map[string]string{}, leader: "n1"}
	log.apply(
		&wire.Command{
			Kind: &wire.Command_InitCluster{InitCluster: &wire.InitCluster{ClusterId: make([]byte, wire.IDBytes), RedisBudget: 1 << 30}},
		},
	)
	for _, id := range []string{"n1", "n2"} {
		identity, quiet := pkitest.Node(t, id), slog.New(slog.DiscardHandler)
		mgmt, err := peer.ListenMgmt(peer.MgmtConfig{Addr: "127.0.0.1:0", TLS: identity.MgmtServer(rpcnet.ALPNPeer, rpcnet.ALPNAdmin)})
		rig.Must(t, err)
		log.addrs[id] = mgmt.Addr().String()
		log.apply(&wire.Command{Kind: &wire.Command_RegisterWorker{RegisterWorker: &wire.RegisterWorker{
			Id:       id,
			Name:     id,
			Nonce:    []byte(id),
			Endpoint: &wire.Endpoint{Host: "127.0.0.1", UserPort: 1, MgmtPort: uint32(mgmt.Addr().(*net.TCPAddr).Port)},
		}}})
		services, group := peer.NewServices(), testGroup{log: log, self: id}
		peers := peer.New(peer.Config{Self: id, Services: services, TLS: identity.PeerClient(rpcnet.ALPNPeer)})
		cfg := Config{
			ID:        id,
			Name:      id,
			Data:      t.TempDir(),
			ClusterID: func() []byte { return nil },
			Group:     group,
			State:     log,
			CatchUp:   func(context.Context) error { return nil },
			Director:  idleDirector{},
			Keys:      struct{ Keys }{},
			Access:    struct{ Access }{},
			Levels:    struct{ Levels }{},
			Local:     Local{Ready: func() error { return nil }, Status: func() LocalStatus { return LocalStatus{LeaseUS: 7} }},
			Roster:    &roster.Roster{Self: id, View: log.View, Servers: group.Servers, Peers: peers},
			Members:   func() []membership.Member { return nil },
			Alive:     func(string) (alive, known bool) { return true, true },
			Services:  services,
			Clock:     env.OSClock{},
			Log:       quiet,
		}
		cfg.Audit, cfg.Trust = quiet, trust.New(
			trust.Config{
				HasCaughtUp: func() bool { return true },
				IsStale:     func() bool { return false },
				Identity:    identity,
				View:        log.View,
				CatchUp:     cfg.CatchUp,
				Roster:      cfg.Roster,
				Clock:       cfg.Clock,
			},
		)
		if edit != nil {
			edit(log, &cfg)
		}
		api := peer.NewHTTPServer(New(cfg), quiet)
		mgmt.Handle(rpcnet.ALPNPeer, peers.Serve)
		mgmt.Handle(rpcnet.ALPNAdmin, api.Serve)
		defer func() { go mgmt.Serve() }() // once log.addrs is complete
		t.Cleanup(func() {
			peers.Close()
			_ = mgmt.Close()
			api.Close()
		})
	}
	client, err := admin.Dial(t.Context(), admin.Config{Addrs: []string{log.addrs["n2"]}, PKI: pkitest.Dir()})
	rig.Must(t, err)
	t.Cleanup(func() { _ = client.Close() })
	return log, client
}

func wantCode(t *testing.T, err error, want wire.Code) {
	t.Helper()
	if wire.CodeOf(err) != want {
		t.Errorf("got %v, want %v", err, want)
	}
}

// A drain that is sent to a follower is proposed by the leader, and errors keep their codes on
// the way back.
func TestDrainIsForwarded(t *testing.T) {
	t.Parallel()
	log, client := startOperators(t, nil)
	job, err := client.StartDrain(t.Context(), "n2", admin.DrainOptions{By: "ann"})
	rig.Must(t, err)
	if job.Kind != "drain" || job.Node != "n2" || job.By != "admin (ann)" {
		t.Errorf("started %+v", job)
	}
	log.View(func(st *state.Reader) {
		if state := st.Worker("n2").
			GetState(); state != wire.WorkerState_WORKER_STATE_DRAINING ||
			!slices.Equal(log.proposers, []string{"n1"}) {
			t.Errorf("n2 is %v, proposed by %v", state, log.proposers)
		}
	})
	_, err = client.StartDrain(t.Context(), "n1", admin.DrainOptions{})
	wantCode(t, err, wire.Code_NO_TARGET)
	_, err = client.StartDrain(t.Context(), "n3", admin.DrainOptions{})
	wantCode(t, err, wire.Code_UNKNOWN_WORKER)
	_, err = client.Job(t.Context(), job.Job+1)
	wantCode(t, err, wire.Code_UNKNOWN_JOB)
}

// hastyClock runs a hundred times as fast as real time.
type hastyClock struct{ env.OSClock }

func (c hastyClock) Now() time.Duration { return 100 * c.OSClock.Now() }

func TestNoLeader(t *testing.T) {
	t.Parallel()
	_, client := startOperators(t, func(log *testLog, cfg *Config) { log.leader, cfg.Clock = "", hastyClock{} })
	_, err := client.Jobs(t.Context(), 0)
	wantCode(t, err, wire.Code_UNAVAILABLE)
	_, err = client.Limits(t.Context()) // it needs no leader
	rig.Must(t, err)
}

func TestStatusHasAllNodes(t *testing.T) {
	t.Parallel()
	_, client := startOperators(t, nil)
	st, err := client.Status(t.Context())
	rig.Must(t, err)
	if !st.Healthy || st.Leader != "n1" || len(st.Nodes) != 2 || st.Nodes[0].LeaseLeftUS != 7 || st.Nodes[1].LeaseLeftUS != 7 {
		t.Errorf("%+v", st)
	}
}

// Each method that package admin declares has a route, and all but Debug are rejected while the
// node is starting.
func TestEveryMethodIsServed(t *testing.T) {
	t.Parallel()
	registry := trust.New(trust.Config{HasCaughtUp: func() bool { return true }, IsStale: func() bool { return false }})
	o := New(
		Config{
			Trust:    registry,
			Keys:     struct{ Keys }{},
			Access:   struct{ Access }{},
			Levels:   struct{ Levels }{},
			Services: peer.NewServices(),
			Local: Local{
				Ready: func() error { return wire.Errorf(wire.Code_NOT_LEADER, "starting") },
				Debug: func(context.Context, struct{}) (admin.Debug, error) { return admin.Debug{}, nil },
			},
		},
	)
	source, err := os.ReadFile("../../../admin/methods.go")
	rig.Must(t, err)
	declared := regexp.MustCompile(`Path: "(.*?)"`).FindAllStringSubmatch(string(source), -1)
	if len(declared) != len(o.routes) {
		t.Errorf("%d methods are declared, %d have a route", len(declared), len(o.routes))
	}
	for _, m := range declared {
		if m[1] == admin.MethodDecideTimeJump.Path && o.routes[m[1]].route != nil { // a starting node serves it: see the simulation
			continue
		}
		w, want := httptest.NewRecorder(), http.StatusServiceUnavailable
		if m[1] == admin.MethodDebug.Path {
			want = http.StatusOK
		}
		if err := o.routes[m[1]].route(w, httptest.NewRequest(http.MethodPost, m[1], nil)); err != nil {
			peer.WriteError(w, err)
		}
		if w.Code != want {
			t.Errorf("%s: status %d, want %d", m[1], w.Code, want)
		}
	}
}

// Each backup keeps a version of the whole state, so only a few run at once.
func TestFewBackupsAtOnce(t *testing.T) {
	t.Parallel()
	begun, release := make(chan struct{}, backupsMax+1), make(chan struct{})
	_, client := startOperators(t, func(log *testLog, _ *Config) {
		log.backup = func(w io.Writer) error {
			begun <- struct{}{}
			<-release
			_, err := io.WriteString(w, "state")
			return err
		}
	})
	var wg sync.WaitGroup
	for range backupsMax {
		wg.Go(func() {
			var out strings.Builder
			if n, err := client.SaveSnapshot(t.Context(), &out); err != nil || n != 5 || out.String() != "state" {
				t.Errorf("saved %q, %d bytes: %v", &out, n, err)
			}
		})
		<-begun
	}
	_, err := client.SaveSnapshot(t.Context(), io.Discard)
	wantCode(t, err, wire.Code_OVERLOADED)
	close(release)
	wg.Wait()
}
