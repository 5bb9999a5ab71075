package localcluster

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"syscall"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/baton-cluster/baton/admin"
)

// Controls lets a Page's visitors see the user's application, and kill its processes.
type Controls struct {
	// HasApplication makes the application's view the page at /.
	HasApplication bool
	// App is the user's app, or nil.
	App *AppRunner
	// AppURL is the address of the application's own page, if it has one.
	AppURL string
	Errors *ErrorLog
}

const (
	// killedFor is how long a node that a button has killed stays down, so that one can watch its failover.
	killedFor = 3 * time.Second
	// deployTimeout is how long the new process of an app may take to connect.
	deployTimeout = 30 * time.Second
)

// pause keeps a killed node down until its context ends.
type pause struct {
	context.Context
	end context.CancelFunc
}

// KeepRunning restarts each node that is killed or stopped, until ctx ends. It fails if a node exits with an error. It needs Controls.
func (p *Page) KeepRunning(ctx context.Context, out io.Writer) error {
	nodes, ctx := errgroup.WithContext(ctx)
	for _, n := range p.cluster.Nodes {
		nodes.Go(func() error {
			for p.awaitRestart(ctx, n) {
				if n.Process.ExitCode() > 0 {
					return fmt.Errorf("node %s ended: %s", n.Name, n.ExitReason())
				}
				p.mu.Lock()
				delete(p.pauses, n)
				process, err := p.cluster.spawn.start(p.cluster.bin, n.Args, n.Log)
				if err == nil {
					n.Process = process
				}
				p.mu.Unlock()
				if err != nil {
					return err
				}
				p.cluster.SetUnreachable(n.Name, false)
				fmt.Fprintf(out, "%s has ended, and runs again with pid %d\n", n.Name, process.PID())
			}
			return nil
		})
	}
	return nodes.Wait()
}

// awaitRestart waits until a node has ended and its pause is over. It reports false if ctx has ended.
func (p *Page) awaitRestart(ctx context.Context, n *Node) bool {
	select {
	case <-n.Process.Done:
	case <-ctx.Done():
	}
	p.mu.Lock()
	pause, isPaused := p.pauses[n]
	p.mu.Unlock()
	if isPaused {
		select {
		case <-pause.Done():
		case <-ctx.Done():
		}
	}
	return ctx.Err() == nil
}

// handleNodeAction performs a button's action. It responds once the action has started.
func (p *Page) handleNodeAction(w http.ResponseWriter, r *http.Request) {
	n := p.cluster.Node(r.PathValue("node"))
	if n == nil {
		http.Error(w, "there is no such node", http.StatusNotFound)
		return
	}
	ctx, cancel := context.WithTimeout(r.Context(), AdminTimeout)
	defer cancel()
	var err error
	switch r.PathValue("act") {
	case "kill":
		p.killNode(n, r.URL.Query().Has("stay"))
	case "restart":
		err = p.restartNode(n)
	case "drain":
		err = p.cluster.WithAdmin(ctx, func(ctx context.Context, a *admin.Client) error {
			_, err := a.StartDrain(ctx, n.Name, admin.DrainOptions{By: "the page"})
			return err
		})
	case "undrain":
		err = p.cluster.WithAdmin(ctx, func(ctx context.Context, a *admin.Client) error { return a.Undrain(ctx, n.Name) })
	default:
		err = errors.New("a node can be killed, restarted, drained and undrained")
	}
	writeActionResult(w, err)
}

func writeActionResult(w http.ResponseWriter, err error) {
	if err != nil {
		http.Error(w, err.Error(), http.StatusConflict)
		return
	}
	w.WriteHeader(http.StatusNoContent)
}

// killNode kills a node for killedFor, or until restartNode if it is to stay down.
func (p *Page) killNode(n *Node, stay bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if _, isDown := p.pauses[n]; isDown || n.Process == nil {
		return
	}
	ctx, end := context.WithCancel(context.Background())
	p.pauses[n] = (pause{ctx, end})
	if !stay {
		time.AfterFunc(killedFor, end)
	}
	p.cluster.SetUnreachable(n.Name, true)
	n.Process.Kill()
}

// restartNode ends a node's pause, or terminates the node gracefully. KeepRunning then starts it.
func (p *Page) restartNode(n *Node) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	if pause, isDown := p.pauses[n]; isDown {
		pause.end()
	} else if n.Process != nil {
		return n.Process.Signal(syscall.SIGTERM)
	}
	return nil
}

// handleAppAction kills or deploys the app. It responds once the old process has ended.
func (p *Page) handleAppAction(w http.ResponseWriter, r *http.Request) {
	ctx, cancel := context.WithTimeout(r.Context(), deployTimeout)
	defer cancel()
	var err error
	switch app, act := p.controls.App, r.PathValue("act"); {
	case app == nil:
		err = errors.New("there is no app: run `baton dev -- COMMAND`")
	case act == "kill":
		err = app.Kill(ctx)
	case act == "deploy":
		err = app.Deploy(ctx, p.cluster.countApps)
	default:
		err = errors.New("the app can be killed and deployed")
	}
	writeActionResult(w, err)
}

// countApps returns how many apps are connected to all nodes that respond.
func (f *Cluster) countApps(ctx context.Context) int {
	st, _ := f.Status(ctx)
	var counts []int
	for _, n := range st.Nodes {
		if n.Reachable && n.State == "active" {
			counts = append(counts, n.Apps)
		}
	}
	if len(counts) == 0 {
		return 0
	}
	return slices.Min(counts)
}
