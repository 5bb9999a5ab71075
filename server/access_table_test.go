package server_test

import (
	"bufio"
	"cmp"
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/coder/websocket"
	"github.com/golang-jwt/jwt/v5"
	"github.com/quic-go/quic-go"
	"google.golang.org/protobuf/proto"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/gateway/web"
	"github.com/baton-cluster/baton/handlers"
	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/pki"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/rpcnet"
	"github.com/baton-cluster/baton/rpcnet/peer"
	"github.com/baton-cluster/baton/server"
	"github.com/baton-cluster/baton/server/auth"
	"github.com/baton-cluster/baton/test/rig"
	"github.com/baton-cluster/baton/test/rig/testcluster"
	"github.com/baton-cluster/baton/test/rig/wschannel"
)

// TestAccessTable checks each cell of the table of holders in docs/security/threats.md. The clients send
// frames of their own, so no check of a client library stands in for a node's.
func TestAccessTable(t *testing.T) {
	t.Parallel()
	doc, err := os.ReadFile("../docs/security/threats.md")
	rig.Must(t, err)
	_, table, _ := strings.Cut(string(doc), "| a holder of |")
	table, _, _ = strings.Cut(table, "\n\n")
	rows := strings.Split(table, "\n")[2:]
	a := startAccessCluster(t)
	holders := a.holders()
	if len(rows) != len(holders) {
		t.Fatalf("the table has %d rows, the test knows %d", len(rows), len(holders))
	}
	for name, dial := range map[string]func(*accessCluster, string) opener{"quic": dialQUIC, "websocket": dialWebSocket} {
		// The sessions are on the first node, so the second relays.
		for node, way := range []string{"directly", "through a relay"} {
			open := dial(a, a.User[node])
			for _, row := range rows {
				who, want, _ := strings.Cut(strings.Trim(row, "| "), " | ")
				h, ok := holders[who]
				if !ok {
					t.Fatalf("the test does not know a holder of %s", who)
				}
				if got := strings.Join(append(a.trySessions(open, h), a.tryRedis(h), a.tryAdmin(h)), " | "); got != want {
					t.Errorf("%s, %s: a holder of %s\n got %s\nwant %s", name, way, who, got, want)
				}
			}
		}
	}
}

// TestAccessEndsOnEveryPort checks that all ports follow state.CheckAccess.
func TestAccessEndsOnEveryPort(t *testing.T) {
	t.Parallel()
	a := startAccessCluster(t)
	room, err := a.opener.Open(a.ctx, baton.OpenOptions{ID: "room", Shared: true, Node: a.Name(0)})
	rig.Must(t, err)
	page := func(user string) apiClient {
		return apiClient{
			t:    t,
			addr: a.User[0],
		}.with("Authorization", "Bearer "+baton.Ticket("room", room.Secret())).
			with("Baton-Credentials", a.jwt(user)("room"))
	}
	ports := map[string]opener{"QUIC": dialQUIC(a, a.User[0]), "WebSocket": dialWebSocket(a, a.User[0])}
	attach := func(open opener, user string, listen bool) *frameStream {
		s := a.begin(open, &wire.ClientFrame{Kind: &wire.ClientFrame_Attach{Attach: &wire.AttachReq{
			Version:     wire.Version,
			Session:     "room",
			Instance:    randomBytes(wire.IDBytes),
			Secret:      room.Secret(),
			Fresh:       true,
			Listen:      listen,
			Credentials: []byte(a.jwt(user)("room")),
		}}})
		t.Cleanup(func() { _ = s.Close() })
		return s
	}
	onEveryPort := func(user string, check func(port string, s *frameStream)) {
		for name, open := range ports {
			check(name+" member", attach(open, user, false))
			check(name+" listener", attach(open, user, true))
		}
	}
	endsAccess := func(user string, want wire.Code, end func() error) {
		wantEnd := func(port string, s *frameStream) {
			if got := s.next(); got.GetBye().GetCode() != want {
				t.Errorf("%s: got %v, want %v", port, got, want)
			}
		}
		attached, events := map[string]*frameStream{}, page(user).listen("room/pushes")
		onEveryPort(user, func(port string, s *frameStream) {
			attached[port] = s
			if s.next().GetAttached() == nil {
				t.Fatalf("%s: %s cannot attach", port, user)
			}
		})
		rig.Must(t, end())
		events.expect(want.Label())
		for port, s := range attached {
			wantEnd(port, s)
		}
		onEveryPort(user, wantEnd)
		for _, request := range []string{"PUT room/keys/k 1", "GET room/keys/k", "GET room/pushes"} {
			if got := page(user).do(request); got.Code != want.Label() {
				t.Errorf("%s: got %s %s, want %v", request, got.status, got.body, want)
			}
		}
	}
	endsAccess("eve", wire.Code_REVOKED, func() error {
		_, err := a.op.Disconnect(a.ctx, admin.DisconnectRequest{Identity: "eve"})
		return err
	})
	endsAccess("bob", wire.Code_BAD_SECRET, func() error {
		_, err := a.op.ReplaceSecret(a.ctx, admin.ReplaceSecretRequest{Session: "room"})
		return err
	})
}

