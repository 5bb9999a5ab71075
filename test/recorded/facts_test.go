package recorded

import (
	"bufio"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/test/rig"
)

// The files of a recording. The archive holds the cluster's folder.
const (
	factsFile   = "facts.json"
	archiveFile = "cluster.tar.zst"
	fullBackup  = "full.snap"
	exportFile  = "export.jsonl"
)

// facts is what the users of a recorded cluster hold, and what they must get back.
type facts struct {
	Date            time.Time // when the nodes stopped
	FeatureLevel    uint32
	Addrs           []string // the nodes' management addresses
	Token, AppToken string
	Sessions        []session
	Requests        []request
	Redis           []redisRead
	Workflows       []workflow
	Logins          []login
}

type session struct {
	ID     string
	Secret []byte
	Values map[string]string
	Item   string // the first of its list
}

// request is a request of the HTTP API, and its response.
type request struct {
	Method, Path, Bearer string
	IdempotencyKey, Body string `json:",omitempty"`
	Status               int
	Response             string // a part of the body
	// IsSealed is set if the request has a token that the cluster's keys have sealed. A restored cluster has other keys.
	IsSealed bool `json:",omitempty"`
}

type redisRead struct{ Command, Reply string }

// workflow waits for its approval.
type workflow struct {
	Language, Session, Receipt string
}

type login struct {
	Library, Cookie string
	Fields          map[string]string // empty after a logout
}

// send returns the status and the body of the response. Of an event stream it returns no body.
func (c *cluster) send(r request) (status int, body string, _ error) {
	req, err := http.NewRequestWithContext(rig.Context(c.t), r.Method, c.url()+r.Path, strings.NewReader(r.Body))
	if err != nil {
		return 0, "", err
	}
	if r.Bearer != "" {
		req.Header.Set("Authorization", "Bearer "+r.Bearer)
	}
	if r.IdempotencyKey != "" {
		req.Header.Set("Idempotency-Key", r.IdempotencyKey)
	}
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return 0, "", err
	}
	defer resp.Body.Close()
	if strings.HasPrefix(resp.Header.Get("Content-Type"), "text/event-stream") {
		return resp.StatusCode, "", nil
	}
	text, err := io.ReadAll(resp.Body)
	return resp.StatusCode, strings.TrimSpace(string(text)), err
}

// sendUntilServed repeats a request while it gets 503, as the SDKs do. An app or a restored cell may still be starting.
func (c *cluster) sendUntilServed(r request) (status int, body string) {
	c.t.Helper()
	rig.Await(c.t, r.Method+" "+r.Path, func() (err error) {
		status, body, err = c.send(r)
		if status == http.StatusServiceUnavailable {
			return fmt.Errorf("status %d: %s", status, body)
		}
		return err
	})
	return status, body
}

// call sends a request for a session that must succeed, and decodes the response into out unless that is nil.
func (c *cluster) call(token, method, path, body string, out any) {
	c.t.Helper()
	status, text := c.sendUntilServed(request{
		Method: method, Path: "/v1/sessions/" + path, Bearer: token, Body: body, IdempotencyKey: fmt.Sprint(time.Now().UnixNano()),
	})
	if status >= http.StatusMultipleChoices {
		c.t.Fatalf("%s %s: status %d: %s", method, path, status, text)
	}
	if out != nil {
		rig.Must(c.t, json.Unmarshal([]byte(text), out))
	}
}

// askRedis sends an inline command, and returns the raw reply.
func (c *cluster) askRedis(command string) string {
	const pong = "+PONG\r\n"
	conn, err := net.Dial("tcp", c.settings[0].Redis)
	rig.Must(c.t, err)
	defer conn.Close()
	rig.Must(c.t, conn.SetDeadline(time.Now().Add(time.Duration(rig.DefaultTimeout))))
	_, err = fmt.Fprint(conn, command, "\r\nPING\r\n")
	rig.Must(c.t, err)
	var reply strings.Builder
	for lines := bufio.NewReader(conn); ; {
		line, err := lines.ReadString('\n')
		rig.Must(c.t, err)
		if line == pong {
			return reply.String()
		}
		reply.WriteString(line)
	}
}

func (c *cluster) dial() *baton.Client {
	client, err := baton.Dial(rig.Context(c.t), baton.ClientConfig{Addrs: []string{c.settings[0].User}, PKI: c.pki()})
	rig.Must(c.t, err)
	c.t.Cleanup(func() { _ = client.Close() })
	return client
}

// awaitOrder returns the state of a workflow, once it satisfies a condition.
func (c *cluster) awaitOrder(token, id string, holds func(order) bool) (o order) {
	c.t.Helper()
	rig.Eventually(c.t, "the workflow of "+id, func() bool {
		c.call(token, http.MethodGet, id+"/queries/state", "", &o)
		return holds(o)
	})
	return o
}

// markMoment gives the key "moment" of all sessions a value, and returns a time at which it has that value and which the
// continuous backup covers.
func (c *cluster) markMoment(f *facts, value string) time.Time {
	putInAll := func(key string) {
		for _, s := range f.Sessions {
			c.call(f.Token, http.MethodPut, s.ID+"/keys/"+key, fmt.Sprintf("%q", value), nil)
		}
	}
	putInAll("moment")
	moment := c.now().Add(10 * time.Millisecond) // a backup has its times in milliseconds
	rig.Eventually(c.t, "the moment has passed", func() bool { return c.now().After(moment) })
	putInAll("later") // the chain of an idle cell would not grow
	c.awaitStatus("the backup covers the moment", func(st admin.Status) bool {
		lags := func(chain admin.ChainStatus) bool { return chain.BaseIndex == 0 || chain.Time.Before(moment) }
		return st.HasAllChains() && !slices.ContainsFunc(st.Backup.Chains, lags)
	})
	return moment
}
