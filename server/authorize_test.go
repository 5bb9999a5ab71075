package server_test

import (
	"bufio"
	"context"
	"errors"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/handlers"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/rpcnet"
	"github.com/baton-cluster/baton/server"
	"github.com/baton-cluster/baton/test/rig"
	"github.com/baton-cluster/baton/test/rig/testcluster"
)

// switchedAuth is a Config.Authorize that accepts the credentials "good" while it is open, and
// clients that return.
type switchedAuth struct {
	shut atomic.Bool
}

func (d *switchedAuth) authorize(_ context.Context, r server.AuthRequest) (handlers.Identity, error) {
	switch {
	case r.Previous != nil:
		return *r.Previous, nil
	case d.shut.Load() || string(r.Credentials) == "expired":
		return handlers.Identity{}, errors.New("the token has expired")
	case string(r.Credentials) == "panic":
		panic("a bug")
	case string(r.Credentials) != "good" || r.Session == "" || r.Remote == "" || r.Transport == "":
		return handlers.Identity{}, handlers.Errorf(baton.CodeNotAuthorised, "log in first")
	}
	return handlers.Identity{Name: "ada"}, nil
}

func (c *testCluster) clientWith(token string, addrs ...string) *baton.Client {
	c.t.Helper()
	cl, err := baton.Dial(
		rig.Context(c.t),
		baton.ClientConfig{Addrs: addrs, PKI: c.PKI, RelayOnly: len(addrs) == 1, Credentials: baton.Token(token)},
	)
	rig.Must(c.t, err)
	c.t.Cleanup(func() { _ = cl.Close() })
	return cl
}

// TestUnauthenticatedClientsOpenNothing: a client without good credentials can neither open nor resume
// a session, directly, through a relay or by WebSocket, and costs the log no entry.
func TestUnauthenticatedClientsOpenNothing(t *testing.T) {
	t.Parallel()
	d := &switchedAuth{}
	c := startCluster(t, testcluster.Options{Edit: func(_ int, cfg *server.Config) { cfg.Authorize, cfg.Web = d.authorize, &server.Web{} }})
	ctx := rig.Context(t)
	s, err := c.clientWith("good", c.User...).Open(ctx, baton.OpenOptions{ID: "mine"})
	rig.Must(t, err)
	away := c.User[c.other(c.ownerIndex(s))]
	applied := func() uint64 {
		st, err := c.Admin().Status(ctx)
		rig.Must(t, err)
		return st.AppliedIndex
	}
	before := applied()
	const attempts = 100
	for token, want := range map[string]string{"": "log in first", "expired": "the token has expired", "panic": "the authorization failed; the node's log has the reason"} {
		direct, relayed := c.clientWith(token, c.User...), c.clientWith(token, away)
		refused := func(what string, err error) {
			t.Helper()
			var e *baton.Error
			if !errors.Is(err, baton.ErrNotAuthorised) || !errors.As(err, &e) || e.Message != want {
				t.Fatalf("%s with the token %q: %v", what, token, err)
			}
		}
		for range attempts {
			_, err := direct.Open(ctx, baton.OpenOptions{})
			refused("an open", err)
		}
		_, err = relayed.Open(ctx, baton.OpenOptions{})
		refused("an open through a load balancer", err)
		_, err = direct.Resume(ctx, s.ID(), s.Secret())
		refused("a resume", err)
		_, err = relayed.Resume(ctx, s.ID(), s.Secret())
		refused("a relayed resume", err)
	}
	if n := applied() - before; n >= attempts {
		t.Errorf("%d refusals made %d log entries", 3*attempts, n)
	}
	if code := c.openByWebSocket(ctx, "web", ""); code != wire.Code_NOT_AUTHORISED {
		t.Errorf("a WebSocket without a token gets %v", code)
	}
	if code := c.openByWebSocket(ctx, "web", "good"); code != wire.Code_OK {
		t.Errorf("a WebSocket with a token gets %v", code)
	}
	_, err = c.clientWith("good", away).Resume(ctx, s.ID(), s.Secret())
	rig.Must(t, err)
}

// openByWebSocket opens a session, and returns what the node says of that.
func (c *testCluster) openByWebSocket(ctx context.Context, session, credentials string) wire.Code {
	c.t.Helper()
	return c.firstFrame(ctx, c.User[0], &wire.ClientFrame{Kind: &wire.ClientFrame_Open{Open: &wire.OpenReq{
		Version:     wire.Version,
		Session:     session,
		Secret:      make([]byte, wire.SecretBytes),
		Nonce:       make([]byte, wire.IDBytes),
		Instance:    make([]byte, wire.IDBytes),
		Credentials: []byte(credentials),
	}}}).GetBye().GetCode()
}

