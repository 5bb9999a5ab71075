package counter

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/lab/localcluster"
	"github.com/baton-cluster/baton/test/bench/harness"
)

// Type is the session type of app.ts.
const Type = "counter"

// ErrNoSDK means that the app cannot be built.
var ErrNoSDK = errors.New("the TypeScript SDK is not installed: install Node.js 26 or later, and run make sdk")

// Bundle builds app.ts with the SDK of the source tree at source, and returns the script, which lies in dir. The tools
// and dependencies are those of the repository at root.
func Bundle(ctx context.Context, root, source, dir string) (script string, err error) {
	return BundleFile(ctx, "test/bench/counter/app.ts", root, source, dir)
}

// BundleFile is Bundle for another app that has the session type Type. file is its path in the repository.
func BundleFile(ctx context.Context, file, root, source, dir string) (script string, err error) {
	modules := filepath.Join(root, "sdk/typescript/node_modules")
	esbuild := filepath.Join(modules, ".bin/esbuild")
	if _, err := os.Stat(esbuild); err != nil {
		return "", ErrNoSDK
	}
	if err := os.Symlink(modules, filepath.Join(dir, "node_modules")); err != nil {
		return "", err
	}
	script = filepath.Join(dir, "app.mjs")
	bundle := exec.CommandContext(
		ctx,
		esbuild,
		filepath.Join(root, file),
		"--bundle",
		"--platform=node",
		"--format=esm",
		"--external:ws",
		"--alias:baton-sdk="+filepath.Join(source, "sdk/typescript/src/index.ts"),
		"--alias:baton-sdk/client="+filepath.Join(source, "sdk/typescript/src/client.ts"),
		"--outfile="+script,
	)
	out, err := bundle.CombinedOutput()
	if err != nil {
		return "", fmt.Errorf("esbuild: %w: %s", err, out)
	}
	return script, nil
}

// App runs the counter on a cluster of Baton that has web ports.
type App struct {
	programs               localcluster.Programs
	cluster                *localcluster.Cluster
	script                 string
	backendToken, appToken string
	process                *localcluster.Process
}

// StartApp runs a script of Bundle.
func StartApp(ctx context.Context, cluster *localcluster.Cluster, script string) (a *App, err error) {
	a = &App{cluster: cluster, script: script}
	if a.backendToken, err = a.createToken(ctx, admin.RoleBackend); err != nil {
		return nil, err
	}
	if a.appToken, err = a.createToken(ctx, admin.RoleApp); err != nil {
		return nil, err
	}
	if err := a.startProcess(ctx); err != nil {
		a.Close()
		return nil, err
	}
	return a, nil
}

func (a *App) createToken(ctx context.Context, role string) (text string, err error) {
	err = a.cluster.WithAdmin(ctx, func(ctx context.Context, c *admin.Client) (err error) {
		text, _, err = c.CreateAPIToken(ctx, admin.APITokenRequest{Name: role, Role: role, Prefix: Type + ":"})
		return err
	})
	return text, err
}

func (a *App) startProcess(ctx context.Context) (err error) {
	log := filepath.Join(a.cluster.Dir, fmt.Sprintf("app%d.log", len(a.programs.Started)+1))
	a.process, err = StartScript(
		ctx,
		&a.programs,
		log,
		a.script,
		"BATON_NODES="+strings.Join(a.cluster.WebURLs(), ","),
		"BATON_APP_TOKEN="+a.appToken,
	)
	return err
}

// Deploy replaces the app's process with a new process.
func (a *App) Deploy(ctx context.Context) error {
	old := a.process
	if err := a.startProcess(ctx); err != nil {
		return err
	}
	return old.Terminate(localcluster.TerminateTimeout)
}

// Endpoints returns the address of the counter's method at each of the nodes.
func (a *App) Endpoints(nodes []*localcluster.Node) (endpoints []Endpoint) {
	for _, n := range nodes {
		endpoints = append(
			endpoints,
			Endpoint{URLPrefix: "http://" + n.User + "/v1/sessions/" + Type + ":", URLSuffix: "/calls/add?open", Token: a.backendToken},
		)
	}
	return endpoints
}

// ProcessorMeter counts the processor time of the app's present process.
func (a *App) ProcessorMeter() harness.Meter { return harness.ProcessorMeter("app", a.process.PID()) }

// Close kills the app.
func (a *App) Close() { a.programs.Close() }

// StartScript runs a script with Node.js, and waits until it has printed that it is ready.
func StartScript(ctx context.Context, programs *localcluster.Programs, log, script string, env ...string) (*localcluster.Process, error) {
	p, err := programs.Start(log, append(env, "NODE_ENV=production"), "node", script)
	if err != nil {
		return nil, err
	}
	notReady := func() error { return fmt.Errorf("%s is not ready: %s", script, p.Tail(10)) }
	err = harness.Retry(ctx, 20*time.Millisecond, func(context.Context) error {
		if p.Ended() || strings.Contains(p.Tail(100), "app is ready") {
			return nil
		}
		return notReady()
	})
	if p.Ended() {
		err = notReady()
	}
	return p, err
}
