package server_test

import (
	"context"
	"crypto/sha256"
	"crypto/tls"
	"encoding/base64"
	"encoding/hex"
	"errors"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/memberlist"
	"github.com/quic-go/quic-go"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/cluster/datadir"
	"github.com/baton-cluster/baton/cluster/offline"
	"github.com/baton-cluster/baton/internal/pki"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/rpcnet"
	"github.com/baton-cluster/baton/server"
	"github.com/baton-cluster/baton/test/rig"
)

// TestThiefIsRefusedEverywhere uses a copy of the disk of n3 at every port. Each way in must work before the lock-out,
// which shows that the attempt is sound, and fail at each node afterwards.
func TestThiefIsRefusedEverywhere(t *testing.T) {
	t.Parallel()
	m := startMachines(t, "n2")
	op := m.on(0)
	joinToken := m.joinToken(op)
	m.run(m.enrolWith("n3", joinToken))
	m.awaitVoters(3)
	formerCA, ann, shop := m.copyDir(m.PKI), m.newOperator(op, "ann", pki.RoleAdmin), m.apiToken(op, "shop", "")
	blog := m.apiToken(m.on(2), "blog", "")
	user := m.openAsUser(formerCA, op, "cart")
	th := stealDisk(m, 2, m.openAsUser(formerCA, op, "victim"))
	m.run(2) // the stolen machine runs on, with its connections
	ways := th.waysIn(joinToken)
	for name, try := range ways {
		rig.Eventually(t, name+" before the lock-out", func() bool { return try(0) })
	}
	awaitEnd := th.holdConnections()

	m.lockOut(
		op,
		admin.LockOutRequest{Names: []string{"n3"}, Keep: []string{"blog"}},
		"lock-out machine n3, revoke operator admin@n3, revoke operator child, "+
			"revoke operator grandchild, revoke machine n9, revoke api-token app, revoke api-token backend, revoke api-token dashboard, revoke join-token",
	)
	awaitEnd()
	m.Kill(2)
	later := m.enrolWith("n4", m.joinToken(m.adminWith(ann, m.Mgmt[1])))
	m.run(later)
	for _, node := range []int{0, 1, later} {
		for name, try := range ways {
			if try(node) {
				t.Errorf("%s still works at %s", name, m.Nodes[node].Name())
			}
		}
		if reply := dialRedis(t, m.Nodes[node].RedisAddr()).do("AUTH " + th.tokens[admin.RoleBackend]); !strings.HasPrefix(reply, "-") {
			t.Errorf("the Redis port: %s", reply)
		}
		for _, a := range []*admin.Client{m.on(node), m.adminWith(ann, m.Mgmt[node])} {
			_, err := a.Operators(m.ctx)
			rig.Must(t, err)
		}
		for _, token := range []string{shop, blog} {
			apiClient{t: t, addr: m.User[node]}.with("Authorization", "Bearer "+token).listen("cart/pushes")
		}
	}
	current, err := pki.Load(m.PKI, "n1")
	rig.Must(t, err)
	if _, err := th.node.Install(current.Succession()); pki.KindOf(err) != pki.Foreign {
		t.Errorf("the stolen key opens the new keys: %v", err)
	}
	listen := apiClient{t: t, addr: m.User[0]}.with("Authorization", "Bearer "+shop).expect("200", "POST cart/listen-tokens")
	apiClient{t: t, addr: m.User[1]}.listen("cart/pushes?token=" + listen.Token)
	for _, s := range []*baton.Session{user, m.openAsUser(formerCA, op, "former-ca"), m.openAsUser(m.PKI, op, "new-ca")} {
		_, _, err := s.Incr(m.ctx, "n", 1)
		rig.Must(t, err)
	}
}

// thief has a copy of a machine's disk.
type thief struct {
	*machines
	dir    string // of the certificates
	node   *pki.Identity
	ring   *pki.Ring
	victim *baton.Session
	grant  *wire.Grant       // for the victim's session
	tokens map[string]string // API tokens by role
}

