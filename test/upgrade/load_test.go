package upgrade_test

import (
	"bufio"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"net/http/cookiejar"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/baton-cluster/baton/test/rig"
)

const (
	loadSource = "test/upgrade/testdata/load"
	// clientsOfKind is how many clients of each kind run. Their sessions, logins and keys spread over both cells.
	clientsOfKind = 4
	// stepPause is the time between two steps of a client.
	stepPause = 50 * time.Millisecond
)

// stepFunc takes a client's step with the number n, which counts from 1. It fails if a request fails, or if the
// response shows that a step was lost or doubled.
type stepFunc func(n int64) error

// load is the clients of the former release.
type load struct {
	*cluster
	group   *errgroup.Group
	stopped chan struct{}
	steps   []*atomic.Int64 // of each client

	mu      sync.Mutex
	stage   string
	longest map[string]longestWait // by the kind of client
}

type longestWait struct {
	time.Duration
	stage string
}

// startLoad starts the programs of a source tree, and their clients. The first failure of a client ends group.
func (c *cluster) startLoad(group *errgroup.Group, tree, goProgram string, redisAddrs []string) *load {
	l := &load{cluster: c, group: group, stopped: make(chan struct{}), longest: map[string]longestWait{}}
	token := c.run("token create web --role backend")
	env := []string{
		"BATON_NODES=" + strings.Join(c.WebURLs(), ","), "USER_ADDRS=" + strings.Join(c.UserAddrs(0), ","), "BATON_PKI=" + c.PKI,
		"BATON_TOKEN=" + token, "BATON_APP_TOKEN=" + c.run("token create app --role app"), "PYTHONPATH=sdk/python/src",
	}
	serve := func(site string, args ...string) (url string) {
		addr := rig.FreeAddr(c.t)
		settings, err := json.Marshal(map[string]any{ // for the sites of test/logins
			"Addr": addr, "Nodes": c.WebURLs(), "Token": token, "Site": site, "Lifetime": 3600, "Idle": 0,
			"Independent": []string{}, "Database": "", "Redis": "", "IsControl": false,
		})
		rig.Must(c.t, err)
		l.startServer(tree, append(env, "SITE="+string(settings)), addr, args)
		return "http://" + addr
	}
	python, err := filepath.Abs(filepath.Join(root, "bin/python-env/bin/python"))
	rig.Must(c.t, err)
	run(c.t, tree, "cp", loadSource+"/app.ts", "sdk/typescript") // a package can import itself by its name
	inGo, app := serve("", goProgram), serve("", "node", "sdk/typescript/app.ts")
	express := serve("express", "node", "sdk/typescript/test/express-site.js")
	django := serve("django", python, "sdk/python/tests/django_site.py")
	for i := range clientsOfKind {
		l.add("Go over QUIC", l.countAt(fmt.Sprint(inGo, "/quic/", i)))
		l.add("a back end and an app", l.countAt(fmt.Sprint(app, "/backend/", i)))
		l.add("a browser client and an app", l.countAt(fmt.Sprint(app, "/browser/", i)))
		l.add("scs", l.stayLoggedIn(inGo))
		l.add("express-session", l.stayLoggedIn(express))
		l.add("Django", l.stayLoggedIn(django))
		l.add("Redis", l.countInRedis(redisAddrs, fmt.Sprint("visits:", i)))
	}
	l.awaitSteps("the start")
	l.mu.Lock()
	defer l.mu.Unlock()
	clear(l.longest) // the first steps wait for the programs to connect
	return l
}

// startServer runs a program until the test ends, with addr as its last argument. It returns when addr accepts connections.
func (l *load) startServer(dir string, env []string, addr string, args []string) {
	cmd := exec.CommandContext(l.t.Context(), args[0], append(args[1:], addr)...)
	cmd.Dir, cmd.Env = dir, env
	log, err := os.OpenFile(filepath.Join(l.Dir, "clients.log"), os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o600)
	rig.Must(l.t, err)
	defer log.Close()
	cmd.Stdout, cmd.Stderr = log, log
	_, err = cmd.StdinPipe() // a site ends with its input
	rig.Must(l.t, err)
	rig.Must(l.t, cmd.Start())
	l.t.Cleanup(func() { _ = cmd.Wait() })
	rig.Await(l.t, fmt.Sprint(args), func() error {
		conn, err := net.Dial("tcp", addr)
		if err != nil {
			return err
		}
		return conn.Close()
	})
}