// holder has some credentials. All fields are optional.
type holder struct {
	// credentials returns those for a session. They let the holder open the session own.
	credentials func(own string) string
	// secret returns the holder's secret of a session whose whole secret is given.
	secret       func(session string, whole []byte) []byte
	redisUser    string
	certificates string // a directory
}

type accessCluster struct {
	*testCluster
	ctx      context.Context
	op       *admin.Client
	opener   *baton.Client
	key      ed25519.PrivateKey
	sessions int
}

// newIssuer returns the key that signs JSON Web Tokens, and the Config.Authorize that checks them.
func newIssuer(t *testing.T) (ed25519.PrivateKey, func(context.Context, server.AuthRequest) (handlers.Identity, error)) {
	public, key, err := ed25519.GenerateKey(nil)
	rig.Must(t, err)
	der, err := x509.MarshalPKIXPublicKey(public)
	rig.Must(t, err)
	keys := filepath.Join(t.TempDir(), "keys.pem")
	rig.Must(t, os.WriteFile(keys, pem.EncodeToMemory(&pem.Block{Type: "PUBLIC KEY", Bytes: der}), 0o600))
	checkJWT, err := auth.JWT{Keys: keys}.Authorize(t.Context())
	rig.Must(t, err)
	return key, checkJWT
}

func startAccessCluster(t *testing.T) *accessCluster {
	key, checkJWT := newIssuer(t)
	a := &accessCluster{ctx: rig.Context(t), key: key}
	a.testCluster = startCluster(t, testcluster.Options{Edit: func(_ int, cfg *server.Config) {
		cfg.Web, cfg.Redis.Addr, cfg.Redis.Password = &server.Web{}, "127.0.0.1:0", "for-all"
		cfg.Redis.Authenticate = func(_ context.Context, user, password string) (string, error) {
			if user != "shop" || password != "for-shop" {
				return "", errors.New("wrong password")
			}
			return "shop:", nil
		}
		cfg.Authorize = func(ctx context.Context, r server.AuthRequest) (handlers.Identity, error) {
			if len(r.Credentials) == 0 && r.Resume {
				return handlers.Identity{}, nil
			}
			asResume := r
			asResume.Resume = true
			if id, err := checkJWT(ctx, asResume); err == nil && ownsID(id.Claims, r.Session) {
				return id, nil
			}
			return checkJWT(ctx, r)
		}
		cfg.Mux.HandleInternal("internal", func(*handlers.Tx, []byte) ([]byte, error) { return nil, nil })
	}})

	a.op, a.opener = a.Admin(), a.clientWith(a.jwt("ada")("*"), a.User...)
	return a
}

// ownsID is the application's own rule for opens: the claim own names the session, or is "*".
func ownsID(claims []byte, session string) bool {
	var c struct{ Own string }
	return json.Unmarshal(claims, &c) == nil && (c.Own == session || c.Own == "*")
}

// jwt returns the credentials of a user whom the application's own rule lets open an id.
func (a *accessCluster) jwt(user string) func(own string) string { return a.jwtWithClaim(user, "own") }

func (a *accessCluster) jwtWithClaim(user, claim string) func(value string) string {
	return func(value string) string {
		claims := jwt.MapClaims{"sub": user, claim: value, "exp": time.Now().Add(time.Hour).Unix()}
		text, err := jwt.NewWithClaims(jwt.SigningMethodEdDSA, claims).SignedString(a.key)
		rig.Must(a.t, err)
		return text
	}
}

