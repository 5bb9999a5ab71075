package server_test

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/handlers"
	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/server"
	"github.com/baton-cluster/baton/test/rig"
	"github.com/baton-cluster/baton/test/rig/testcluster"
)

// byName is a Config.Authorize for which a client's credentials are its name. Credentials that
// end in "+new" were issued just now.
func byName(_ context.Context, r server.AuthRequest) (handlers.Identity, error) {
	name, isNew := strings.CutSuffix(string(r.Credentials), "+new")
	if isNew {
		return handlers.Identity{Name: name, IssuedAt: r.Now}, nil
	}
	return handlers.Identity{Name: name}, nil
}

// endsWith waits until a session has ended for its client.
func endsWith(ctx context.Context, t *testing.T, s *baton.Session, want error) {
	t.Helper()
	select {
	case <-s.Done():
	case <-ctx.Done():
	}
	if !errors.Is(s.Err(), want) {
		t.Fatalf("the session ends with %v, want %v", s.Err(), want)
	}
}

// enter attaches a member and a listener of a user to a room.
func (c *testCluster) enter(ctx context.Context, user string, room *baton.Session) (member, listener *baton.Session) {
	c.t.Helper()
	client := c.clientWith(user, c.User...)
	member, err := client.Resume(ctx, room.ID(), room.Secret())
	rig.Must(c.t, err)
	listener, err = client.Listen(ctx, room.ID(), room.Secret())
	rig.Must(c.t, err)
	return member, listener
}

// refuses checks that a user can neither resume a room nor listen to it.
func (c *testCluster) refuses(ctx context.Context, when, user string, room *baton.Session, want error) {
	c.t.Helper()
	client := c.clientWith(user, c.User...)
	_, resumed := client.Resume(ctx, room.ID(), room.Secret())
	_, listened := client.Listen(ctx, room.ID(), room.Secret())
	if !errors.Is(resumed, want) || !errors.Is(listened, want) {
		c.t.Fatalf("%s %q resumes: %v; listens: %v; want %v", when, user, resumed, listened, want)
	}
}

// P7: a revocation ends all clients of a user, and holds after a move and a crash.
func TestRevocationLasts(t *testing.T) {
	t.Parallel()
	c := startCluster(t, testcluster.Options{Edit: func(_ int, cfg *server.Config) { cfg.Authorize = byName }})
	ctx, op := rig.Context(t), c.Admin()
	room, err := c.clientWith("ada", c.User...).Open(ctx, baton.OpenOptions{ID: "room", Shared: true, Node: "n1"})
	rig.Must(t, err)
	own, err := c.clientWith("eve", c.User...).Open(ctx, baton.OpenOptions{ID: "own", Node: "n2"})
	rig.Must(t, err)
	member, listener := c.enter(ctx, "eve", room)
	list, err := op.Clients(ctx, admin.ClientFilter{Identity: "eve"})
	rig.Must(t, err)
	var got []string
	for _, client := range list.Clients {
		got = append(got, client.Session+" "+client.Permission)
	}
	slices.Sort(got)
	if !slices.Equal(got, []string{"own close", "room call", "room listen"}) {
		t.Fatalf("Eve's clients are %q", got)
	}

	disconnect := admin.DisconnectRequest{Session: "room", Client: list.Clients[2].Client}
	if out, err := op.Disconnect(ctx, disconnect); err != nil || out.Clients != 2 {
		t.Fatalf("disconnected %+v, %v", out, err)
	}
	endsWith(ctx, t, member, baton.ErrRevoked)
	endsWith(ctx, t, listener, baton.ErrRevoked)
	_, err = own.Put(ctx, "k", nil)
	rig.Must(t, err)
	c.refuses(ctx, "at once", "eve", room, baton.ErrRevoked)
	c.moveTo(ctx, op, "room", "n3")
	c.refuses(ctx, "after a move", "eve", room, baton.ErrRevoked)
	rig.Must(t, c.Nodes[2].Close())
	_, err = room.Put(ctx, "k", nil)
	rig.Must(t, err)
	c.refuses(ctx, "after a crash", "eve", room, baton.ErrRevoked)

	member, _ = c.enter(ctx, "eve+new", room)
	access := c.Nodes[0].Access()
	_, err = access.Disconnect(ctx, admin.DisconnectRequest{Identity: "eve"})
	rig.Must(t, err)
	endsWith(ctx, t, member, baton.ErrRevoked)
	endsWith(ctx, t, own, baton.ErrRevoked)
	revocations, err := access.Revocations(ctx, admin.RevocationKey{})
	if err != nil || len(revocations) != 2 {
		t.Fatalf("the revocations are %+v, %v", revocations, err)
	}
	for _, r := range revocations {
		if lifted, err := op.LiftRevocation(ctx, r.RevocationKey); err != nil || !lifted {
			t.Fatalf("lifted: %v, %v", lifted, err)
		}
	}
	c.enter(ctx, "eve", room)
}

