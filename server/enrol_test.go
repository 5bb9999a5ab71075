package server_test

import (
	"context"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/internal/pki"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/server"
	"github.com/baton-cluster/baton/test/rig"
	"github.com/baton-cluster/baton/test/rig/testcluster"
)

// enrol asks to join the cluster as a node of that name, with files of its own.
func (c *testCluster) enrol(name, token string) (dir string, err error) {
	dir = filepath.Join(c.t.TempDir(), "pki")
	return dir, c.enrolAt(dir, name, token)
}

func (c *testCluster) enrolAt(dir, name, token string) error {
	return server.Enrol(rig.Context(c.t), server.EnrolConfig{Token: token, Addrs: c.Mgmt[1:], Name: name, Host: "127.0.0.1", PKI: dir})
}

func wantCode(t testing.TB, err error, want wire.Code) {
	t.Helper()
	if wire.CodeOf(err) != want {
		t.Fatalf("%v, want %v", err, want)
	}
}

// TestJoinByToken: a node that has only a token joins the cluster, although the nodes
// that it asks cannot issue certificates themselves. The token works once.
func TestJoinByToken(t *testing.T) {
	t.Parallel()
	// n1 alone has the authority's key; the others and the operator do not.
	c := startCluster(t, testcluster.Options{Edit: ownFiles(t, true)})
	ctx := rig.Context(t)
	a := c.Admin()
	text, info, err := a.CreateJoinToken(ctx, admin.JoinTokenRequest{})
	rig.Must(t, err)
	if info.State != "pending" || info.ExpiresInUS <= 0 || info.ExpiresInUS > time.Hour.Microseconds() {
		t.Errorf("a new token is %+v", info)
	}
	dir, err := c.enrol("n4", text)
	rig.Must(t, err)
	n, err := server.Open(ctx, server.Config{
		Name:      "n4",
		Data:      filepath.Join(c.Dir, "n4"),
		PKI:       dir,
		UserAddr:  rig.FreeAddr(t),
		MgmtAddr:  rig.FreeAddr(t),
		Join:      c.Mgmt,
		Profile:   "local",
		Authorize: server.Anyone,
	})
	rig.Must(t, err)
	defer n.Close()
	s, err := c.Client(n.UserAddr()).Open(ctx, baton.OpenOptions{ID: "s", Node: "n4"})
	rig.Must(t, err)
	if _, _, err := s.Incr(ctx, "k", 1); err != nil {
		t.Fatal(err)
	}
	for _, secret := range []string{"ca.key", "admin.key"} {
		if _, err := os.Stat(filepath.Join(dir, secret)); err == nil {
			t.Errorf("the node that joined has %s", secret)
		}
	}

	_, err = c.enrol("n5", text)
	wantCode(t, err, wire.Code_TOKEN_USED)
	_, err = c.enrol("n4", text) // another host that has got hold of it
	wantCode(t, err, wire.Code_TOKEN_USED)
	list, err := a.JoinTokens(ctx)
	rig.Must(t, err)
	if len(list) != 1 || list[0].State != "used" || list[0].Node != "n4" {
		t.Errorf("the tokens are %+v", list)
	}
	_, err = a.RevokeJoinToken(ctx, info.ID)
	wantCode(t, err, wire.Code_TOKEN_USED)
}

// TestAuthorityIsSilent: the one node that can issue certificates is down when another
// asks for one. That is no refusal: it gets one when the node is back.
func TestAuthorityIsSilent(t *testing.T) {
	t.Parallel()
	c := startCluster(t, testcluster.Options{Edit: ownFiles(t, true)})
	ctx := rig.Context(t)
	var text string
	rig.Must(t, retryUntilFinal(ctx, func() (err error) {
		text, _, err = c.Admin().CreateJoinToken(ctx, admin.JoinTokenRequest{})
		return err
	}))
	rig.Must(t, c.Nodes[0].Close())
	_, _, err := c.Admin().CreateJoinToken(ctx, admin.JoinTokenRequest{})
	wantCode(t, err, wire.Code_UNAVAILABLE)
	var asked sync.Once
	rig.Must(t, server.Enrol(ctx, server.EnrolConfig{
		Token: text, Addrs: c.Mgmt[1:], Name: "n4", Host: "127.0.0.1", PKI: filepath.Join(t.TempDir(), "pki"),
		Log: slog.New(onWarning{slog.DiscardHandler, func() { asked.Do(func() { rig.Must(t, c.Open(0)) }) }}),
	}))
}

