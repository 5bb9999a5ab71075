package upgrade_test

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"strings"
	"sync/atomic"

	"golang.org/x/sync/errgroup"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/test/rig"
)

// clientProcess is a program of testdata that uses a client library. It prints a line for each round of calls.
type clientProcess struct {
	input  io.Closer // closing it ends the process
	rounds atomic.Int64
	ended  chan struct{}
}

// Write counts the lines that the process prints.
func (p *clientProcess) Write(b []byte) (int, error) {
	p.rounds.Add(int64(bytes.Count(b, []byte("\n"))))
	return len(b), nil
}

// startClient starts a process with further environment variables. Its failure fails load.
func (c *cluster) startClient(load *errgroup.Group, env []string, command ...string) {
	p, stderr := &clientProcess{ended: make(chan struct{})}, &bytes.Buffer{}
	cmd := exec.CommandContext(c.ctx, command[0], command[1:]...)
	cmd.Env = append(os.Environ(), env...)
	cmd.Stdout, cmd.Stderr = p, stderr
	var err error
	p.input, err = cmd.StdinPipe()
	rig.Must(c.t, err)
	rig.Must(c.t, cmd.Start())
	c.clients = append(c.clients, p)
	load.Go(func() error {
		defer close(p.ended)
		if err := cmd.Wait(); err != nil {
			return fmt.Errorf("%v: %w\n%s", command, err, stderr)
		}
		return nil
	})
}

// stopClients ends the processes, and returns how many rounds each has made.
func (c *cluster) stopClients() (rounds []int64) {
	for _, p := range c.clients {
		rig.Must(c.t, p.input.Close())
		<-p.ended
		rounds = append(rounds, p.rounds.Load())
	}
	c.clients = nil
	c.t.Logf("the client processes have made %v rounds", rounds)
	return rounds
}

// keyedSessions is how many sessions get calls over HTTP. Their ids are fixed, and some change cells.
const keyedSessions = 8

func keyedSession(i int) string { return fmt.Sprint("keyed-", i) }

func (c *cluster) createToken(req admin.APITokenRequest) (token string) {
	rig.Must(c.t, c.WithAdmin(c.ctx, func(ctx context.Context, a *admin.Client) (err error) {
		token, _, err = a.CreateAPIToken(ctx, req)
		return err
	}))
	return token
}

// incrWithKey makes the nth call to each keyed session, or repeats it. The number is the idempotency key.
func (c *cluster) incrWithKey(n int, repeat bool) {
	c.t.Helper()
	nodes := c.WebURLs()
	for i := range keyedSessions {
		req, err := http.NewRequestWithContext(
			c.ctx,
			http.MethodPost,
			nodes[(i+n)%len(nodes)]+"/v1/sessions/"+keyedSession(i)+"/keys/n/incr?open",
			nil,
		)
		rig.Must(c.t, err)
		req.Header = http.Header{"Authorization": {"Bearer " + c.token}, "Idempotency-Key": {fmt.Sprint(n)}}
		req.Close = true // nodes restart between the calls
		resp, err := http.DefaultClient.Do(req)
		rig.Must(c.t, err)
		body, err := io.ReadAll(resp.Body)
		_ = resp.Body.Close()
		rig.Must(c.t, err)
		replayed := resp.Header.Get("Idempotent-Replayed") == "true"
		if strings.TrimSpace(string(body)) != fmt.Sprint(n) || replayed != repeat {
			c.t.Fatalf("call %d of %s returned %s; replayed: %v, want %v", n, keyedSession(i), body, replayed, repeat)
		}
	}
}