// P7: anonymous clients stay out after a disconnect, and a new secret shuts out the former one.
func TestAnonymousClientsAreRevoked(t *testing.T) {
	t.Parallel()
	c := startCluster(t, testcluster.Options{})
	ctx, op := rig.Context(t), c.Admin()
	room, err := c.Client().Open(ctx, baton.OpenOptions{ID: "room", Shared: true})
	rig.Must(t, err)
	_, listener := c.enter(ctx, "", room)
	if out, err := op.Disconnect(ctx, admin.DisconnectRequest{Session: "room"}); err != nil || out.Clients != 3 {
		t.Fatalf("disconnected %+v, %v", out, err)
	}
	endsWith(ctx, t, listener, baton.ErrRevoked)
	c.refuses(ctx, "after the disconnect", "", room, baton.ErrRevoked)
	for _, want := range []error{baton.ErrRevoked, baton.ErrBadSecret} {
		replaced, err := op.ReplaceSecret(ctx, admin.ReplaceSecretRequest{Session: "room"})
		rig.Must(t, err)
		endsWith(ctx, t, room, want)
		endsWith(ctx, t, listener, want)
		c.refuses(ctx, "after the replacement", "", room, baton.ErrBadSecret)
		room, err = c.Client().Resume(ctx, "room", replaced.Secret)
		rig.Must(t, err)
		_, listener = c.enter(ctx, "", room)
	}
}

// P7: a user whom Authorize starts to refuse does not return after a move or a crash.
func TestRefusedUserDoesNotReturn(t *testing.T) {
	t.Parallel()
	var banned sync.Map
	c := startCluster(t, testcluster.Options{Edit: func(_ int, cfg *server.Config) {
		cfg.Authorize = func(ctx context.Context, r server.AuthRequest) (handlers.Identity, error) {
			if _, ok := banned.Load(string(r.Credentials)); ok {
				return handlers.Identity{}, errors.New("banned")
			}
			return byName(ctx, r)
		}
	}})

	ctx := rig.Context(t)
	room, err := c.clientWith("ada", c.User...).Open(ctx, baton.OpenOptions{ID: "room", Shared: true, Node: "n1"})
	rig.Must(t, err)
	member, listener := c.enter(ctx, "eve", room)
	banned.Store("eve", true)
	c.moveTo(ctx, c.Admin(), "room", "n2")
	endsWith(ctx, t, member, baton.ErrNotAuthorised)
	endsWith(ctx, t, listener, baton.ErrNotAuthorised)

	member, listener = c.enter(ctx, "mallory", room)
	c.stand(3)
	banned.Store("mallory", true)
	rig.Must(t, c.Nodes[1].Close())
	endsWith(ctx, t, member, baton.ErrNotAuthorised)
	endsWith(ctx, t, listener, baton.ErrNotAuthorised)
	_, err = room.Put(ctx, "k", nil)
	rig.Must(t, err)
}

