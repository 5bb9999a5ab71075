package upgrade_test

import (
	"context"
	"crypto/ed25519"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/golang-jwt/jwt/v5"
	"golang.org/x/sync/errgroup"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/internal/lab/localcluster"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/test/rig"
)

// sdks runs the programs of testdata with the SDKs of one build.
type sdks struct {
	typescript string // a copy of the package, with the programs of testdata/typescript
	python     string // the package's sources
}

// prepareSDKs takes the SDKs of a source tree whose TypeScript SDK is built.
func prepareSDKs(t *testing.T, tree string) sdks {
	sdk, err := filepath.Abs(filepath.Join(tree, "sdk"))
	rig.Must(t, err)
	dir := t.TempDir()
	rig.Must(t, os.CopyFS(dir, os.DirFS("testdata/typescript")))
	run(t, filepath.Join(sdk, "typescript"), "cp", "-R", "package.json", "dist", dir)
	rig.Must(t, os.Symlink(filepath.Join(sdk, "typescript/node_modules"), filepath.Join(dir, "node_modules")))
	return sdks{typescript: dir, python: filepath.Join(sdk, "python/src")}
}

// node returns the command that runs a script of testdata/typescript.
func (s sdks) node(script string) []string {
	return []string{"node", "--experimental-websocket", filepath.Join(s.typescript, script)}
}

// py returns the command that runs a script of testdata/python.
func (s sdks) py(script string) []string {
	return []string{
		"env",
		"PYTHONPATH=" + s.python,
		filepath.Join(root, "bin/python-env/bin/python"),
		"-B",
		filepath.Join("testdata/python", script),
	}
}

// application is an app in TypeScript with its page, and an app in Python with its back end.
type application struct {
	*cluster
	load     *errgroup.Group
	env      []string
	programs localcluster.Programs
	apps     map[string]*localcluster.Process // by language
}

// deploy starts an app, and then stops the former app of its language.
func (a *application) deploy(language string, command []string) {
	a.t.Helper()
	log := filepath.Join(a.Dir, fmt.Sprintf("app%d.log", len(a.programs.Started)+1))
	started, err := a.programs.Start(log, a.env, command...)
	rig.Must(a.t, err)
	want := len(a.apps) + 1
	a.await("the new app at all nodes", func() bool {
		if started.Ended() {
			a.t.Fatalf("%v has ended: %s", command, started.Tail(20))
		}
		st, err := a.Status(a.ctx)
		return err == nil && !slices.ContainsFunc(st.Nodes, func(n admin.NodeStatus) bool { return n.Apps != want })
	})
	if former := a.apps[language]; former != nil {
		rig.Must(a.t, former.Terminate(2*time.Minute))
	}
	a.apps[language] = started
	a.awaitCalls()
}

func (a *application) deployTypeScript(s sdks) { a.deploy("TypeScript", s.node("app.mjs")) }

func (a *application) deployPython(s sdks) { a.deploy("Python", s.py("agent.py")) }

// startClients starts the page and the back end, which check and continue the rounds that earlier ones have made.
func (a *application) startClients(s sdks, pageRounds, agentRounds int64) {
	a.startClient(a.load, a.env, append(s.node("page.mjs"), fmt.Sprint(pageRounds))...)
	a.startClient(a.load, a.env, append(s.py("talk.py"), fmt.Sprint(agentRounds))...)
	a.awaitCalls()
}

// enableLogins lets the nodes verify JSON Web Tokens, and returns one for the user.
func (c *cluster) enableLogins(user string) (token string) {
	public, private, err := ed25519.GenerateKey(nil)
	rig.Must(c.t, err)
	der, err := x509.MarshalPKIXPublicKey(public)
	rig.Must(c.t, err)
	file := filepath.Join(c.Dir, "logins.pem")
	rig.Must(c.t, os.WriteFile(file, pem.EncodeToMemory(&pem.Block{Type: "PUBLIC KEY", Bytes: der}), 0o600))
	c.AddFlags("--auth", file)
	now := time.Now()
	claims := jwt.RegisteredClaims{Subject: user, IssuedAt: jwt.NewNumericDate(now), ExpiresAt: jwt.NewNumericDate(now.Add(time.Hour))}
	token, err = jwt.NewWithClaims(jwt.SigningMethodEdDSA, claims).SignedString(private)
	rig.Must(c.t, err)
	return token
}

// upgradeWithApps: the release's apps and pages serve a counter, a document, a chat and a LangGraph thread through the
// upgrade. The new SDKs then continue all four, also the approval and the question that the release has left open.
func upgradeWithApps(t *testing.T, release, next, src string) {
	run(t, src, "make", "sdk")
	releaseSDKs, nextSDKs := prepareSDKs(t, src), prepareSDKs(t, root)
	ctx, cancel := context.WithTimeout(t.Context(), hangLimit)
	defer cancel()
	load, ctx := errgroup.WithContext(ctx)
	c := newCluster(ctx, t, release)
	login := c.enableLogins("ada")
	rig.Must(t, c.Run(ctx))
	a := &application{cluster: c, load: load, apps: map[string]*localcluster.Process{}, env: []string{
		"BATON_NODES=" + strings.Join(c.WebURLs(), ","),
		"BATON_APP_TOKEN=" + c.createToken(admin.APITokenRequest{Name: "apps", Role: admin.RoleApp}),
		"BATON_TOKEN=" + c.createToken(admin.APITokenRequest{Name: "back-end"}),
		"LOGIN=" + login,
	}}
	defer a.programs.Close()
	a.deployTypeScript(releaseSDKs)
	a.deployPython(releaseSDKs)
	a.startClients(releaseSDKs, 0, 0)

	c.roll(next, c.Nodes...)
	a.deployTypeScript(nextSDKs) // too early, so it meets the release's nodes, and the release's app reads what it stores
	c.roll(release, c.Nodes...)
	a.deployTypeScript(releaseSDKs)
	c.roll(next, c.Nodes...)
	rig.Must(t, c.finalize())
	for _, n := range c.Nodes {
		c.crash(n)
	}

	rounds := c.stopClients()
	a.deployTypeScript(nextSDKs)
	a.deployPython(nextSDKs)
	a.startClients(nextSDKs, rounds[0], rounds[1])
	c.crash(c.leader())
	c.stopClients()
	c.verify(wire.FeatureLevel)
	rig.Must(t, load.Wait())
}
