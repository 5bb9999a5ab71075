package server_test

import (
	"context"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/cluster/group"
	"github.com/baton-cluster/baton/handlers"
	"github.com/baton-cluster/baton/internal/pki"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/server"
	"github.com/baton-cluster/baton/server/recovery"
	"github.com/baton-cluster/baton/test/rig"
	"github.com/baton-cluster/baton/test/rig/testcluster"
)

// machines is a cluster as `baton start --init` makes it: each node has its own disk, with the authority's key.
type machines struct {
	*testCluster // for its helpers; its pki is that of the first machine
	t            *testing.T
	ctx          context.Context
	configs      []server.Config
}

// startMachines starts n1, and nodes of the given names with a token each.
func startMachines(t *testing.T, names ...string) *machines {
	m := newMachines(t)
	rig.Must(t, pki.InitShared(m.PKI, "n1", "127.0.0.1"))
	m.run(0)
	for _, name := range names {
		m.run(m.enrolWith(name, m.joinToken(m.on(0))))
	}
	m.awaitVoters(min(3, group.OddVoters(len(m.Nodes))))
	return m
}

// newMachines prepares n1, without its certificates.
func newMachines(t *testing.T) *machines {
	m := &machines{testCluster: &testCluster{testcluster.New(t, testcluster.Options{}), t}, t: t, ctx: rig.Context(t)}
	m.Edit = func(i int, cfg *server.Config) { *cfg = m.configs[i] }
	m.add("n1")
	m.PKI = m.configs[0].PKI
	m.configs[0].Expect, m.configs[0].Join = 1, nil
	return m
}

// add prepares a machine with an empty disk, and returns its index.
func (m *machines) add(name string) int {
	i := m.Reserve("")
	disk := m.t.TempDir()
	cfg := server.Config{
		Log:      slog.New(slog.DiscardHandler),
		Name:     name,
		Data:     filepath.Join(disk, "data"),
		PKI:      filepath.Join(disk, "pki"),
		UserAddr: m.User[i],
		MgmtAddr: m.Mgmt[i],
		Join:     slices.Clone(m.Mgmt[:i]),
		HTTPAddr: rig.FreeAddr(
			m.t,
		),
		Redis:       server.Redis{Addr: "127.0.0.1:0", Password: "not on the disk"},
		Web:         &server.Web{},
		Profile:     "local",
		Mux:         handlers.KV(),
		NoSpreading: true,
	}
	m.configs = append(m.configs, cfg)
	return i
}

func (m *machines) enrolWith(name, token string) int {
	m.t.Helper()
	i := m.add(name)
	rig.Must(
		m.t,
		server.Enrol(m.ctx, server.EnrolConfig{Token: token, Addrs: m.Mgmt[:i], Name: name, Host: "127.0.0.1", PKI: m.configs[i].PKI}),
	)
	return i
}

func (m *machines) run(i int) {
	m.t.Helper()
	rig.Must(m.t, m.Open(i))
}

// on returns the admin client of a command on machine i.
func (m *machines) on(i int) *admin.Client { return m.adminWith(m.configs[i].PKI, m.Mgmt[i]) }

func (m *machines) joinToken(a *admin.Client) string {
	m.t.Helper()
	text, _, err := a.CreateJoinToken(m.ctx, admin.JoinTokenRequest{})
	rig.Must(m.t, err)
	return text
}

func (m *machines) apiToken(a *admin.Client, name, role string) string {
	m.t.Helper()
	text, _, err := a.CreateAPIToken(m.ctx, admin.APITokenRequest{Name: name, Role: role})
	rig.Must(m.t, err)
	return text
}

func (m *machines) awaitVoters(n int) {
	m.t.Helper()
	a := m.on(0)
	rig.Eventually(m.t, "enough voters", func() bool {
		st, _ := a.Status(m.ctx)
		return len(slices.DeleteFunc(st.Nodes, func(n admin.NodeStatus) bool { return !n.Voter || !n.Reachable })) == n
	})
}