// TestAddressOfADeadNodeIsTaken: a node is replaced, and something else answers where it was.
// The node with the authority's key is found all the same, and an operator finds the cluster.
func TestAddressOfADeadNodeIsTaken(t *testing.T) {
	t.Parallel()
	dirs := make([]string, 3)
	own := ownFiles(t, false)
	c := startCluster(t, testcluster.Options{Edit: func(i int, cfg *server.Config) {
		own(i, cfg)
		dirs[i] = cfg.PKI
	}})
	ctx := rig.Context(t)
	order := c.byID() // so they are asked
	dead, asked, signs := order[0], order[1], order[2]
	key, err := os.ReadFile(filepath.Join(c.PKI, "ca.key"))
	rig.Must(t, err)
	rig.Must(t, os.WriteFile(filepath.Join(dirs[signs], "ca.key"), key, 0o600))
	var text string
	rig.Must(t, retryUntilFinal(ctx, func() (err error) {
		text, _, err = c.Admin().CreateJoinToken(ctx, admin.JoinTokenRequest{})
		return err
	}))
	rig.Must(t, c.Nodes[dead].Close())
	startForeignNode(t, c.Mgmt[dead])
	operator, err := admin.Dial(ctx, admin.Config{Addrs: []string{c.Mgmt[dead], c.Mgmt[asked]}, PKI: c.PKI})
	rig.Must(t, err)
	defer operator.Close()
	_, err = operator.Status(ctx)
	rig.Must(t, err)
	rig.Must(t, server.Enrol(ctx, server.EnrolConfig{
		Token: text, Addrs: c.Mgmt[asked : asked+1], Name: "n4", Host: "127.0.0.1", PKI: filepath.Join(t.TempDir(), "pki"),
	}))
}

// byID returns the places of the nodes in c.Nodes, by rising id.
func (c *testCluster) byID() []int {
	order := []int{0, 1, 2}
	slices.SortFunc(order, func(a, b int) int { return strings.Compare(c.Nodes[a].ID(), c.Nodes[b].ID()) })
	return order
}

// startForeignNode starts a node of another cluster at a management address.
func startForeignNode(t *testing.T, addr string) {
	t.Helper()
	dir := filepath.Join(t.TempDir(), "pki")
	rig.Must(t, pki.Init(dir))
	rig.Must(t, pki.Issue(dir, "foreign", []string{"127.0.0.1"}))
	n, err := server.Open(rig.Context(t), server.Config{
		Name:      "foreign",
		Data:      t.TempDir(),
		PKI:       dir,
		UserAddr:  rig.FreeAddr(t),
		MgmtAddr:  addr,
		Expect:    1,
		Profile:   "local",
		Authorize: server.Anyone,
	})
	rig.Must(t, err)
	t.Cleanup(func() { _ = n.Close() })
}

// TestLeaveAsksOthersThanAForeignNode: something else answers where a dead node was when a
// node leaves.
func TestLeaveAsksOthersThanAForeignNode(t *testing.T) {
	t.Parallel()
	c, ctx := startCluster(t, testcluster.Options{}), rig.Context(t)
	rig.Must(t, pki.Issue(c.PKI, "n4", []string{"127.0.0.1"}))
	spare, err := server.Open(ctx, server.Config{
		Name:      "n4",
		Data:      filepath.Join(c.Dir, "n4"),
		PKI:       c.PKI,
		UserAddr:  rig.FreeAddr(t),
		MgmtAddr:  rig.FreeAddr(t),
		Join:      c.Mgmt,
		Profile:   "local",
		Authorize: server.Anyone,
	})
	rig.Must(t, err)
	defer spare.Close()
	order := c.byID()
	rig.Must(t, c.Nodes[order[0]].Close())
	startForeignNode(t, c.Mgmt[order[0]])
	rig.Must(t, c.Nodes[order[1]].Leave(ctx))
}

// onWarning calls do where something is logged as a warning.
type onWarning struct {
	slog.Handler
	do func()
}

func (onWarning) Enabled(_ context.Context, l slog.Level) bool { return l >= slog.LevelWarn }

func (h onWarning) Handle(context.Context, slog.Record) error {
	h.do()
	return nil
}

// TestJoinTokenAgain: a node whose answer was lost asks again and gets its certificate.
func TestJoinTokenAgain(t *testing.T) {
	t.Parallel()
	c := startCluster(t, testcluster.Options{})
	ctx := rig.Context(t)
	text, _, err := c.Admin().CreateJoinToken(ctx, admin.JoinTokenRequest{Name: "n4"})
	rig.Must(t, err)
	dir, err := c.enrol("n4", text)
	rig.Must(t, err)
	for _, lost := range []string{"n4.crt", "ca.crt", "cluster.key"} {
		rig.Must(t, os.Remove(filepath.Join(dir, lost)))
	}
	rig.Must(t, c.enrolAt(dir, "n4", text))
	// A node that has its files sends no request.
	rig.Must(t, server.Enrol(ctx, server.EnrolConfig{Token: "gone by now", Name: "n4", PKI: dir}))
	rig.Must(t, c.enrolAt(dir, "n4", ""))
}