func (a *accessCluster) openToken(user, permission string) func(own string) string {
	return func(own string) string {
		token, err := a.op.CreateOpenToken(a.ctx, admin.OpenTokenRequest{Session: own, Identity: user, Permission: permission})
		rig.Must(a.t, err)
		return token.Token
	}
}

func (a *accessCluster) holders() map[string]holder {
	narrowed := func(p baton.Permission) func(string, []byte) []byte {
		return func(_ string, whole []byte) []byte { return baton.NarrowSecret(whole, p) }
	}
	replaced := func(session string, whole []byte) []byte {
		_, err := a.op.ReplaceSecret(a.ctx, admin.ReplaceSecretRequest{Session: session})
		rig.Must(a.t, err)
		return whole
	}
	fixed := func(text string) func(string) string { return func(string) string { return text } }
	listen, call, whole := narrowed(baton.PermitListen), narrowed(baton.PermitCall), narrowed(baton.PermitClose)
	_, err := a.op.Disconnect(a.ctx, admin.DisconnectRequest{Identity: "eve"})
	rig.Must(a.t, err)
	join, _, err := a.op.CreateJoinToken(a.ctx, admin.JoinTokenRequest{})
	rig.Must(a.t, err)
	revoked := a.newOperator(a.op, "mallory", pki.RoleAdmin)
	_, err = a.op.RevokeOperator(a.ctx, "mallory")
	rig.Must(a.t, err)
	rig.Eventually(a.t, "the revocation at the first node", func() bool { return a.tryAdmin(holder{certificates: revoked}) == "no" })
	return map[string]holder{
		"nothing":          {},
		"an open token":    {credentials: a.openToken("ada", "")},
		"a JSON Web Token": {credentials: a.jwtWithClaim("ada", "baton_sessions")},
		"the opener's credentials, and the listen secret":  {credentials: a.jwt("ada"), secret: listen},
		"the opener's credentials, and the call secret":    {credentials: a.jwt("ada"), secret: call},
		"the opener's credentials, and the whole secret":   {credentials: a.jwt("ada"), secret: whole},
		"another user's credentials, and the whole secret": {credentials: a.jwt("bob"), secret: whole},
		"the whole secret alone":                           {secret: whole},
		"the permission `listen`, and the whole secret":    {credentials: a.openToken("bob", "listen"), secret: whole},
		"the permission `close`, and the whole secret":     {credentials: a.openToken("bob", "close"), secret: whole},
		"the permission `internal`, and the whole secret":  {credentials: a.openToken("bob", "internal"), secret: whole},
		"the permission `internal`, and the call secret":   {credentials: a.openToken("bob", "internal"), secret: call},
		"revoked credentials, and the whole secret":        {credentials: a.jwt("eve"), secret: whole},
		"the opener's credentials, and a replaced secret":  {credentials: a.jwt("ada"), secret: replaced},
		"a join token":                      {credentials: fixed(join)},
		"the password of a Redis user":      {credentials: fixed("for-shop"), redisUser: "shop"},
		"the Redis password":                {credentials: fixed("for-all")},
		"a read-only operator's credential": {certificates: a.newOperator(a.op, "viewer", pki.RoleReadOnly)},
		"a backup operator's credential":    {certificates: a.newOperator(a.op, "nightly", pki.RoleBackup)},
		"an admin's credential":             {certificates: a.newOperator(a.op, "ann", pki.RoleAdmin)},
		"a revoked admin's credential":      {certificates: revoked},
		"the built-in `admin.crt`":          {certificates: a.PKI},
	}
}

func (h holder) credentialsFor(own string) []byte {
	if h.credentials == nil {
		return nil
	}
	return []byte(h.credentials(own))
}

// cell returns a cell's text for an action that was tried on a narrow and on a wide target.
func cell(onlyNarrow string, narrow, wide bool) string {
	return map[[2]bool]string{{true, true}: "yes", {true, false}: onlyNarrow, {false, true}: "only the wide target", {false, false}: "no"}[[2]bool{narrow, wide}]
}

func randomBytes(n int) []byte {
	b := make([]byte, n)
	rand.Read(b)
	return b
}