// firstFrame sends a WebSocket's first frame to a node, and returns its answer.
func (c *testCluster) firstFrame(ctx context.Context, addr string, first *wire.ClientFrame) *wire.ServerFrame {
	c.t.Helper()
	conn, err := dialChannel(ctx, addr)
	rig.Must(c.t, err)
	defer conn.Close()
	b, err := rpcnet.AppendFrame(nil, first, wire.FrameBytesMax)
	rig.Must(c.t, err)
	_, err = conn.Write(b)
	rig.Must(c.t, err)
	b, err = rpcnet.ReadFrame(bufio.NewReader(conn), wire.FrameBytesMax, nil)
	rig.Must(c.t, err)
	f := &wire.ServerFrame{}
	rig.Must(c.t, proto.Unmarshal(b, f))
	if f.GetAttached() == nil && f.GetBye() == nil && f.GetRedirect() == nil {
		c.t.Fatalf("the answer is %v", f)
	}
	return f
}

// TestListenersNeedCredentials: the log does not know them, so the secret and the claim to
// have been attached before are not enough. A listener that was admitted follows its session
// after its credentials have expired, and after the cluster's keys were rotated.
func TestListenersNeedCredentials(t *testing.T) {
	t.Parallel()
	d := &switchedAuth{}
	c := startCluster(t, testcluster.Options{Edit: func(_ int, cfg *server.Config) { cfg.Authorize, cfg.Web = d.authorize, &server.Web{} }})
	ctx := rig.Context(t)
	s, err := c.clientWith("good", c.User...).Open(ctx, baton.OpenOptions{ID: "s"})
	rig.Must(t, err)
	listen := func(credentials, pass string) (own string, code wire.Code) {
		for {
			f := c.firstFrame(ctx, c.User[0], &wire.ClientFrame{Kind: &wire.ClientFrame_Attach{Attach: &wire.AttachReq{
				Version: wire.Version, Session: "s", Secret: s.Secret(), Instance: make([]byte, wire.IDBytes), Listen: true, Relay: true,
				Credentials: []byte(credentials), Pass: []byte(pass),
			}}})
			if code = f.GetBye().GetCode(); !code.Retryable() && f.GetRedirect() == nil {
				return string(f.GetAttached().GetPass()), code
			}
		}
	}
	for _, credentials := range []string{"", "expired", strings.Repeat("x", 32)} {
		if _, code := listen(credentials, credentials); code != wire.Code_NOT_AUTHORISED {
			t.Errorf("a listener with the credentials %q gets %v", credentials, code)
		}
	}
	own, code := listen("good", "")
	if code != wire.Code_OK {
		t.Fatalf("a listener with good credentials gets %v", code)
	}
	l, err := c.clientWith("good", c.User...).Listen(ctx, "s", s.Secret())
	rig.Must(t, err)
	d.shut.Store(true)
	for range 2 {
		c.moveTo(ctx, c.Admin(), "s", c.Name(c.other(c.ownerIndex(s))))
		_, err = s.Put(ctx, "k", []byte("v"))
		rig.Must(t, err)
		if v, err := l.Get(ctx, "k"); err != nil || string(v.Value) != "v" {
			t.Errorf("after a move the listener reads %q, %v", v.Value, err)
		}
	}
	a, newest := c.Admin(), uint64(0)
	for range wire.KeyGenerationsMax { // which drops those of before
		rig.Must(t, retryUntilFinal(ctx, func() error {
			ring, err := a.RotateKeys(ctx, admin.KeyRotation{})
			if err == nil {
				newest = ring.Generations[len(ring.Generations)-1].Generation
			}
			return err
		}))
	}
	adopted(t, a, newest)
	if _, code := listen("", own); code != wire.Code_OK {
		t.Errorf("after rotations of the keys an admitted listener gets %v", code)
	}
}

// whoami is an application that knows who calls, asks and freezes.
func whoami(frozen *atomic.Value) *handlers.Mux {
	mux := handlers.NewMux()
	mux.Handle("who", func(tx *handlers.Tx, _ []byte) ([]byte, error) { return []byte(tx.Identity().Name), nil })
	mux.HandleRead("who asks", func(v *handlers.View, _ []byte) ([]byte, error) { return []byte(v.Identity().Name), nil })
	handlers.HandleLiveState(mux, handlers.LiveHooks[[]byte]{
		Freeze: func(_ string, f handlers.Fence) ([]byte, error) {
			frozen.Store(f.Identity)
			return nil, nil
		},
		Resume: func(string, uint64, []byte, bool) {},
	})
	return mux
}