func stealDisk(m *machines, i int, victim *baton.Session) *thief {
	_, err := m.on(i).APITokens(m.ctx) // the node catches up
	rig.Must(m.t, err)
	m.Kill(i)
	disk := m.copyDir(filepath.Dir(m.configs[i].Data))
	th := &thief{machines: m, dir: filepath.Join(disk, "pki"), victim: victim, tokens: map[string]string{}}
	th.node, err = pki.Load(th.dir, m.configs[i].Name)
	rig.Must(m.t, err)
	lock, err := datadir.LockDir(filepath.Join(disk, "data"))
	rig.Must(m.t, err)
	defer lock.Close()
	dir, err := offline.Open(lock, nil)
	rig.Must(m.t, err)
	data, err := dir.Read()
	rig.Must(m.t, err)
	defer data.Close()
	th.ring, err = th.node.OpenRing(data.State.Cluster().GetClusterId(), data.State.Keyring())
	rig.Must(m.t, err)
	loc := data.State.Location(victim.ID())
	th.grant = &wire.Grant{
		Identity:      "ada",
		ByToken:       true,
		FirstEpoch:    loc.GetFirstEpoch(),
		SecretVersion: loc.GetSecretVersion(),
		ExpiresUs:     time.Now().Add(time.Hour).UnixMicro(),
	}
	return th
}

// waysIn makes credentials with the stolen keys, and returns functions that report whether a node accepts them.
func (th *thief) waysIn(usedToken string) map[string]func(node int) bool {
	forgedDir := th.t.TempDir()
	rig.Must(th.t, pki.IssueInto(th.dir, forgedDir, "n2", nil))
	forged, err := pki.Load(forgedDir, "n2")
	rig.Must(th.t, err)
	own, unknown := th.adminWith(th.dir, th.Mgmt[0]), th.adminWith(forgedDir, th.Mgmt[1])
	child := th.newOperator(own, "child", pki.RoleAdmin)
	rig.Must(th.t, os.Link(filepath.Join(th.dir, "ca.key"), filepath.Join(child, "ca.key")))
	grandchild := th.newOperator(th.adminWith(child, th.Mgmt[1]), "grandchild", pki.RoleAdmin)
	for role, maker := range map[string]*admin.Client{admin.RoleBackend: unknown, admin.RoleApp: own, admin.RoleDashboard: th.adminWith(grandchild, th.Mgmt[1])} {
		th.tokens[role] = th.apiToken(maker, role, role)
	}
	ownToken, _, err := own.CreateJoinToken(th.ctx, admin.JoinTokenRequest{Nodes: 2})
	rig.Must(th.t, err)
	joinedDir := th.t.TempDir()
	rig.Must(th.t, th.enrolAt(joinedDir, "n9", ownToken))
	joined, err := pki.Load(joinedDir, "n9")
	rig.Must(th.t, err)

	ways := map[string]func(int) bool{
		"gossip over UDP":        th.gossips,
		"its own join token":     func(n int) bool { return th.enrolsAgain(n, joinedDir, "n9", ownToken) },
		"the token that n3 used": func(n int) bool { return th.enrolsAgain(n, th.dir, "n3", usedToken) },
		"a forged listen token":  func(n int) bool { return th.gets(th.User[n]+"/v1/sessions/"+th.listenPath(), "") },
		"its token of a back end": func(n int) bool {
			return th.gets(th.User[n]+"/v1/sessions/victim/pushes", th.tokens[admin.RoleBackend])
		},
		"its token of an app": th.connectsApp,
		"its dashboard token": func(n int) bool {
			return th.gets(th.configs[n].HTTPAddr+"/dashboard/api/status", th.tokens[admin.RoleDashboard])
		},
		"a TLS ticket": th.resumer(),
	}
	for name, dir := range map[string]string{"its admin.key": th.dir, "a forged admin": forgedDir, "its operator": child, "its operator's operator": grandchild} {
		ways[name] = func(n int) bool {
			_, err := th.adminWith(dir, th.Mgmt[n]).SaveSnapshot(th.ctx, io.Discard)
			return err == nil
		}
	}
	for name, id := range map[string]*pki.Identity{"its node key": th.node, "a forged n2": forged, "a node that it has added": joined} {
		for _, alpn := range []string{rpcnet.ALPNRaft, rpcnet.ALPNGossip, rpcnet.ALPNPeer, rpcnet.ALPNRelay, rpcnet.ALPNAdmin} {
			ways[name+" with "+alpn] = func(n int) bool { return th.shakesHands(n, id, alpn) }
		}
		ways[name+" as a relay"] = func(n int) bool { return th.greet(n, id.RelayClient()) != nil }
	}
	for name, dial := range map[string]func(*accessCluster, string) opener{"QUIC": dialQUIC, "WebSocket": dialWebSocket} {
		ways["a forged open token over "+name] = func(n int) bool { return th.attach(n, dial, th.openFrame()) != nil }
		ways["a forged pass over "+name] = func(n int) bool { return th.attach(n, dial, th.passFrame()) != nil }
	}
	return ways
}

