package upgrade_test

import (
	"context"
	"crypto/ed25519"
	"crypto/x509"
	"encoding/pem"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/golang-jwt/jwt/v5"

	"github.com/baton-cluster/baton/lab/localcluster"
	"github.com/baton-cluster/baton/test/rig"
)

// A cluster of 0.7 has no audience, a plain web port and unencrypted backups. They work until the operator has decided.
func TestStricterDefaultsBeginWithFinalize(t *testing.T) {
	current, former := buildProgram(t, root), buildProgram(t, checkOut(t, formerCommit))
	ctx, cancel := context.WithTimeout(t.Context(), hangLimit)
	defer cancel()
	c := prepareCluster(ctx, t, former)
	c.EnableWeb()
	open := c.Nodes[0] // it listens at all addresses, as a node does by default
	open.Args[slices.Index(open.Args, open.User)] = strings.Replace(open.User, localcluster.Host, "0.0.0.0", 1)
	open.Args = append(open.Args, "--advertise-host", localcluster.Host)
	rig.Must(t, c.Run(ctx))

	public, private, err := ed25519.GenerateKey(nil)
	rig.Must(t, err)
	der, err := x509.MarshalPKIXPublicKey(public)
	rig.Must(t, err)
	keys := filepath.Join(t.TempDir(), "keys.pem")
	rig.Must(t, os.WriteFile(keys, pem.EncodeToMemory(&pem.Block{Type: "PUBLIC KEY", Bytes: der}), 0o600))
	c.run("settings set backup-interval=1s auth=" + keys + " backup-to=" + t.TempDir())
	wantStatus := func(audience string, want int) {
		t.Helper()
		claims := jwt.MapClaims{"sub": "ada", "aud": audience, "exp": time.Now().Add(time.Hour).Unix()}
		token, err := jwt.NewWithClaims(jwt.SigningMethodEdDSA, claims).SignedString(private)
		rig.Must(t, err)
		req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+open.User+"/v1/sessions?prefix=doc:", nil)
		rig.Must(t, err)
		req.Header.Set("Baton-Credentials", token)
		resp, err := http.DefaultClient.Do(req)
		rig.Must(t, err)
		defer resp.Body.Close()
		if resp.StatusCode != want {
			t.Errorf("a token for %s gets %s, want %d", audience, resp.Status, want)
		}
	}
	wantProblems := func(line string, texts ...string) {
		t.Helper()
		out, err := c.command(line)
		for _, text := range texts {
			if err == nil || !strings.Contains(out+err.Error(), text) {
				t.Fatalf("%s does not fail with %q: %v\n%s", line, text, err, out)
			}
		}
	}
	restart := func(nodes ...*localcluster.Node) {
		for _, n := range nodes {
			rig.Must(t, n.Process.Terminate(time.Minute))
			rig.Must(t, c.StartNode(n))
			rig.Must(t, c.WaitHealthy(ctx, time.Minute))
		}
	}

	c.use(current)
	wantProblems("upgrade check", "auth-audience", "backup-encrypt-to")
	restart(c.Nodes...)
	wantStatus("shop", http.StatusOK)
	c.run("session open --id cart")
	c.awaitOutput("status", "no write is waiting")
	wantProblems("upgrade finalize", "auth-audience", "backup-encrypt-to", "--allow-plaintext")

	if out := c.run("settings set auth-audience=shop backup-encrypt-to=none"); !strings.Contains(out, "none, was not chosen") {
		t.Errorf("the choice is not confirmed: %s", out)
	}
	wantProblems("upgrade finalize", "--allow-plaintext")
	open.Args = append(open.Args, "--allow-plaintext")
	restart(open)
	c.run("upgrade finalize")
	wantStatus("shop", http.StatusOK)
	wantStatus("blog", http.StatusUnauthorized)
	c.run("session put cart name Ada")
	c.awaitOutput("status", "no write is waiting")
}
