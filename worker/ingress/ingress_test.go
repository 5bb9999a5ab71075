package ingress

import (
	"bytes"
	"context"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/lab/memlog"
	"github.com/baton-cluster/baton/store/state"
	"github.com/baton-cluster/baton/worker/internal/locate"
)

var secret = bytes.Repeat([]byte{7}, 32)

// fakeStream is a client's Link, and also its Client. It records what happens to the client.
type fakeStream struct {
	Link
	ctx context.Context // ends with the stream
	end context.CancelFunc

	mu     sync.Mutex
	events []string
}

func (s *fakeStream) record(event string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.events = append(s.events, event)
}

func (s *fakeStream) Send(f *wire.ServerFrame) error {
	if f.GetStanding() != nil {
		s.record("standing")
	} else {
		s.record("redirect to " + f.GetRedirect().GetOwner().GetId())
	}
	return nil
}

func (s *fakeStream) Bye(code wire.Code, _ string) {
	s.record(code.String())
	s.end()
}

func (s *fakeStream) Attach(*wire.AttachReq, *wire.Location) bool {
	s.record("attach")
	return true
}

func (s *fakeStream) QueueAttach(_ *wire.AttachReq, _ *wire.Location, g *wire.Grant) {
	s.record("queue attach of " + g.GetIdentity())
}

func (s *fakeStream) Name() string { return "client" }
func (s *fakeStream) ServeFrames() { <-s.ctx.Done() }
func (s *fakeStream) Detach()      { s.record("detach") }

// expect checks the events since its last call.
func (s *fakeStream) expect(t *testing.T, want ...string) {
	t.Helper()
	synctest.Wait()
	s.mu.Lock()
	defer s.mu.Unlock()
	if !slices.Equal(s.events, want) {
		t.Fatalf("got %q, want %q", s.events, want)
	}
	s.events = nil
}

type fakeSessions struct{ Sessions }

func (fakeSessions) CheckServing() error                           { return nil }
func (fakeSessions) NewClient(link Link, _ *wire.AttachReq) Client { return link.(*fakeStream) }

// testCluster has the workers a, b and c. At first, a owns the session s.
type testCluster struct {
	t      *testing.T
	log    *memlog.Log
	owners map[string]*wire.Owner
	epoch  uint64
}

func newTestCluster(t *testing.T) *testCluster {
	c := &testCluster{t: t, owners: map[string]*wire.Owner{}}
	c.log = memlog.New(memlog.Config{Stamp: func() (uint64, int64) { return 1, 0 }})
	t.Cleanup(c.log.Close)
	c.commit(&wire.Command{Kind: &wire.Command_InitCluster{InitCluster: &wire.InitCluster{ClusterId: []byte("cluster-of-tests")}}})
	for _, id := range []string{"a", "b", "c"} {
		res := c.commit(&wire.Command{Kind: &wire.Command_RegisterWorker{RegisterWorker: &wire.RegisterWorker{
			Id: id, Name: id, Nonce: make([]byte, wire.IDBytes), Endpoint: &wire.Endpoint{Host: id, UserPort: 1, MgmtPort: 2},
		}}})
		c.owners[id] = &wire.Owner{Worker: id, Incarnation: res.GetEpoch()}
	}
	c.epoch = c.commit(&wire.Command{Kind: &wire.Command_Open{Open: &wire.OpenSession{
		Session: "s", Nonce: make([]byte, wire.IDBytes), SecretHash: wire.HashSecret(secret), TtlUs: 3600e6,
		Owner: c.owners["a"], DeadlineUs: 30e6,
	}}}).GetEpoch()
	return c
}

func (c *testCluster) commit(cmd *wire.Command) *wire.Result {
	c.t.Helper()
	res := c.log.Commit(cmd)[0]
	if res.GetCode() != wire.Code_OK {
		c.t.Fatalf("%v: %v", cmd, res.GetCode())
	}
	return res
}

func (c *testCluster) failOverTo(id string) {
	c.commit(
		&wire.Command{Kind: &wire.Command_FenceWorker{FenceWorker: &wire.FenceWorker{Id: "a", Incarnation: c.owners["a"].Incarnation}}},
	)
	c.commit(&wire.Command{Kind: &wire.Command_Assign{Assign: &wire.Assign{Session: "s", Replaces: c.epoch, Owner: c.owners[id]}}})
}

// connect sends a request for the session to a new Server of a worker.
func (c *testCluster) connect(id string, req *wire.AttachReq, who Admission) *fakeStream {
	ctx, stream := c.t.Context(), &fakeStream{}
	stream.ctx, stream.end = context.WithCancel(ctx)
	spawn := func(f func()) { go f() }
	s := New(ctx, Config{
		ID: id, Incarnation: c.owners[id].GetIncarnation, Sessions: fakeSessions{}, View: c.log.View, Wall: time.Now, Spawn: spawn,
		ClusterID: func() []byte { return nil },
		Router:    locate.New(ctx, locate.Config{View: c.log.View, Propose: c.log.ProposeWait, Spawn: spawn}),
		Relay: func(_ Link, _ *wire.ClientFrame, to *wire.NodeInfo) error {
			stream.record("relay to " + to.GetId())
			<-stream.ctx.Done()
			return nil
		},
	})
	c.log.Subscribe(func(events []state.Event) {
		for _, e := range events {
			s.Observe(e)
		}
	})
	req.Session, req.Instance = "s", make([]byte, wire.IDBytes)
	go s.Serve(stream, &wire.ClientFrame{Kind: &wire.ClientFrame_Attach{Attach: req}}, who)
	return stream
}

func TestOwnerAttachesAndOthersRedirect(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newTestCluster(t)
		c.connect("b", &wire.AttachReq{Secret: secret}, Admission{}).expect(t, "redirect to a", "NOT_OWNER")
		s := c.connect("a", &wire.AttachReq{Secret: secret}, Admission{})
		s.expect(t, "attach")
		s.end()
		s.expect(t, "detach")
	})
}

func TestRelayEndsWhenTheOwnerIsFenced(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newTestCluster(t)
		s := c.connect("b", &wire.AttachReq{Secret: secret, Relay: true}, Admission{})
		s.expect(t, "relay to a")
		c.failOverTo("c")
		s.expect(t, "RETRY")
	})
}

// P7: a wrong secret reaches no session, and does not learn its owner.
func TestWrongSecretIsRefusedOnEachPath(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newTestCluster(t)
		for _, id := range []string{"a", "b"} {
			for _, req := range []*wire.AttachReq{{}, {Relay: true}, {Standby: true}, {Listen: true}} {
				req.Secret = bytes.Repeat([]byte{8}, len(secret))
				c.connect(id, req, Admission{}).expect(t, "BAD_SECRET")
			}
		}
	})
}

func TestStandbysFollowAFailover(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newTestCluster(t)
		standBy := func(id string, renewal error) *fakeStream {
			renew := func() (*wire.Grant, error) {
				return &wire.Grant{Identity: "ada", Requested: wire.Permission_PERMISSION_CALL}, renewal
			}
			s := c.connect(id, &wire.AttachReq{Secret: secret, Standby: true}, Admission{Renew: renew})
			s.expect(t, "standing")
			return s
		}
		atNewOwner, elsewhere := standBy("b", nil), standBy("c", nil)
		loggedOut := standBy("b", wire.Errorf(wire.Code_NOT_AUTHORISED, "logged out"))
		c.failOverTo("b")
		atNewOwner.expect(t, "queue attach of ada")
		elsewhere.expect(t, "redirect to b", "NOT_OWNER", "detach")
		loggedOut.expect(t, "NOT_AUTHORISED", "detach")
	})
}