// holdConnections opens connections to the first node, and returns a function that waits for the node to end them.
func (th *thief) holdConnections() (awaitEnd func()) {
	mgmt, err := tls.Dial("tcp", th.Mgmt[0], th.node.PeerClient(rpcnet.ALPNAdmin))
	rig.Must(th.t, err)
	_, err = io.WriteString(mgmt, "GET /ping HTTP/1.1\r\nHost: baton\r\n\r\n")
	rig.Must(th.t, err)
	_, err = mgmt.Read(make([]byte, 1<<10))
	rig.Must(th.t, err)
	relay, events := th.greet(0, th.node.RelayClient()), apiClient{t: th.t, addr: th.User[0]}.listen(th.listenPath())
	streams := []*frameStream{th.attach(0, dialQUIC, th.openFrame()), th.attach(0, dialWebSocket, th.openFrame())}
	return func() {
		defer mgmt.Close()
		_, _ = io.WriteString(mgmt, "GET /ping HTTP/1.1\r\nHost: baton\r\n\r\n")
		if _, err := mgmt.Read(make([]byte, 1)); err == nil {
			th.t.Error("the connection to the management port is still open")
		}
		<-relay.Context().Done()
		if _, closed := errors.AsType[*quic.ApplicationError](context.Cause(relay.Context())); !closed {
			th.t.Fatalf("the relay connection ended with %v", context.Cause(relay.Context()))
		}
		for _, s := range streams {
			_, _ = io.Copy(io.Discard, s)
		}
		_, err := th.victim.Call(th.ctx, "kv.push", []byte("after the lock-out"))
		rig.Must(th.t, err)
		events.expect(wire.Code_TOKEN_EXPIRED.Label())
	}
}

// shakesHands reports whether the management port accepts a certificate. In TLS 1.3 a refusal follows the handshake.
func (th *thief) shakesHands(node int, id *pki.Identity, alpn string) bool {
	conn, err := tls.Dial("tcp", th.Mgmt[node], id.PeerClient(alpn))
	if err != nil {
		return false
	}
	defer conn.Close()
	_ = conn.CloseWrite()
	_, err = io.Copy(io.Discard, conn)
	return err == nil
}

func (th *thief) gossips(node int) bool {
	conf := memberlist.DefaultLocalConfig()
	label := sha256.Sum256(append([]byte("baton gossip label"), th.node.FirstKey("gossip")...))
	conf.BindAddr, conf.BindPort, conf.LogOutput = "127.0.0.1", 0, io.Discard
	conf.SecretKey, conf.Label, conf.EnableCompression = th.node.ClusterKey("gossip"), hex.EncodeToString(label[:8]), false
	list, err := memberlist.Create(conf)
	rig.Must(th.t, err)
	defer list.Shutdown()
	addr, err := net.ResolveUDPAddr("udp", th.Mgmt[node])
	rig.Must(th.t, err)
	_, err = list.Ping(th.Nodes[node].ID(), addr)
	return err == nil
}

// enrolsAgain repeats the request with which the key in dir has joined. The response would have the current keys.
func (th *thief) enrolsAgain(node int, dir, name, text string) bool {
	token, err := pki.ParseJoinToken(text)
	rig.Must(th.t, err)
	current, err := pki.LoadAdmin(th.PKI)
	rig.Must(th.t, err)
	copy(token.Authority[:], current.Fingerprint()) // it is public
	fresh := th.t.TempDir()
	rig.Must(th.t, os.Link(filepath.Join(dir, name+".key"), filepath.Join(fresh, name+".key")))
	return server.Enrol(th.ctx, server.EnrolConfig{Token: token.Text(), Addrs: th.Mgmt[node : node+1], Name: name, PKI: fresh}) == nil
}

