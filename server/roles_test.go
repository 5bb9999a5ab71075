package server_test

import (
	"bufio"
	"crypto/tls"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/internal/pki"
	"github.com/baton-cluster/baton/internal/wire"
	publicpki "github.com/baton-cluster/baton/pki"
	"github.com/baton-cluster/baton/rpcnet"
	"github.com/baton-cluster/baton/server"
	"github.com/baton-cluster/baton/test/rig"
	"github.com/baton-cluster/baton/test/rig/testcluster"
)

// newOperator returns the directory of a new credential.
func (c *testCluster) newOperator(maker *admin.Client, name string, role pki.Role) string {
	c.t.Helper()
	dir := c.t.TempDir()
	_, err := maker.CreateOperator(rig.Context(c.t), admin.OperatorRequest{Name: name, Role: publicpki.Role(role), Out: dir})
	rig.Must(c.t, err)
	return dir
}

// adminWith returns a client of one node, with the credential in dir.
func (c *testCluster) adminWith(dir, addr string) *admin.Client {
	c.t.Helper()
	a, err := admin.Dial(rig.Context(c.t), admin.Config{Addrs: []string{addr}, PKI: dir})
	rig.Must(c.t, err)
	c.t.Cleanup(func() { _ = a.Close() })
	return a
}

// startSingleNode starts a cluster of one node, whose state never lags.
func startSingleNode(t *testing.T, edit func(int, *server.Config)) *testCluster {
	return startCluster(t, testcluster.Options{Size: 1, Edit: edit})
}

func TestOperatorsEnd(t *testing.T) {
	t.Parallel()
	ctx, clock := rig.Context(t), &laterClock{}
	c := startSingleNode(t, func(_ int, cfg *server.Config) { cfg.Clock = clock })
	builtIn := c.Admin()
	ann := c.adminWith(c.newOperator(builtIn, "ann", pki.RoleAdmin), c.Mgmt[0])
	bob := c.adminWith(c.newOperator(builtIn, "bob", pki.RoleReadOnly), c.Mgmt[0])
	ends := func(a *admin.Client, end func()) {
		t.Helper()
		_, err := a.Status(ctx) // its connection stays open
		rig.Must(t, err)
		end()
		_, err = a.Status(ctx)
		wantCode(t, err, wire.Code_NOT_AUTHORISED)
	}
	revoke := func(name string) error { _, err := ann.RevokeOperator(ctx, name); return err }
	for _, name := range []string{"ann", "admin", "nobody", strings.Repeat("0", 2*wire.IDBytes)} {
		wantCode(t, revoke(name), wire.Code_BAD_REQUEST)
	}
	certs, err := pki.Show(c.PKI)
	rig.Must(t, err)
	ends(bob, func() { rig.Must(t, revoke("bob")) })
	ends(builtIn, func() {
		_, err := ann.RevokeUnknownOperator(ctx, certs[0].ID)
		rig.Must(t, err)
	})

	dir := t.TempDir()
	unrecorded, err := pki.NewOperator(c.PKI, dir, "ann", pki.RoleAdmin, pki.OperatorLifeMax)
	rig.Must(t, err)
	rig.Must(t, unrecorded.Save())
	_, err = c.adminWith(dir, c.Mgmt[0]).Status(ctx)
	wantCode(t, err, wire.Code_NOT_AUTHORISED)

	// This comes last, because the cluster stops serving once it notices such a step.
	ends(ann, func() { clock.ahead.Store(int64(admin.OperatorLife + time.Minute)) })
}