// At the expiry of its identity a client continues with new credentials, and ends without them.
func TestIdentityExpires(t *testing.T) {
	t.Parallel()
	c := startCluster(t, testcluster.Options{Edit: func(_ int, cfg *server.Config) {
		cfg.Authorize = func(_ context.Context, r server.AuthRequest) (handlers.Identity, error) {
			if string(r.Credentials) == "for ever" {
				return handlers.Identity{Name: "ada"}, nil
			}

			issued := time.Unix(int64(r.Credentials[0]), 0)
			if p := r.Previous; p != nil && p.IssuedAt.Equal(issued) && !r.Now.Before(p.Expires) {
				return handlers.Identity{}, baton.ErrTokenExpired
			}
			return handlers.Identity{Name: "ada", IssuedAt: issued, Expires: r.Now.Add(200 * time.Millisecond)}, nil
		}
	}})

	ctx := rig.Context(t)
	var fetched atomic.Int64
	client, err := baton.Dial(
		ctx,
		baton.ClientConfig{Addrs: c.User, PKI: c.PKI, Credentials: func(context.Context, string) ([]byte, error) {
			if n := fetched.Add(1); n < 3 {
				return fmt.Append(nil, n), nil
			}
			return []byte("for ever"), nil
		}},
	)
	rig.Must(t, err)
	defer client.Close()
	s, err := client.Open(ctx, baton.OpenOptions{Shared: true, Node: "n1"})
	rig.Must(t, err)
	for want := int64(1); fetched.Load() < 3; want++ {
		if n, _, err := s.Incr(ctx, "n", 1); err != nil || n != want {
			t.Fatalf("call %d counts %d: %v", want, n, err)
		}
	}
	member, listener := c.enter(ctx, "fixed", s)
	endsWith(ctx, t, member, baton.ErrTokenExpired)
	endsWith(ctx, t, listener, baton.ErrTokenExpired)
	_, err = s.Put(ctx, "k", nil)
	rig.Must(t, err)
}

// A session does not go on as another user.
func TestRenewalKeepsTheIdentity(t *testing.T) {
	t.Parallel()
	c := startCluster(t, testcluster.Options{Edit: func(_ int, cfg *server.Config) {
		cfg.Authorize = func(_ context.Context, r server.AuthRequest) (handlers.Identity, error) {
			name := string(r.Credentials)
			if name == "ada" && r.Previous != nil {
				return handlers.Identity{}, baton.ErrTokenExpired
			}
			return handlers.Identity{Name: name}, nil
		}
	}})

	ctx := rig.Context(t)
	var user atomic.Value
	user.Store("ada")
	client, err := baton.Dial(
		ctx,
		baton.ClientConfig{Addrs: c.User, PKI: c.PKI, Credentials: func(context.Context, string) ([]byte, error) {
			return []byte(user.Load().(string)), nil
		}},
	)
	rig.Must(t, err)
	defer client.Close()
	s, err := client.Open(ctx, baton.OpenOptions{Shared: true, Node: "n2"})
	rig.Must(t, err)
	user.Store("bob")
	rig.Must(t, c.Nodes[1].Close())
	endsWith(ctx, t, s, baton.ErrLoggedOut)
}