func TestJoinTokenRefusals(t *testing.T) {
	t.Parallel()
	c := startCluster(t, testcluster.Options{})
	ctx := rig.Context(t)
	a := c.Admin()
	create := func(req admin.JoinTokenRequest) (string, admin.JoinTokenInfo) {
		t.Helper()
		var text string
		var info admin.JoinTokenInfo
		rig.Must(t, retryUntilFinal(ctx, func() (err error) {
			text, info, err = a.CreateJoinToken(ctx, req)
			return err
		}))
		return text, info
	}
	refused := func(name, token string, want wire.Code) {
		t.Helper()
		dir, err := c.enrol(name, token)
		wantCode(t, err, want)
		if _, err := os.Stat(filepath.Join(dir, "cluster.key")); err == nil {
			t.Errorf("%v: the node has the cluster's secret all the same", want)
		}
	}
	pending, _ := create(admin.JoinTokenRequest{})
	refused("n4", "", wire.Code_BAD_REQUEST)
	refused("n4", pending[:len(pending)-1], wire.Code_BAD_REQUEST)
	refused("n4", forged(t, pending, func(k *pki.JoinToken) { k.Secret[0] ^= 1 }), wire.Code_TOKEN_UNKNOWN)
	refused("n4", forged(t, pending, func(k *pki.JoinToken) { k.ID[0] ^= 1 }), wire.Code_TOKEN_UNKNOWN)
	refused("../n4", pending, wire.Code_BAD_REQUEST)
	refused("n2", pending, wire.Code_NAME_IN_USE)

	revoked, info := create(admin.JoinTokenRequest{})
	_, err := a.RevokeJoinToken(ctx, info.ID)
	rig.Must(t, err)
	refused("n4", revoked, wire.Code_TOKEN_REVOKED)

	named, _ := create(admin.JoinTokenRequest{Name: "n4"})
	refused("n5", named, wire.Code_TOKEN_WRONG_NAME)

	ended, _ := create(admin.JoinTokenRequest{Life: time.Second})
	for list, err := a.JoinTokens(ctx); ; list, err = a.JoinTokens(ctx) {
		rig.Must(t, err)
		expired := 0
		for _, l := range list {
			if l.State == "expired" {
				expired++
			}
		}
		if expired == 1 {
			break
		}
		rig.Must(t, ctx.Err())
		time.Sleep(20 * time.Millisecond)
	}
	refused("n4", ended, wire.Code_TOKEN_EXPIRED)

	// A token of this authority that this cluster never made, and one of another.
	refused("n4", foreignToken(t, c.PKI), wire.Code_TOKEN_WRONG_CLUSTER)
	other := filepath.Join(t.TempDir(), "other")
	rig.Must(t, pki.Init(other))
	refused("n4", foreignToken(t, other), wire.Code_WRONG_CLUSTER)

	_, _, err = a.CreateJoinToken(ctx, admin.JoinTokenRequest{Name: "n1"})
	wantCode(t, err, wire.Code_NAME_IN_USE)
	_, _, err = a.CreateJoinToken(ctx, admin.JoinTokenRequest{Life: admin.JoinTokenLifeMax + 1})
	wantCode(t, err, wire.Code_BAD_REQUEST)
	_, err = a.RevokeJoinToken(ctx, "nonsense")
	wantCode(t, err, wire.Code_BAD_REQUEST)
	_, err = a.RevokeJoinToken(ctx, "00000000000000000000000000000000")
	wantCode(t, err, wire.Code_TOKEN_UNKNOWN)

	// After all that the first one still works, also when its leader has gone.
	rig.Must(t, retryUntilFinal(ctx, func() error { return a.TransferLeader(ctx) }))
	_, err = c.enrol("n4", pending)
	rig.Must(t, err)
}

// TestNoAuthority: without the authority's key no token is created, because no node
// could honour it, and the error says what to do.
func TestNoAuthority(t *testing.T) {
	t.Parallel()
	c := startCluster(t, testcluster.Options{Edit: ownFiles(t, false)})
	ctx, a := rig.Context(t), c.Admin()
	wantCode(t, retryUntilFinal(ctx, func() error {
		_, _, err := a.CreateJoinToken(ctx, admin.JoinTokenRequest{})
		return err
	}), wire.Code_NO_AUTHORITY)
}

// ownFiles gives each node a directory with its own files only; n1's has the
// authority's key too, if that is wanted.
func ownFiles(t *testing.T, authority bool) func(i int, cfg *server.Config) {
	root := t.TempDir()
	return func(_ int, cfg *server.Config) {
		dir := filepath.Join(root, cfg.Name)
		if err := os.MkdirAll(dir, 0o700); err != nil {
			t.Error(err)
		}
		files := []string{"ca.crt", "cluster.key", cfg.Name + ".crt", cfg.Name + ".key"}
		if authority && cfg.Name == "n1" {
			files = append(files, "ca.key")
		}
		for _, f := range files {
			b, err := os.ReadFile(filepath.Join(cfg.PKI, f))
			if err == nil {
				err = os.WriteFile(filepath.Join(dir, f), b, 0o600)
			}
			if err != nil {
				t.Error(err)
			}
		}
		cfg.PKI = dir
	}
}

// foreignToken is a token by who has the authority's certificate, and no cluster.
func foreignToken(t *testing.T, dir string) string {
	t.Helper()
	id, err := pki.LoadAdmin(dir)
	rig.Must(t, err)
	return id.NewJoinToken().Text()
}

// forged is the token with another secret, or with another id.
func forged(t *testing.T, text string, edit func(*pki.JoinToken)) string {
	t.Helper()
	token, err := pki.ParseJoinToken(text)
	rig.Must(t, err)
	edit(&token)
	return token.Text()
}