func TestAuditLog(t *testing.T) {
	t.Parallel()
	file, err := os.Create(filepath.Join(t.TempDir(), "audit"))
	rig.Must(t, err)
	defer file.Close()
	c := startSingleNode(t, func(_ int, cfg *server.Config) { cfg.Audit = slog.New(slog.NewJSONHandler(file, nil)) })
	ctx := rig.Context(t)
	op := c.Admin()
	job := c.adminWith(c.newOperator(op, "nightly", pki.RoleBackup), c.Mgmt[0])
	_, err = c.Client().Open(ctx, baton.OpenOptions{ID: "cart"})
	rig.Must(t, err)
	secret := randomBytes(wire.SecretBytes)
	_, _ = job.Status(ctx)
	_, _ = job.ReadSession(ctx, admin.ReadRequest{ID: "cart"})
	_, _ = op.ReadSession(ctx, admin.ReadRequest{ID: "none", Values: true})
	_ = op.PutKey(ctx, "cart", "k", secret)
	_, _ = op.ReplaceSecret(ctx, admin.ReplaceSecretRequest{Session: "cart", Secret: secret, By: "somebody else"})
	_, _ = op.ReadSession(ctx, admin.ReadRequest{ID: "baton_" + strings.Repeat("A", 26)})
	_, _ = job.SaveSnapshot(ctx, io.Discard)

	const want = `admin admin /v1/operators/create map[name:nightly role:backup] started
admin admin /v1/operators/create map[name:nightly role:backup] ok
nightly backup /v1/sessions/read map[] permission_denied
admin admin /v1/sessions/read map[id:none values:true] started
admin admin /v1/sessions/read map[id:none values:true] unknown_session
admin admin /v1/sessions/call map[id:cart method:kv.put] started
admin admin /v1/sessions/call map[id:cart method:kv.put] ok
admin admin /v1/sessions/replace-secret map[session:cart] started
admin admin /v1/sessions/replace-secret map[session:cart] ok
admin admin /v1/sessions/read map[id:(a token)] started
admin admin /v1/sessions/read map[id:(a token)] unknown_session
nightly backup /v1/backup map[] started
nightly backup /v1/backup map[] ok
`
	var text, got string
	rig.Eventually(t, "the record that follows the last byte of the backup", func() bool {
		data, _ := os.ReadFile(file.Name())
		text = string(data)
		return strings.Count(text, "/v1/backup") == 2 && strings.HasSuffix(text, "\n")
	})
	for line := range strings.Lines(text) {
		var r struct {
			Time                                              time.Time
			Operator, Role, Credential, From, Method, Outcome string
			Request                                           map[string]any
		}
		rig.Must(t, json.Unmarshal([]byte(line), &r))
		if r.Time.IsZero() || len(r.Credential) != 32 || !strings.HasPrefix(r.From, "127.0.0.1:") ||
			strings.Contains(line, base64.StdEncoding.EncodeToString(secret)) {
			t.Errorf("record %s", line)
		}
		got += fmt.Sprintln(r.Operator, r.Role, r.Method, r.Request, r.Outcome)
	}
	if got != want {
		t.Errorf("got\n%swant\n%s", got, want)
	}
}

func TestRevocationReachesARequestWhoseBodyIsLate(t *testing.T) {
	t.Parallel()
	c := startSingleNode(t, nil)
	ctx := rig.Context(t)
	op := c.Admin()
	id, err := pki.LoadAdmin(c.newOperator(op, "mallory", pki.RoleAdmin))
	rig.Must(t, err)
	conn, err := tls.Dial("tcp", c.Mgmt[0], id.PeerClient(rpcnet.ALPNAdmin))
	rig.Must(t, err)
	defer conn.Close()
	responses := bufio.NewReader(conn)
	send := func(text string) int {
		_, err := io.WriteString(conn, text)
		rig.Must(t, err)
		resp, err := http.ReadResponse(responses, nil)
		rig.Must(t, err)
		return resp.StatusCode
	}
	headers := "POST /v1/backup HTTP/1.1\r\nHost: node\r\nContent-Type: application/json\r\nContent-Length: 2\r\nExpect: 100-continue\r\n\r\n"
	if status := send(headers); status != http.StatusContinue {
		t.Fatalf("the request was not admitted: status %d", status)
	}
	_, err = op.RevokeOperator(ctx, "mallory")
	rig.Must(t, err)
	if send("{}") == http.StatusOK {
		t.Error("a revoked operator got a backup")
	}
}