func (a *accessCluster) newID() string {
	a.sessions++
	return fmt.Sprint("s", a.sessions)
}

// trySessions returns the cells for opening, listening, calling, closing and internal methods.
func (a *accessCluster) trySessions(open opener, h holder) []string {
	opens := func(own, id string) bool {
		s := a.begin(open, &wire.ClientFrame{Kind: &wire.ClientFrame_Open{Open: &wire.OpenReq{
			Version:     wire.Version,
			Session:     id,
			Secret:      randomBytes(wire.SecretBytes),
			Nonce:       randomBytes(wire.IDBytes),
			Instance:    randomBytes(wire.IDBytes),
			Credentials: h.credentialsFor(own),
		}}})
		defer s.Close()
		return s.next().GetAttached() != nil
	}
	own := a.newID()
	cells := []string{cell("its id", opens(own, own), opens(own, a.newID()))}
	room, private := a.trySession(open, h, true), a.trySession(open, h, false)
	for i := range room {
		cells = append(cells, cell("rooms", room[i], private[i]))
	}
	return cells
}

// trySession reports whether the holder can listen to a new session of Ada, call it, close it, and
// call its internal method.
func (a *accessCluster) trySession(open opener, h holder, shared bool) (can [4]bool) {
	session, err := a.opener.Open(a.ctx, baton.OpenOptions{ID: a.newID(), Shared: shared, Node: a.Name(0)})
	rig.Must(a.t, err)
	id, secret := session.ID(), randomBytes(wire.SecretBytes)
	if h.secret != nil {
		secret = h.secret(id, session.Secret())
	}
	credentials := h.credentialsFor(id)
	for _, listen := range []bool{true, false} { // a listener tries everything, too
		instance := randomBytes(wire.IDBytes)
		s := a.begin(open, &wire.ClientFrame{Kind: &wire.ClientFrame_Attach{Attach: &wire.AttachReq{
			Version:     wire.Version,
			Session:     id,
			Instance:    instance,
			Secret:      secret,
			Fresh:       true,
			Listen:      listen,
			Relay:       true,
			Credentials: credentials,
			Grant: &wire.Grant{
				Identity:  "ada",
				Allowed:   wire.Permission_PERMISSION_INTERNAL,
				Requested: wire.Permission_PERMISSION_INTERNAL,
			},
		}}})
		defer s.Close()
		attached := s.next().GetAttached()
		if attached == nil {
			continue
		}
		can[0] = s.request(&wire.Request{Seq: 1, ReadOnly: true, Method: "echo"})
		calls := s.request(&wire.Request{Seq: 2, Method: "kv.push"})
		if listen && calls {
			a.t.Error("a listener can call")
		}
		can[1] = can[1] || calls
		can[3] = s.request(&wire.Request{Seq: 3, Prev: 2, Method: "internal"}) || can[3]
		s.send(&wire.ClientFrame{Kind: &wire.ClientFrame_Close{Close: &wire.CloseReq{}}})
		can[2] = s.next().GetBye().GetCode() == wire.Code_SESSION_CLOSED || can[2]
	}
	return can
}

func (a *accessCluster) tryRedis(h holder) string {
	c := dialRedis(a.t.(*testing.T), a.Nodes[0].RedisAddr())
	defer c.Close()
	if password := h.credentialsFor("s"); password != nil {
		c.do(fmt.Sprintf("AUTH %s %s", h.redisUser, password))
	}
	can := func(key string) bool {
		writes, reads := c.do("SET "+key+" v") == "+OK", !strings.HasPrefix(c.do("GET "+key), "-")
		if writes != reads {
			a.t.Errorf("key %s: writes: %v, reads: %v", key, writes, reads)
		}
		return writes
	}
	return cell("its prefix", can("shop:k"), can("k"))
}

