package main

import (
	"context"
	_ "embed"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/lab/mesh"
	"github.com/baton-cluster/baton/test/jepsen-lite/proc"
)

//go:embed app.mjs
var appSource []byte

const (
	// appCount is the number of app processes, except during a deploy.
	appCount = 2
	// appReady is the line that app.mjs prints when a node has accepted it.
	appReady = "app: ready"
	// deployLimit bounds the wait for a new app, which may be cut off from all nodes.
	deployLimit = 5 * time.Second
	// leaveAppLimit bounds the wait for an app's exit after SIGTERM. Its grace period is 3 s.
	leaveAppLimit = 20 * time.Second
)

// findSDK returns the absolute path of the built TypeScript SDK, by default this repository's. It
// fails if apps cannot run on this machine.
func findSDK(dir string) (string, error) {
	if exec.Command("node", "-e", `process.exit(process.versions.node.split(".")[0] < 26 ? 1 : 0)`).Run() != nil {
		return "", errors.New("found no Node.js 26 or later")
	}
	if dir == "" {
		root, err := proc.Root()
		if err != nil {
			return "", err
		}
		dir = filepath.Join(root, "sdk", "typescript")
	}
	if _, err := os.Stat(filepath.Join(dir, "dist", "index.js")); err != nil {
		return "", fmt.Errorf("the SDK in %s is not built: run make sdk", dir)
	}
	return filepath.Abs(dir)
}

// appProcess is one process that runs app.mjs.
type appProcess struct {
	*proc.Process
	log string
}

// awaitReady returns when a node has accepted the app, or the app has exited.
func (p *appProcess) awaitReady(ctx context.Context) error {
	return proc.Poll(ctx, 20*time.Millisecond, func() error {
		if text, _ := os.ReadFile(p.log); !strings.Contains(string(text), appReady) && !p.Ended() {
			return fmt.Errorf("no node has accepted the app: %s", causeOfEnd(p.log))
		}
		return nil
	})
}

// apps runs the Node.js processes on client hosts, and implements nemesis.Apps. It is not safe for
// concurrent use.
type apps struct {
	cluster *cluster
	sdk     string
	procs   [appCount]*appProcess // nil while an app is down
	started int
}

// startApps creates a token for the apps, and returns when all of them serve.
func startApps(ctx context.Context, c *cluster, sdk string) (*apps, error) {
	a := &apps{cluster: c, sdk: sdk}
	token, _, err := c.admin.CreateAPIToken(ctx, admin.APITokenRequest{Name: "apps", Role: admin.RoleApp, Prefix: journalPrefix})
	if err == nil {
		err = errors.Join(writeFile(a.tokenFile(), []byte(token)), writeFile(a.script(), appSource))
	}
	for i := 0; i < appCount && err == nil; i++ {
		err = a.Start(i)
	}
	for i := 0; i < appCount && err == nil; i++ {
		err = a.procs[i].awaitReady(ctx)
		if a.procs[i].Ended() {
			err = fmt.Errorf("the app has exited: %s", proc.Tail(a.procs[i].log, 2000))
		}
	}
	if err != nil {
		a.killAll()
		return nil, err
	}
	return a, nil
}

func (a *apps) script() string    { return filepath.Join(a.cluster.dir, "app.mjs") }
func (a *apps) tokenFile() string { return filepath.Join(a.cluster.dir, "app.token") }

// Count implements nemesis.Apps.
func (a *apps) Count() int { return appCount }

// Start implements nemesis.Apps.
func (a *apps) Start(i int) error {
	c, host := a.cluster, i%a.cluster.clients
	var enter func() (func() error, error)
	if c.spaces != nil {
		enter = func() (func() error, error) { return c.spaces.Join(mesh.Client(host)) }
	}
	var nodes []string
	for j := range c.n {
		nodes = append(nodes, "http://"+c.mesh.PublicUser(j))
	}
	a.started++
	log := filepath.Join(c.dir, fmt.Sprintf("app-%03d.log", a.started))
	p, err := c.spawner.Start(
		"node",
		[]string{a.script(), a.sdk, c.mesh.ClientIP(host), strings.Join(nodes, ","), a.tokenFile()},
		log,
		enter,
	)
	if err == nil {
		a.procs[i] = &appProcess{p, log}
	}
	return err
}

// Kill implements nemesis.Apps.
func (a *apps) Kill(i int) {
	if p := a.procs[i]; p != nil {
		a.checkRunning(p)
		p.Kill()
		a.procs[i] = nil
	}
}

// Deploy implements nemesis.Apps.
func (a *apps) Deploy(ctx context.Context, i int) error {
	old := a.procs[i]
	if err := a.Start(i); err != nil || old == nil {
		return err
	}
	defer old.Kill()
	ready, cancel := context.WithTimeout(ctx, deployLimit)
	defer cancel()
	err := a.procs[i].awaitReady(ready)
	a.checkRunning(old)
	leave, cancel := context.WithTimeout(context.WithoutCancel(ctx), leaveAppLimit)
	defer cancel()
	err = errors.Join(err, old.Stop(leave))
	if !old.Ended() {
		a.cluster.complain("app", fmt.Sprintf("an app still runs %v after SIGTERM; see %s", leaveAppLimit, old.log))
	}
	return err
}

// checkRunning reports a violation if an app has exited without a signal.
func (a *apps) checkRunning(p *appProcess) {
	if p.Ended() {
		a.cluster.complain("crash", "an app has exited by itself; see "+p.log)
	}
}

func (a *apps) killAll() {
	for i := range a.procs {
		a.Kill(i)
	}
}
