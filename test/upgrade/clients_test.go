package upgrade_test

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"net/http"
	"os/exec"
	"strings"
	"sync/atomic"

	"golang.org/x/sync/errgroup"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/test/rig"
)

// oldClient is a process with a client library of the release; see testdata.
type oldClient struct {
	input  io.Closer // closing it ends the process
	rounds atomic.Int64
}

// Write counts the lines that the process prints.
func (o *oldClient) Write(p []byte) (int, error) {
	o.rounds.Add(int64(bytes.Count(p, []byte("\n"))))
	return len(p), nil
}

// startOldClient starts a process whose failure fails load.
func (c *cluster) startOldClient(load *errgroup.Group, program string, args ...string) {
	o, stderr := &oldClient{}, &bytes.Buffer{}
	cmd := exec.CommandContext(c.ctx, program, args...)
	cmd.Stdout, cmd.Stderr = o, stderr
	var err error
	o.input, err = cmd.StdinPipe()
	rig.Must(c.t, err)
	rig.Must(c.t, cmd.Start())
	c.old = append(c.old, o)
	load.Go(func() error {
		if err := cmd.Wait(); err != nil {
			return fmt.Errorf("%s: %w\n%s", program, err, stderr)
		}
		return nil
	})
}

// keyedSessions is how many sessions get calls over HTTP. Their ids are fixed, and some change cells.
const keyedSessions = 8

func keyedSession(i int) string { return fmt.Sprint("keyed-", i) }

func (c *cluster) createToken() {
	rig.Must(c.t, c.WithAdmin(c.ctx, func(ctx context.Context, a *admin.Client) (err error) {
		c.token, _, err = a.CreateAPIToken(ctx, admin.APITokenRequest{Name: "upgrade", Prefix: "keyed-"})
		return err
	}))
}

// incrWithKey makes the nth call to each keyed session, or repeats it. The number is the idempotency key.
func (c *cluster) incrWithKey(n int, repeat bool) {
	c.t.Helper()
	nodes := c.WebURLs()
	for i := range keyedSessions {
		req, err := http.NewRequestWithContext(c.ctx, http.MethodPost, nodes[(i+n)%len(nodes)]+"/v1/sessions/"+keyedSession(i)+"/keys/n/incr?open", nil)
		rig.Must(c.t, err)
		req.Header = http.Header{"Authorization": {"Bearer " + c.token}, "Idempotency-Key": {fmt.Sprint(n)}}
		req.Close = true // nodes restart between the calls
		resp, err := http.DefaultClient.Do(req)
		rig.Must(c.t, err)
		body, err := io.ReadAll(resp.Body)
		_ = resp.Body.Close()
		rig.Must(c.t, err)
		if replayed := resp.Header.Get("Idempotent-Replayed") == "true"; strings.TrimSpace(string(body)) != fmt.Sprint(n) || replayed != repeat {
			c.t.Fatalf("call %d of %s returned %s; replayed: %v, want %v", n, keyedSession(i), body, replayed, repeat)
		}
	}
}
