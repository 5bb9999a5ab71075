package main

import (
	"cmp"
	"context"
	"net/http/httptest"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/lab/localcluster"
	"github.com/baton-cluster/baton/test/rig"
)

// The tests in this file run three processes of this program, each answering a third of the chats.
// AGENT_ANSWER_TIME sets how long an answer takes, for example 1m.

const (
	chats        = 50
	answerTokens = 100
	// runAsAgent is the environment variable that makes the test binary run main.
	runAsAgent = "AGENT_TEST_MAIN"
)

func TestMain(m *testing.M) {
	if os.Getenv(runAsAgent) != "" {
		main()
	}
	m.Run()
}

// TestRollingDeploy: a deploy repeats no model call, and loses or repeats no token.
func TestRollingDeploy(t *testing.T) {
	r := startAnswers(t)
	for _, n := range r.nodes.Nodes {
		rig.Must(t, n.Process.Terminate(2*time.Minute))
		r.restart(n)
	}
	moved := 0
	for _, c := range r.awaitAnswers() {
		want(t, "discards", c.discards, 0)
		if c.movedWhileAnswering {
			moved++
		}
	}
	want(t, "model calls", r.service.calls.Load(), chats)
	if moved == 0 {
		t.Error("no session moved during its answer")
	}
}

// TestKill: after kill -9 every answer completes, and is applied once.
func TestKill(t *testing.T) {
	r := startAnswers(t)
	for _, n := range r.nodes.Nodes {
		n.Process.Kill()
		r.restart(n)
	}
	if !slices.ContainsFunc(r.awaitAnswers(), func(c *chatClient) bool { return c.discards > 0 }) {
		t.Error("no answer was interrupted")
	}
}

// answers is a cluster in which all chats are being answered.
type answers struct {
	t       *testing.T
	ctx     context.Context
	service *standIn
	nodes   *localcluster.Cluster
	clients []*chatClient
	done    sync.WaitGroup
}

// startAnswers returns when each chat has received tokens beyond its first checkpoint.
func startAnswers(t *testing.T) *answers {
	if testing.Short() {
		t.Skip("takes long: make test-long")
	}
	length, err := time.ParseDuration(cmp.Or(os.Getenv("AGENT_ANSWER_TIME"), "6s"))
	rig.Must(t, err)
	ctx, cancel := context.WithTimeout(t.Context(), 4*length+2*time.Minute)
	r := &answers{t: t, ctx: ctx, service: &standIn{tokens: answerTokens, every: length / answerTokens}}
	model := httptest.NewServer(r.service)
	t.Cleanup(model.Close)
	t.Setenv("OPENAI_BASE_URL", model.URL)
	t.Setenv(runAsAgent, "1")
	r.nodes, err = localcluster.New("", t.TempDir(), 0)
	rig.Must(t, err)
	t.Cleanup(r.nodes.Close)
	t.Cleanup(func() { cancel(); r.done.Wait() })
	rig.Must(t, r.nodes.Run(ctx))
	client, err := baton.Dial(ctx, baton.ClientConfig{Addrs: r.nodes.UserAddrs(0), PKI: r.nodes.PKI})
	rig.Must(t, err)
	t.Cleanup(func() { _ = client.Close() })
	for i := range chats {
		s, err := client.Open(ctx, baton.OpenOptions{Node: r.nodes.Nodes[i%localcluster.Size].Name})
		rig.Must(t, err)
		c := &chatClient{t: t, session: s, underWay: make(chan struct{})}
		s.OnPush(c.handlePush)
		r.clients = append(r.clients, c)
	}
	for _, c := range r.clients {
		r.done.Go(func() { c.askAndKeepCalling(ctx) })
	}
	for _, c := range r.clients {
		select {
		case <-c.underWay:
		case <-ctx.Done():
			t.Fatal("an answer did not begin")
		}
	}
	return r
}

func (r *answers) restart(n *localcluster.Node) {
	rig.Must(r.t, r.nodes.StartNode(n))
	rig.Must(r.t, r.nodes.WaitHealthy(r.ctx, time.Minute))
}

// awaitAnswers checks that each client has received the whole answer, and each chat has it once.
func (r *answers) awaitAnswers() []*chatClient {
	r.done.Wait()
	for _, c := range r.clients {
		s, err := Look.Query(r.ctx, c.session, none{})
		rig.Must(r.t, err)
		c.mu.Lock()
		want(r.t, "tokens", c.tokens, count(answerTokens))
		want(r.t, "changes", c.changes, []Status{Answering, Idle})
		c.mu.Unlock()
		want(r.t, "messages", len(s.Messages), 2)
		want(r.t, "answer", s.Messages[1].Content, strings.Join(count(answerTokens), ""))
		if c.callsWhileAnswering == 0 {
			r.t.Error("no call returned while the task ran")
		}
	}
	return r.clients
}

// chatClient does the work of the page.
type chatClient struct {
	t        *testing.T
	session  *baton.Session
	underWay chan struct{}
	begun    sync.Once
	answered atomic.Bool

	callsWhileAnswering int
	movedWhileAnswering bool

	mu       sync.Mutex
	tokens   []string
	discards int
	changes  []Status
}

func (c *chatClient) handlePush(p baton.Push) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if status, ok, _ := Changed.Decode(p); ok {
		c.changes = append(c.changes, status)
		c.answered.Store(status == Idle)
		return
	}
	o, _, err := Tokens.Decode(p)
	switch have := uint64(len(c.tokens)); {
	case err != nil || o.Index > have || o.Index < have && !o.Discard:
		c.t.Errorf("%q after %d tokens", p.Payload, have)
	case o.Discard:
		c.tokens, c.discards = c.tokens[:o.Index], c.discards+1
	default:
		c.tokens = append(c.tokens, o.Value)
	}
	if len(c.tokens) > checkpointEvery {
		c.begun.Do(func() { close(c.underWay) })
	}
}

// askAndKeepCalling asks a question, and then calls the session until the answer is complete. A call
// takes its turn among the session's handlers, and commits, even for a read-only method.
func (c *chatClient) askAndKeepCalling(ctx context.Context) {
	first := c.session.Epoch()
	_, err := Ask.Call(ctx, c.session, "why?")
	for pace := time.Tick(250 * time.Millisecond); err == nil && !c.answered.Load(); <-pace {
		var s Snapshot
		if s, err = Look.Call(ctx, c.session, none{}); s.Status == Answering {
			c.callsWhileAnswering++
			c.movedWhileAnswering = c.movedWhileAnswering || c.session.Epoch() != first
		}
	}
	if err != nil {
		c.t.Error(err)
	}
}