// tryAdmin calls the admin API with the holder's certificate, or else with one of another cluster.
func (a *accessCluster) tryAdmin(h holder) string {
	dir := h.certificates
	if dir == "" {
		dir = filepath.Join(a.Dir, "foreign")
		if _, err := os.Stat(dir); err != nil {
			rig.Must(a.t, pki.Init(dir))
		}
	}
	own, err := pki.LoadAdmin(dir)
	rig.Must(a.t, err)
	conf := own.PeerClient(rpcnet.ALPNAdmin)
	conf.InsecureSkipVerify, conf.VerifyConnection = true, nil // only the node's check counts
	client := peer.NewHTTPClient(env.OSNetwork{}, env.OSClock{}, conf)
	defer client.Close()
	var can []string
	for _, m := range [][2]string{
		{"status", admin.MethodStatus.Path}, {"backups", admin.MethodBackup.Path}, {"values", admin.MethodReadSession.Path}, {"changes", admin.MethodCreateOpenToken.Path},
	} {
		// A method that finds fault with the empty request was reached.
		switch err := client.Post(a.ctx, a.Mgmt[0], m[1], nil, io.Discard); {
		case peer.WasNeverSent(err), wire.CodeOf(err) == wire.Code_NOT_AUTHORISED, wire.CodeOf(err) == wire.Code_PERMISSION_DENIED:
		default:
			can = append(can, m[0])
		}
	}
	return cmp.Or(strings.Join(can, ", "), "no")
}

// An opener opens a stream to a node.
type opener func() (io.ReadWriteCloser, error)

func dialQUIC(a *accessCluster, addr string) opener {
	conf, err := pki.LoadClient(a.PKI)
	rig.Must(a.t, err)
	conf.NextProtos = []string{rpcnet.ALPNUser}
	conn, err := quic.DialAddr(a.ctx, addr, conf, nil)
	rig.Must(a.t, err)
	a.t.Cleanup(func() { _ = conn.CloseWithError(0, "") })
	return func() (io.ReadWriteCloser, error) { return conn.OpenStreamSync(a.ctx) }
}

func dialWebSocket(a *accessCluster, addr string) opener {
	return func() (io.ReadWriteCloser, error) { return dialChannel(a.ctx, addr) }
}

// dialChannel returns the only channel of a new WebSocket.
func dialChannel(ctx context.Context, addr string) (io.ReadWriteCloser, error) {
	ws, _, err := websocket.Dial(ctx, "ws://"+addr+web.Path, &websocket.DialOptions{Subprotocols: []string{web.SubprotocolMux}})
	if err != nil {
		return nil, err
	}
	return wschannel.New(struct {
		io.ReadWriter
		io.Closer
	}{websocket.NetConn(ctx, ws, websocket.MessageBinary), closerFunc(ws.CloseNow)}), nil
}

type closerFunc func() error

func (f closerFunc) Close() error { return f() }

// frameStream is a client's stream, without a client library.
type frameStream struct {
	io.ReadWriteCloser
	t testing.TB
	r *bufio.Reader
}

// begin opens a stream and sends its first frame.
func (c *testCluster) begin(open opener, first *wire.ClientFrame) *frameStream {
	conn, err := open()
	rig.Must(c.t, err)
	s := &frameStream{conn, c.t, bufio.NewReader(conn)}
	s.send(first)
	return s
}

func (s *frameStream) send(f *wire.ClientFrame) {
	b, err := rpcnet.AppendFrame(nil, f, wire.FrameBytesMax)
	rig.Must(s.t, err)
	_, err = s.Write(b)
	rig.Must(s.t, err)
}

// next returns the next frame that answers the client. A refusal must be final.
func (s *frameStream) next() *wire.ServerFrame {
	s.t.Helper()
	for {
		b, err := rpcnet.ReadFrame(s.r, wire.FrameBytesMax, nil)
		rig.Must(s.t, err)
		f := &wire.ServerFrame{}
		rig.Must(s.t, proto.Unmarshal(b, f))
		if code := f.GetBye().GetCode(); code.Retryable() && code != wire.Code_NOT_ATTACHED || code == wire.Code_BAD_REQUEST {
			s.t.Fatalf("the node did not decide: %v", f)
		}
		if f.GetPush() == nil && f.GetAckWanted() == nil && f.GetSuccessor() == nil {
			return f
		}
	}
}

// request reports whether a request succeeds.
func (s *frameStream) request(r *wire.Request) bool {
	s.t.Helper()
	r.Attempt, r.Ack = 1, r.Seq
	s.send(&wire.ClientFrame{Kind: &wire.ClientFrame_Request{Request: r}})
	resp := s.next().GetResponse()
	if resp == nil {
		s.t.Fatalf("no response to %v", r)
	}
	return resp.GetCode() == wire.Code_OK
}