// lockOut checks what a dry run does not keep, and then repeats the request until only the nodes in down are pending.
func (m *machines) lockOut(a *admin.Client, req admin.LockOutRequest, want string, down ...string) {
	m.t.Helper()
	req.DryRun = true
	var plan admin.LockOutResult
	succeeds := func() bool {
		var err error
		plan, err = a.LockOut(m.ctx, req)
		if code := wire.CodeOf(err); !code.Retryable() && code != wire.Code_QUORUM_AT_RISK { // a slow voter counts as down
			rig.Must(m.t, err)
		}
		return err == nil
	}
	rig.Eventually(m.t, "a dry run", succeeds)
	var got []string
	for _, item := range plan.Items {
		if item.Action != admin.ActionKeep {
			got = append(got, strings.TrimSpace(item.Action+" "+item.Kind+" "+item.Name))
		}
	}
	if strings.Join(got, ", ") != want {
		m.t.Fatalf("the plan is\n%s, want\n%s", strings.Join(got, ", "), want)
	}
	req.DryRun = false
	rig.Eventually(m.t, "the lock-out at all nodes", func() bool { return succeeds() && slices.Equal(plan.Pending, down) })
}

func (m *machines) copyDir(dir string) string {
	copied := filepath.Join(m.t.TempDir(), "copy")
	rig.Must(m.t, os.CopyFS(copied, os.DirFS(dir)))
	return copied
}

func (m *machines) wantRefused(dir, addr string) {
	m.t.Helper()
	if _, err := m.adminWith(dir, addr).Status(m.ctx); err == nil {
		m.t.Errorf("%s accepts the locked-out operator", addr)
	}
}

// openAsUser opens a session with a client that trusts the authority in dir, and gets its open tokens from a.
func (m *machines) openAsUser(dir string, a *admin.Client, id string) *baton.Session {
	m.t.Helper()
	client, err := baton.Dial(
		m.ctx,
		baton.ClientConfig{Addrs: m.User[:1], PKI: dir, Credentials: func(ctx context.Context, session string) ([]byte, error) {
			for { // as a back end would, it outlasts an election
				token, err := a.CreateOpenToken(ctx, admin.OpenTokenRequest{Session: session, Identity: "ada"})
				if !wire.CodeOf(err).Retryable() || ctx.Err() != nil {
					return []byte(token.Token), err
				}
			}
		}},
	)
	rig.Must(m.t, err)
	m.t.Cleanup(func() { _ = client.Close() })
	s, err := client.Open(m.ctx, baton.OpenOptions{ID: id, Node: "n1"})
	rig.Must(m.t, err)
	return s
}

// n3 is lost and replaced, and is locked out while a node and a cell are down. Then the replacement is lost too.
func TestLockOutAfterAReplacement(t *testing.T) {
	if testing.Short() {
		t.Skip("it starts ten nodes")
	}
	t.Parallel()
	m := startMachines(t, "n2", "n3")
	op, stolen := m.on(0), m.configs[2].PKI
	m.Kill(2)
	token, _, err := op.CreateJoinToken(m.ctx, admin.JoinTokenRequest{Name: "n3"})
	rig.Must(t, err)
	second := m.enrolWith("n3", token)
	m.run(second)
	m.awaitVoters(3)
	spare, cell := m.enrolWith("n4", m.joinToken(op)), m.enrolWith("b1", m.joinToken(op))
	m.configs[spare].NonVoter, m.configs[cell].Cell, m.configs[cell].Expect = true, "b", 1
	m.run(spare)
	m.run(cell)
	rig.Eventually(t, "b1 in the roster", func() bool {
		keys, _ := op.Keys(m.ctx)
		return slices.ContainsFunc(keys.Nodes, func(n admin.KeysInUse) bool { return n.Node == "b1" })
	})
	m.apiToken(m.adminWith(stolen, m.Mgmt[cell]), "through-b", "")
	m.Kill(spare, cell)

	req := admin.LockOutRequest{Names: []string{"n3"}}
	m.lockOut(op, req, "lock-out machine n3, revoke operator admin@n3, revoke api-token through-b", "b1", "n4")
	m.run(cell)
	m.wantRefused(stolen, m.Mgmt[cell])
	m.lockOut(m.on(cell), req, "", "n4")

	m.Kill(second)
	certs, err := pki.Show(m.configs[second].PKI)
	rig.Must(t, err)
	req.Names = []string{certs[slices.IndexFunc(certs, func(c pki.CertInfo) bool { return c.Name == "n3" })].ID}
	m.lockOut(m.on(cell), req, "lock-out machine n3, revoke operator admin@n3", "n4")
	m.run(spare) // it has missed two lock-outs
	m.run(m.enrolWith("n3", m.joinToken(op)))
	for _, i := range []int{0, 1, spare, cell, len(m.Nodes) - 1} {
		m.wantRefused(stolen, m.Mgmt[i])
		m.wantRefused(m.configs[second].PKI, m.Mgmt[i])
		_, err := m.on(i).Status(m.ctx)
		rig.Must(t, err)
	}
}

