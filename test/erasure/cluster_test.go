package erasure

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/lab/localcluster"
	"github.com/baton-cluster/baton/test/rig"
)

// patience bounds a hang. It is no claim about speed.
const patience = 5 * time.Minute

// cluster is real processes, and the clients that the routes share.
type cluster struct {
	*localcluster.Cluster
	t      *testing.T
	ctx    context.Context
	client *baton.Client
	token  string // of the HTTP API
	redis  string // the address of the first node's Redis port
	opened int    // counts the ids of sessions
}

func startCluster(t *testing.T, cells ...string) *cluster {
	if os.Getenv("BATON_ERASURE") == "" {
		t.Skip("takes minutes: make test-erasure")
	}
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	t.Cleanup(cancel)
	c := &cluster{t: t, ctx: ctx}
	var err error
	c.Cluster, err = localcluster.New("", "", 0)
	c.must(err)
	t.Cleanup(func() {
		if t.Failed() {
			c.KeepDir()
			t.Logf("data and logs are in %s", c.Dir)
		}
		c.Close()
	})
	for _, name := range cells {
		_, err := c.AddCell(name)
		c.must(err)
	}
	redis, err := c.EnableRedis()
	c.must(err)
	c.redis = redis[0]
	c.EnableWeb()
	c.SetProfile("wan") // a busy machine must not look like a lost node
	c.SetLogLevel("info")
	for _, n := range c.Nodes {
		c.must(c.StartNode(n))
	}
	c.must(c.WaitHealthy(ctx, patience))
	c.client = c.dial("")
	c.token, _, err = c.admin().CreateAPIToken(ctx, admin.APITokenRequest{Name: "erasure"})
	c.must(err)
	return c
}

func (c *cluster) must(err error) {
	c.t.Helper()
	if err != nil {
		c.t.Fatal(err)
	}
}

// await repeats check until it succeeds.
func (c *cluster) await(check func() error) {
	c.t.Helper()
	rig.Must(c.t, rig.Poll(c.ctx, check))
}

// admin returns the cluster's admin client.
func (c *cluster) admin() (client *admin.Client) {
	c.must(c.WithAdmin(c.ctx, func(_ context.Context, a *admin.Client) error {
		client = a
		return nil
	}))
	return client
}

func (c *cluster) dial(user string) *baton.Client {
	client, err := baton.Dial(c.ctx, baton.ClientConfig{Addrs: c.UserAddrs(0), PKI: c.PKI, NoStandby: true, Credentials: baton.Token(user)})
	c.must(err)
	c.t.Cleanup(func() { _ = client.Close() })
	return client
}

// newID returns the next id of a session. The ids are the same in each run, and so are their cells.
func (c *cluster) newID() string {
	c.opened++
	return fmt.Sprint("session:", c.opened)
}

func (c *cluster) open() *baton.Session { return c.openWith(c.client, baton.OpenOptions{}) }

func (c *cluster) openWith(client *baton.Client, options baton.OpenOptions) *baton.Session {
	c.t.Helper()
	options.ID = c.newID()
	s, err := client.Open(c.ctx, options)
	c.must(err)
	return s
}

func (c *cluster) call(s *baton.Session, name string, in input) {
	c.t.Helper()
	_, err := method(name).Call(c.ctx, s, in)
	c.must(err)
}

func (c *cluster) put(s *baton.Session, key, value string) {
	c.t.Helper()
	_, err := s.Put(c.ctx, key, []byte(value))
	c.must(err)
}

// awaitWork waits until some alarms, messages or tasks of a session have taken effect.
func (c *cluster) awaitWork(s *baton.Session, count int) {
	c.t.Helper()
	c.await(func() error {
		if done, _, err := s.Incr(c.ctx, "done", 0); err != nil || done < int64(count) {
			return fmt.Errorf("%s has done %d of %d: %v", s.ID(), done, count, err)
		}
		return nil
	})
}

// awaitFailures waits until a session keeps some failures.
func (c *cluster) awaitFailures(s *baton.Session, count int) {
	c.t.Helper()
	c.await(func() error {
		info, err := c.admin().Session(c.ctx, s.ID())
		if err != nil || info.Contents == nil || len(info.Contents.Failures) < count {
			return fmt.Errorf("%s keeps fewer than %d failures: %v", s.ID(), count, err)
		}
		return nil
	})
}

func (c *cluster) cellOf(s *baton.Session) string {
	info, err := c.admin().Session(c.ctx, s.ID())
	c.must(err)
	return info.Cell
}

// response is that of the HTTP API.
type response struct {
	body     string
	replayed bool
}

// request calls the HTTP API of the first node. key is the idempotency key, or empty.
func (c *cluster) request(verb, path, key, body string) response {
	c.t.Helper()
	req, err := http.NewRequestWithContext(c.ctx, verb, c.WebURLs()[0]+"/v1/sessions/"+path, strings.NewReader(body))
	c.must(err)
	req.Header.Set("Authorization", "Bearer "+c.token)
	if key != "" {
		req.Header.Set("Idempotency-Key", key)
	}
	resp, err := http.DefaultClient.Do(req)
	c.must(err)
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	c.must(err)
	if resp.StatusCode >= http.StatusBadRequest && resp.StatusCode != http.StatusConflict {
		c.t.Fatalf("%s %s: %s", verb, path, text)
	}
	return response{string(text), resp.Header.Get("Idempotent-Replayed") == "true"}
}

// tryCommand runs a command of baton, and returns its output and its exit code.
func (c *cluster) tryCommand(args ...string) (string, int) {
	c.t.Helper()
	cmd := exec.CommandContext(c.ctx, os.Args[0], args...)
	cmd.Env = append(os.Environ(), "BATON_PKI="+c.PKI, "BATON_ADDR="+strings.Join(c.MgmtAddrs(), ","))
	var out bytes.Buffer
	cmd.Stdout = &out
	cmd.Stderr = &out
	if err := cmd.Run(); !errors.As(err, new(*exec.ExitError)) {
		c.must(err)
	}
	return out.String(), cmd.ProcessState.ExitCode()
}

func (c *cluster) command(args ...string) {
	c.t.Helper()
	if out, code := c.tryCommand(args...); code != 0 {
		c.t.Fatalf("baton %s exits %d: %s", strings.Join(args, " "), code, out)
	}
}

// files returns the files in the data directories of some nodes.
func (c *cluster) files(nodes ...*localcluster.Node) (all []file) {
	c.t.Helper()
	for _, n := range nodes {
		c.await(func() error {
			files, err := readFiles(filepath.Join(c.Dir, n.Name))
			if err == nil {
				all = append(all, files...)
			}
			return err
		})
	}
	return all
}