// The client library reports permissions, and stays attached when it may not close.
func TestPermissionsOfClients(t *testing.T) {
	t.Parallel()
	var requested sync.Map
	c := startCluster(t, testcluster.Options{Edit: func(_ int, cfg *server.Config) {
		cfg.Mux = whoami(new(atomic.Value))
		cfg.Mux.HandleInternal("grade", func(*handlers.Tx, []byte) ([]byte, error) { return []byte("A"), nil })
		cfg.Authorize = func(ctx context.Context, r server.AuthRequest) (handlers.Identity, error) {
			requested.Store(fmt.Sprintf("%s %v %v", r.Credentials, r.Permission, r.GeneratedID), true)
			return byName(ctx, r)
		}
	}})

	ctx := rig.Context(t)
	room, err := c.clientWith("teacher", c.User...).Open(ctx, baton.OpenOptions{Shared: true})
	rig.Must(t, err)
	pupil := c.clientWith("pupil", c.User...)
	listener, err := pupil.Listen(ctx, room.ID(), room.Secret())
	rig.Must(t, err)
	if r, err := listener.Query(ctx, "who asks", nil); err != nil || string(r.Payload) != "pupil" {
		t.Errorf("the listener is %q: %v", r.Payload, err)
	}
	_, err = pupil.Resume(
		ctx,
		room.ID(),
		baton.NarrowSecret(room.Secret(), baton.PermitListen),
	)
	if !errors.Is(err, baton.ErrPermissionDenied) {
		t.Errorf("a resume with a listener's secret: %v", err)
	}
	member, err := pupil.Resume(ctx, room.ID(), baton.NarrowSecret(room.Secret(), baton.PermitCall))
	rig.Must(t, err)
	for _, want := range []string{"teacher close true", "pupil listen false", "pupil call false"} {
		if _, ok := requested.Load(want); !ok {
			t.Errorf("Authorize did not get %q", want)
		}
	}
	c.moveTo(ctx, c.Admin(), room.ID(), c.Name(c.other(c.ownerIndex(room))))
	if _, err := member.Call(ctx, "grade", nil); !errors.Is(err, baton.ErrPermissionDenied) {
		t.Errorf("a client calls an internal method: %v", err)
	}
	if err := member.Destroy(ctx); !errors.Is(err, baton.ErrPermissionDenied) || member.Permission() != baton.PermitCall {
		t.Errorf("a member with the permission %v closes: %v", member.Permission(), err)
	}
	_, err = member.Call(ctx, "who", nil)
	rig.Must(t, err)
	if grade, err := c.Nodes[0].Call(ctx, room.ID(), "grade", nil); err != nil || string(grade) != "A" {
		t.Errorf("the back end gets %q, %v", grade, err)
	}
	rig.Must(t, room.Destroy(ctx))
}

// P7: the instance id of a member gives another client neither its identity nor its place. P5: a
// listener learns that its room was opened again.
func TestInstanceIDsProveNothing(t *testing.T) {
	t.Parallel()
	c := startCluster(t, testcluster.Options{Edit: func(_ int, cfg *server.Config) {
		cfg.Authorize, cfg.Mux, cfg.Web = byName, whoami(new(atomic.Value)), &server.Web{}
	}})

	a := &accessCluster{testCluster: c, ctx: rig.Context(t)}
	ctx, open := a.ctx, dialWebSocket(a, c.User[0])
	ada := c.clientWith("ada", c.User...)
	options := baton.OpenOptions{ID: "room", Secret: randomBytes(wire.SecretBytes), Shared: true, Node: "n1"}
	room, err := ada.Open(ctx, options)
	rig.Must(t, err)
	instance := randomBytes(wire.IDBytes)
	attach := func(user string, f *wire.AttachReq) (*frameStream, *wire.ServerFrame) {
		f.Version, f.Session, f.Instance, f.Credentials, f.Secret = wire.Version, "room", instance, []byte(user), options.Secret
		s := c.begin(open, &wire.ClientFrame{Kind: &wire.ClientFrame_Attach{Attach: f}})
		t.Cleanup(func() { _ = s.Close() })
		return s, s.next()
	}
	bob, _ := attach("bob", &wire.AttachReq{Fresh: true})
	listener, listening := attach("eve", &wire.AttachReq{Fresh: true, Listen: true})
	listener.send(
		&wire.ClientFrame{
			Kind: &wire.ClientFrame_Request{Request: &wire.Request{Seq: 1, Attempt: 1, Ack: 1, ReadOnly: true, Method: "who asks"}},
		},
	)
	if who := listener.next().GetResponse().GetPayload(); string(who) != "eve" {
		t.Errorf("a listener with Bob's instance id is %q", who)
	}
	pass := listening.GetAttached().GetPass()
	for _, user := range []string{"", "eve"} {
		for _, f := range []*wire.AttachReq{{}, {Fresh: true}, {Pass: pass}} {
			if _, got := attach(user, f); got.GetBye().GetCode() != wire.Code_NOT_AUTHORISED {
				t.Errorf("%q attaches with Bob's instance id: %v", user, got)
			}
		}
	}
	if !bob.request(&wire.Request{Seq: 1, Method: "who"}) {
		t.Error("Bob was disturbed")
	}

	rig.Must(t, room.Destroy(ctx))
	_, err = ada.Open(ctx, options)
	rig.Must(t, err)
	c.verify(ctx) // a node that still has the former room would respond with RETRY
	for _, f := range []*wire.AttachReq{{Pass: pass}, {Epoch: listening.GetAttached().GetEpoch()}} {
		f.Listen = true
		if _, got := attach("eve", f); got.GetBye().GetCode() != wire.Code_SESSION_EXPIRED {
			t.Errorf("a listener of the former room gets %v", got)
		}
	}
}