// TestSessionOutlivesItsCredentials: after the client's token has expired its session
// still moves, and survives the death of its owner, with the identity that it was opened by.
func TestSessionOutlivesItsCredentials(t *testing.T) {
	t.Parallel()
	var frozen atomic.Value
	d := &switchedAuth{}
	c := startCluster(
		t,
		testcluster.Options{Edit: func(_ int, cfg *server.Config) { cfg.Authorize, cfg.Mux = d.authorize, whoami(&frozen) }},
	)
	ctx := rig.Context(t)
	s, err := c.clientWith("good", c.User...).Open(ctx, baton.OpenOptions{ID: "s"})
	rig.Must(t, err)
	d.shut.Store(true)
	isAda := func(when string) {
		t.Helper()
		called, err := s.Call(ctx, "who", nil)
		rig.Must(t, err)
		queried, err := s.Query(ctx, "who asks", nil)
		rig.Must(t, err)
		if who := []string{string(called.Payload), string(queried.Payload)}; !slices.Equal(who, []string{"ada", "ada"}) {
			t.Errorf("%s the handlers get the identities %q", when, who)
		}
	}
	isAda("after the open")
	c.moveTo(ctx, c.Admin(), "s", c.Name(c.other(c.ownerIndex(s))))
	isAda("after a move")
	if frozen.Load() != "ada" {
		t.Errorf("Freeze gets the identity %v", frozen.Load())
	}
	rig.Must(t, c.Nodes[c.ownerIndex(s)].Close())
	isAda("after the owner's death")
	if who := c.Nodes[c.ownerIndex(s)].Identity("s"); who.Name != "ada" {
		t.Errorf("a hook gets the identity %q", who.Name)
	}
}

// TestEachClientHasItsIdentity: the clients of a shared session have their own. Any other
// session is refused to another user, even with its secret.
func TestEachClientHasItsIdentity(t *testing.T) {
	t.Parallel()
	c := startCluster(t, testcluster.Options{Edit: func(_ int, cfg *server.Config) {
		cfg.Mux = whoami(new(atomic.Value))
		cfg.Authorize = func(_ context.Context, r server.AuthRequest) (handlers.Identity, error) {
			return handlers.Identity{Name: string(r.Credentials)}, nil
		}
	}})

	ctx := rig.Context(t)
	ada, bob, eve := c.clientWith("ada", c.User...), c.clientWith("bob", c.User...), c.clientWith("", c.User...)
	room, err := ada.Open(ctx, baton.OpenOptions{ID: "room", Shared: true})
	rig.Must(t, err)
	relayed := c.clientWith("carol", c.User[c.other(c.ownerIndex(room))])
	for want, client := range map[string]*baton.Client{"bob": bob, "": eve, "carol": relayed} {
		s, err := client.Resume(ctx, "room", room.Secret())
		rig.Must(t, err)
		if r, err := s.Call(ctx, "who", nil); err != nil || string(r.Payload) != want {
			t.Errorf("%q is %q in the room: %v", want, r.Payload, err)
		}
	}
	info, err := c.Admin().Session(ctx, "room")
	rig.Must(t, err)
	slices.Sort(info.ClientIdentities)
	if info.Identity != "ada" || !slices.Equal(info.ClientIdentities, []string{"", "ada", "bob", "carol"}) {
		t.Errorf("session show: %+v", info)
	}
	conns, err := c.Admin().Connections(ctx, admin.ConnectionFilter{Session: "room"})
	rig.Must(t, err)
	var seen []string
	for _, conn := range conns {
		seen = append(seen, conn.Identities...)
	}
	for _, who := range []string{"ada", "bob", "carol"} {
		if !slices.Contains(seen, who) {
			t.Errorf("connections name %q, not %s", seen, who)
		}
	}

	private, err := ada.Open(ctx, baton.OpenOptions{ID: "private"})
	rig.Must(t, err)
	if _, err := bob.Resume(ctx, "private", private.Secret()); !errors.Is(err, baton.ErrNotAuthorised) {
		t.Errorf("another user resumes a session: %v", err)
	}
	if r, err := private.Call(ctx, "who", nil); err != nil || string(r.Payload) != "ada" {
		t.Errorf("its user was disturbed: %q, %v", r.Payload, err)
	}
}

// TestNodeWithoutAuthorizeOpensNothing: forgetting to configure it is safe.
func TestNodeWithoutAuthorizeOpensNothing(t *testing.T) {
	t.Parallel()
	c := startCluster(t, testcluster.Options{Edit: func(_ int, cfg *server.Config) { cfg.Authorize = nil }})
	if _, err := c.Client().Open(rig.Context(t), baton.OpenOptions{}); !errors.Is(err, baton.ErrNotAuthorised) {
		t.Errorf("a session is opened: %v", err)
	}
}