// The first machine leads, and has made the tokens of the others.
func TestLockOutOfTheLeader(t *testing.T) {
	if testing.Short() {
		t.Skip("it waits for elections")
	}
	t.Parallel()
	m := startMachines(t, "n2", "n3")
	req := admin.LockOutRequest{Names: []string{"n1"}}
	_, err := m.on(1).LockOut(m.ctx, req)
	if err == nil || !strings.Contains(err.Error(), "--keep n2,n3") {
		t.Fatalf("without a decision: %v", err)
	}
	req.Keep = []string{"n2", "n3"}
	_, err = m.on(0).LockOut(m.ctx, req)
	wantCode(t, err, wire.Code_BAD_REQUEST)
	_, err = m.adminWith(m.configs[1].PKI, m.Mgmt[0]).LockOut(m.ctx, req)
	wantCode(t, err, wire.Code_UNAVAILABLE)
	m.lockOut(m.on(1), req, "lock-out machine n1, revoke operator admin@n1")
	m.wantRefused(m.PKI, m.Mgmt[2])
	m.apiToken(m.on(2), "later", "")
}

// The stolen node leads another cell, whose log therefore cannot bring the lock-out.
func TestLockOutOfAnotherCellsLeader(t *testing.T) {
	if testing.Short() {
		t.Skip("it waits for elections")
	}
	t.Parallel()
	m := startMachines(t)
	op := m.on(0)
	for _, name := range []string{"b1", "b2", "b3"} {
		i := m.enrolWith(name, m.joinToken(op))
		m.configs[i].Cell = "b"
		if name == "b1" {
			m.configs[i].Expect = 1
		}
		m.run(i)
	}
	m.awaitVoters(4)
	rig.Eventually(t, "all nodes in the roster", func() bool { keys, _ := op.Keys(m.ctx); return len(keys.Nodes) == 4 })
	m.lockOut(op, admin.LockOutRequest{Names: []string{"b1"}}, "lock-out machine b1, revoke operator admin@b1")
	m.wantRefused(m.configs[1].PKI, m.Mgmt[2])
	m.apiToken(m.on(3), "later", "")
}

// Either the backup or the certificates know the lock-out.
func TestLockOutOutlastsARestore(t *testing.T) {
	if testing.Short() {
		t.Skip("it starts four clusters")
	}
	t.Parallel()
	m := startMachines(t)
	op := m.on(0)
	m.enrolWith("n2", m.joinToken(op))
	stolen, formerFiles := m.configs[1].PKI, m.copyDir(m.PKI)
	m.apiToken(m.adminWith(stolen, m.Mgmt[0]), "mine", "")
	save := func() string {
		var b strings.Builder
		_, err := op.SaveSnapshot(m.ctx, &b)
		rig.Must(t, err)
		return b.String()
	}
	req, plan := admin.LockOutRequest{Names: []string{"n2"}}, "lock-out machine n2, revoke api-token mine"
	before := save()
	m.lockOut(op, req, plan)
	after := save()
	m.Kill(0)
	withStolenKeys := recovery.NewCluster{Data: t.TempDir(), PKI: stolen, Name: "n2", MgmtAddr: m.Mgmt[1]}
	_, err := recovery.Restore(t.Context(), withStolenKeys, strings.NewReader(after))
	wantCode(t, err, wire.Code_BAD_REQUEST)
	for _, c := range []struct{ backup, files, plan string }{{before, m.PKI, plan}, {after, formerFiles, ""}, {after, "", ""}} {
		i := m.add("n1")
		cfg := &m.configs[i]
		cfg.Join, cfg.Expect = nil, 1
		if c.files != "" {
			cfg.PKI = c.files
		}
		_, err := recovery.Restore(
			t.Context(),
			recovery.NewCluster{Data: cfg.Data, PKI: cfg.PKI, InitPKI: c.files == "", Name: "n1", MgmtAddr: cfg.MgmtAddr},
			strings.NewReader(c.backup),
		)
		rig.Must(t, err)
		m.run(i)
		m.wantRefused(stolen, cfg.MgmtAddr)
		m.lockOut(m.on(i), req, c.plan) // the older backup has brought the token back
	}
}

func TestLockOutNeedsNodesThatManageTheirCertificates(t *testing.T) {
	t.Parallel()
	_, err := startCluster(t, testcluster.Options{}).Admin().LockOut(rig.Context(t), admin.LockOutRequest{Names: []string{"n3"}})
	if wire.CodeOf(err) != wire.Code_BAD_REQUEST || !strings.Contains(err.Error(), "baton pki replace") {
		t.Errorf("got %v", err)
	}
}