// A client that was displaced while it could not hear its owner learns that after the owner's death.
func TestDisplacedWhileOwnerDies(t *testing.T) {
	t.Parallel()
	c := startCluster(t, testcluster.Options{})
	ctx, network := rig.Context(t), &deafNetwork{}
	client, err := baton.Dial(ctx, baton.ClientConfig{Addrs: c.User, PKI: c.PKI, Network: network})
	rig.Must(t, err)
	defer client.Close()
	first, err := client.Open(ctx, baton.OpenOptions{Node: "n1"})
	rig.Must(t, err)
	c.stand(1)
	network.from.Store(&c.User[0])
	second, err := c.Client().Resume(ctx, first.ID(), first.Secret())
	rig.Must(t, err)
	rig.Must(t, c.Nodes[0].Close())
	_, err = second.Put(ctx, "k", nil)
	rig.Must(t, err)
	endsWith(ctx, t, first, baton.ErrDisplaced)
}

// deafNetwork is the system's network. It drops the packets that come from one address.
type deafNetwork struct {
	env.OSNetwork
	from atomic.Pointer[string]
}

func (n *deafNetwork) ListenPacket(string) (net.PacketConn, error) {
	conn, err := net.ListenPacket("udp", "127.0.0.1:0")
	return deafConn{conn, n}, err
}

type deafConn struct {
	net.PacketConn
	network *deafNetwork
}

func (c deafConn) ReadFrom(b []byte) (int, net.Addr, error) {
	for {
		n, addr, err := c.PacketConn.ReadFrom(b)
		if from := c.network.from.Load(); err != nil || from == nil || *from != addr.String() {
			return n, addr, err
		}
	}
}

// P9: a member that ignores a move does not keep the room at its node.
func TestRoomMovesWithoutAMember(t *testing.T) {
	t.Parallel()
	c := startCluster(t, testcluster.Options{})
	ctx := rig.Context(t)
	room, err := c.Client().Open(ctx, baton.OpenOptions{ID: "room", Shared: true, Node: "n1"})
	rig.Must(t, err)
	idle := c.begin(
		dialQUIC(&accessCluster{testCluster: c, ctx: ctx}, c.User[0]),
		&wire.ClientFrame{Kind: &wire.ClientFrame_Attach{Attach: &wire.AttachReq{
			Version: wire.Version, Session: "room", Instance: randomBytes(wire.IDBytes), Secret: room.Secret(), Fresh: true,
		}}},
	)
	if f := idle.next(); f.GetAttached() == nil {
		t.Fatal(f)
	}
	c.moveTo(ctx, c.Admin(), "room", "n2")
	_, err = room.Put(ctx, "k", nil)
	rig.Must(t, err)
}