// greet returns a connection to the user port on which the node has responded, or nil.
func (th *thief) greet(node int, conf *tls.Config) *quic.Conn {
	conn, err := quic.DialAddr(th.ctx, th.User[node], conf, &quic.Config{KeepAlivePeriod: time.Second})
	if err != nil {
		return nil
	}
	context.AfterFunc(th.ctx, func() { _ = conn.CloseWithError(0, "") })
	s, err := conn.OpenStream()
	if err != nil {
		return nil
	}
	hello, err := rpcnet.AppendFrame(
		nil,
		&wire.ClientFrame{Kind: &wire.ClientFrame_Hello{Hello: &wire.Hello{Version: wire.Version}}},
		wire.FrameBytesMax,
	)
	rig.Must(th.t, err)
	_, _ = s.Write(hello)
	if _, err := rpcnet.ReadFrame(s, wire.FrameBytesMax, nil); err != nil {
		return nil
	}
	return conn
}

// firstTicket keeps the first TLS ticket that it gets.
type firstTicket struct {
	atomic.Pointer[tls.ClientSessionState]
}

func (c *firstTicket) Put(_ string, s *tls.ClientSessionState) { c.CompareAndSwap(nil, s) }

func (c *firstTicket) Get(string) (*tls.ClientSessionState, bool) { return c.Load(), true }

// resumer returns a function that reports whether a node accepts a ticket of the stolen ring.
func (th *thief) resumer() func(node int) bool {
	conf, err := pki.LoadClient(th.dir)
	rig.Must(th.t, err)
	conf.ClientSessionCache = &firstTicket{}
	return func(node int) bool {
		conn := th.greet(node, conf)
		return conn != nil && conn.ConnectionState().TLS.DidResume
	}
}

func (th *thief) openFrame() *wire.ClientFrame {
	id := hex.EncodeToString(randomBytes(8))
	token, err := th.ring.SignOpenToken(pki.OpenToken{Session: id, Identity: "ada", ExpiresUS: uint64(time.Hour.Microseconds())})
	rig.Must(th.t, err)
	return &wire.ClientFrame{Kind: &wire.ClientFrame_Open{Open: &wire.OpenReq{
		Version:     wire.Version,
		Session:     id,
		Secret:      randomBytes(wire.SecretBytes),
		Nonce:       randomBytes(wire.IDBytes),
		Instance:    randomBytes(wire.IDBytes),
		Credentials: []byte(token),
	}}}
}

// passFrame claims the victim's identity. The secret, which is not on the disk, is not enough without it.
func (th *thief) passFrame() *wire.ClientFrame {
	instance := randomBytes(wire.IDBytes)
	return &wire.ClientFrame{Kind: &wire.ClientFrame_Attach{Attach: &wire.AttachReq{
		Version: wire.Version, Session: "victim", Instance: instance, Secret: th.victim.Secret(), Listen: true, Relay: true,
		Pass: th.node.SignPass("victim", instance, th.grant), Credentials: []byte("baton-open-1.invalid"),
	}}}
}

// attach returns a stream whose credentials the node has accepted, or nil.
func (th *thief) attach(node int, dial func(*accessCluster, string) opener, first *wire.ClientFrame) *frameStream {
	s := th.begin(dial(&accessCluster{testCluster: th.testCluster, ctx: th.ctx}, th.User[node]), first)
	th.t.Cleanup(func() { _ = s.Close() })
	if s.next().GetBye() != nil {
		return nil
	}
	return s
}

func (th *thief) listenPath() string {
	pass := th.node.SignPass("victim", []byte("baton listen token "), th.grant)
	return "victim/pushes?token=" + base64.RawURLEncoding.EncodeToString(append([]byte{0}, pass...))
}

func (th *thief) gets(url, token string) bool {
	req, err := http.NewRequestWithContext(th.ctx, http.MethodGet, "http://"+url, nil)
	rig.Must(th.t, err)
	if token != "" {
		req.Header.Set("Authorization", "Bearer "+token)
	}
	resp, err := http.DefaultClient.Do(req)
	rig.Must(th.t, err)
	defer resp.Body.Close()
	return resp.StatusCode == http.StatusOK
}

func (th *thief) connectsApp(node int) bool {
	ws, _, err := dialApp(th.ctx, th.User[node], th.tokens[admin.RoleApp])
	if err == nil {
		_ = ws.CloseNow()
	}
	return err == nil
}