// add starts a client that takes one step after another.
func (l *load) add(kind string, step stepFunc) {
	steps := new(atomic.Int64)
	l.steps = append(l.steps, steps)
	l.group.Go(func() error {
		for {
			began := time.Now()
			if err := step(steps.Load() + 1); err != nil {
				return fmt.Errorf("step %d of %s: %w", steps.Load()+1, kind, err)
			}
			l.noteWait(kind, time.Since(began))
			steps.Add(1)
			select {
			case <-l.stopped:
				return nil
			case <-time.After(stepPause):
			}
		}
	})
}

func (l *load) noteWait(kind string, wait time.Duration) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if wait > l.longest[kind].Duration {
		l.longest[kind] = longestWait{wait, l.stage}
	}
}

// begin names what the test does from now on, for the report.
func (l *load) begin(stage string) {
	l.t.Log(stage)
	l.mu.Lock()
	defer l.mu.Unlock()
	l.stage = stage
}

// awaitSteps waits until each client has begun and ended a further step.
func (l *load) awaitSteps(after string) {
	l.t.Helper()
	var before []int64
	for _, steps := range l.steps {
		before = append(before, steps.Load())
	}
	for i, steps := range l.steps {
		l.await("the clients' steps after "+after, func() bool { return steps.Load() >= before[i]+2 })
	}
}

// stop ends the clients, and reports their longest waits.
func (l *load) stop() {
	close(l.stopped)
	rig.Must(l.t, l.group.Wait())
	var total int64
	for _, steps := range l.steps {
		total += steps.Load()
	}
	l.t.Logf("%d clients have taken %d steps", len(l.steps), total)
	for _, kind := range slices.Sorted(maps.Keys(l.longest)) {
		l.t.Logf("the longest wait of %s: %v, at: %s", kind, l.longest[kind].Round(time.Millisecond), l.longest[kind].stage)
	}
}

func (l *load) get(client *http.Client, url string) ([]byte, error) {
	req, err := http.NewRequestWithContext(l.ctx, http.MethodGet, url, nil)
	if err != nil {
		return nil, err
	}
	req.Close = true // a server that closes an idle connection must not make net/http repeat the request
	resp, err := client.Do(req)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if err == nil && resp.StatusCode != http.StatusOK {
		err = fmt.Errorf("%s: %s", resp.Status, body)
	}
	return body, err
}

// countAt increments the counter at a URL.
func (l *load) countAt(url string) stepFunc {
	return func(n int64) error {
		body, err := l.get(http.DefaultClient, url)
		if err == nil && string(body) != fmt.Sprint(n) {
			err = fmt.Errorf("the counter is %s", body)
		}
		return err
	}
}

// stayLoggedIn logs in to a site. Each later step must find the user, and what the step before it has saved.
func (l *load) stayLoggedIn(site string) stepFunc {
	jar, err := cookiejar.New(nil)
	rig.Must(l.t, err)
	browser := &http.Client{Jar: jar}
	return func(n int64) error {
		do := []string{fmt.Sprintf("put step%d %d", n%2, n)}
		if n == 1 {
			do = append(do, "put user ada", "put step0 0")
		}
		body, err := l.get(browser, site+"/?"+url.Values{"do": do}.Encode())
		if err != nil {
			return err
		}
		var page struct{ Fields map[string]string }
		if json.Unmarshal(body, &page) != nil || page.Fields["user"] != "ada" ||
			page.Fields[fmt.Sprint("step", (n-1)%2)] != fmt.Sprint(n-1) {
			return fmt.Errorf("the login has %s", body)
		}
		return nil
	}
}

// countInRedis increments a key at one node after another. A Redis client repeats nothing, so a command whose node ends
// before it replies may or may not have run. Such a step goes on at the next node.
func (l *load) countInRedis(addrs []string, key string) stepFunc {
	var last, inDoubt int64
	return func(n int64) error {
		for i := n; l.ctx.Err() == nil; i++ {
			conn, err := net.Dial("tcp", addrs[i%int64(len(addrs))])
			if err != nil {
				continue
			}
			_ = conn.SetDeadline(time.Now().Add(hangLimit))
			fmt.Fprint(conn, "INCR ", key, "\r\n")
			reply, err := bufio.NewReader(conn).ReadString('\n')
			conn.Close()
			if err != nil {
				inDoubt++
				continue
			}
			got, _ := strconv.ParseInt(strings.Trim(reply, ":\r\n"), 10, 64)
			if got <= last || got > last+1+inDoubt {
				return fmt.Errorf("%s is %q after %d, with %d commands in doubt", key, reply, last, inDoubt)
			}
			last, inDoubt = got, inDoubt-(got-last-1)
			return nil
		}
		return l.ctx.Err()
	}
}
