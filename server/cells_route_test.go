package server_test

import (
	"context"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/handlers"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/server"
	"github.com/baton-cluster/baton/test/rig"
)

// routeTest is a cluster of two cells. Once they are balanced, cell 0 has the lower half of the slots.
type routeTest struct {
	*testCluster
	ctx context.Context
	ids atomic.Int64

	began, ended chan string   // the sessions of attempts
	finish       chan struct{} // closed to let attempts return
	results      chan int      // the numbers of the attempts whose results were applied
	alarms       chan struct{}
}

func (r *routeTest) newMux() *handlers.Mux {
	m := handlers.KV()
	wait := handlers.Task(m, "wait", func(t *handlers.TaskCtx, _ int) (int, error) {
		r.began <- t.Session()
		select {
		case <-r.finish:
			return t.Attempt(), nil
		case <-t.Done():
			r.ended <- t.Session()
			return 0, t.Err()
		}
	}, func(_ *handlers.Tx, attempt int, err error) error {
		r.results <- attempt
		return err
	})
	m.Handle("start", func(tx *handlers.Tx, _ []byte) ([]byte, error) { return nil, wait.Start(tx, 0) })
	m.Handle("cancel", func(tx *handlers.Tx, _ []byte) ([]byte, error) { wait.Cancel(tx); return nil, nil })
	m.Handle("add", func(tx *handlers.Tx, _ []byte) ([]byte, error) {
		marks, _ := tx.Get("marks")
		return fmt.Append(nil, len(marks)+1), tx.Put("marks", append(slices.Clip(marks), '.'))
	})
	m.HandleRead("count", func(v *handlers.View, _ []byte) ([]byte, error) {
		marks, _ := v.Get("marks")
		return fmt.Append(nil, len(marks)), nil
	})
	m.Handle("remind", func(tx *handlers.Tx, _ []byte) ([]byte, error) {
		return nil, tx.SetAlarm("a", time.Now().Add(2*time.Second), nil)
	})
	m.OnAlarm(func(*handlers.Tx, string, []byte) error { r.alarms <- struct{}{}; return nil })
	return m
}

func cellOfID(id string) int { return int(wire.SlotOf(id) / (wire.Slots / 2)) }

// newID returns an unused id that belongs to a cell once the cells are balanced.
func (r *routeTest) newID(cell int) string {
	for {
		if id := fmt.Sprint("s", r.ids.Add(1)); cellOfID(id) == cell {
			return id
		}
	}
}

func (r *routeTest) dial(t *testing.T, node int, cfg baton.ClientConfig) *baton.Client {
	t.Helper()
	cfg.Addrs, cfg.PKI = []string{r.User[node]}, r.PKI
	cl, err := baton.Dial(r.ctx, cfg)
	rig.Must(t, err)
	t.Cleanup(func() { _ = cl.Close() })
	return cl
}

// ownerOf returns the index of the node that owns a session.
func ownerOf(s *baton.Session) int { return int(s.Owner().Name[1] - '1') }

func (r *routeTest) wantCount(t *testing.T, s baton.Caller, method string, want int) {
	t.Helper()
	call := s.Call
	if method == "count" {
		call = func(ctx context.Context, method string, p []byte) (baton.Reply, error) {
			return s.Query(ctx, method, p)
		}
	}
	reply, err := call(r.ctx, method, nil)
	rig.Must(t, err)
	if string(reply.Payload) != fmt.Sprint(want) {
		t.Fatalf("%s returned %s, want %d", method, reply.Payload, want)
	}
}

func receiveFrom[T any](r *routeTest, t *testing.T, what string, ch <-chan T) (v T) {
	t.Helper()
	select {
	case v = <-ch:
	case <-r.ctx.Done():
		t.Fatalf("never: %s", what)
	}
	return v
}

func TestAnyNodeServesAnyCell(t *testing.T) {
	t.Parallel()
	r := &routeTest{
		ctx: rig.Context(t), began: make(chan string, 16), ended: make(chan string, 16), finish: make(chan struct{}),
		results: make(chan int, 16), alarms: make(chan struct{}, 16),
	}
	r.testCluster = startCells(t, 2, r.newMux)
	if !t.Run("handoffs", r.testHandoffs) {
		return
	}
	t.Run("clients", r.testClients)
	t.Run("node calls", r.testNodeCalls)
	t.Run("generated ids", r.testGeneratedIDs)
	t.Run("open tokens", r.testOpenTokens)
	if !testing.Short() {
		t.Run("lost owner", r.testLostOwner)
		t.Run("the second cell is silent", func(t *testing.T) { r.testStoppedCell(t, 1, true) })
		rig.Must(t, r.Open(3, 4, 5))
	}
	t.Run("the first cell is stopped", func(t *testing.T) { r.testStoppedCell(t, 0, false) })
}

// testHandoffs balances the cells while sessions of the leaving slots are opened, called, listened to, and run tasks.
func (r *routeTest) testHandoffs(t *testing.T) {
	ctx, slotless := r.ctx, r.Nodes[3]
	open := func() (string, []byte) {
		id, secret, err := slotless.OpenSession(ctx, server.SessionOptions{ID: r.newID(1)})
		rig.Must(t, err)
		return id, secret
	}
	finished, _ := open()
	cancelled, _ := open()
	closed, _ := open()
	for _, id := range []string{finished, cancelled, closed} {
		_, err := slotless.Call(ctx, id, "start", nil)
		rig.Must(t, err)
		receiveFrom(r, t, "the attempt begins", r.began)
	}
	counted, secret := open()
	listener, err := r.dial(t, 4, baton.ClientConfig{}).Listen(ctx, counted, secret)
	rig.Must(t, err)
	pushes := make(chan string, 1)
	listener.OnPush(func(p baton.Push) { pushes <- string(p.Payload) })
	relayed, err := r.dial(t, 0, baton.ClientConfig{RelayOnly: true}).Open(ctx, baton.OpenOptions{ID: r.newID(1)})
	rig.Must(t, err)
	_, err = relayed.Call(ctx, "remind", nil)
	rig.Must(t, err)

	var wg sync.WaitGroup
	var settled atomic.Bool
	var adds atomic.Int64
	for _, n := range []*server.Node{r.Nodes[1], r.Nodes[4]} {
		wg.Go(func() {
			for !settled.Load() {
				_, _, err := n.OpenSession(ctx, server.SessionOptions{ID: r.newID(1)})
				if err == nil {
					_, err = n.Call(ctx, counted, "add", nil)
				}
				adds.Add(1)
				if err != nil {
					t.Errorf("%s during the handoffs: %v", n.Name(), err)
					return
				}
			}
		})
	}
	stop := func() { settled.Store(true); wg.Wait() }
	defer stop()
	operator := r.Admin()
	rig.Must(t, operator.BalanceCells(ctx))
	rig.Eventually(t, "the cells are balanced", func() bool {
		status, err := operator.Cells(ctx)
		return err == nil && status.Settled && status.Cell("c1").Slots == wire.Slots/2
	})
	stop()
	r.wantCount(t, r.Nodes[0].Session(counted), "count", int(adds.Load()))
	rig.Must(t, r.Nodes[0].Push(ctx, counted, []byte("moved")))
	if got := receiveFrom(r, t, "the listener gets a push", pushes); got != "moved" {
		t.Errorf("the listener got %q", got)
	}
	r.wantCount(t, relayed, "add", 1)
	if ownerOf(relayed) < 3 {
		t.Errorf("%s still owns the relayed client's session", relayed.Owner().Name)
	}

	_, err = r.Nodes[5].Call(ctx, cancelled, "cancel", nil)
	rig.Must(t, err)
	if id := receiveFrom(r, t, "the cancelled attempt ends", r.ended); id != cancelled || len(r.ended) > 0 {
		t.Fatalf("the attempts of %s and %d more sessions have ended, want only that of %s", id, len(r.ended), cancelled)
	}
	rig.Must(t, r.Nodes[5].CloseSession(ctx, closed))
	if id := receiveFrom(r, t, "the closed session's attempt ends", r.ended); id != closed {
		t.Fatalf("the attempt of %s has ended, want %s", id, closed)
	}
	close(r.finish)
	if attempt := receiveFrom(r, t, "the task has a result", r.results); attempt != 1 || len(r.began) > 0 {
		t.Errorf("the result is of attempt %d, and %d more attempts began", attempt, len(r.began))
	}
	receiveFrom(r, t, "the alarm runs", r.alarms)
}

func (r *routeTest) testClients(t *testing.T) {
	for cell := range 2 {
		for _, relay := range []bool{false, true} {
			foreign := 3 * (1 - cell)
			cl := r.dial(t, foreign, baton.ClientConfig{RelayOnly: relay})
			s, err := cl.Open(r.ctx, baton.OpenOptions{ID: r.newID(cell), Node: r.Name(foreign)})
			rig.Must(t, err)
			r.wantCount(t, s, "add", 1)
			if ownerOf(s)/3 != cell {
				t.Fatalf("%s owns a session of cell %d", s.Owner().Name, cell)
			}
			rig.Must(t, s.Detach(r.ctx))

			_, err = cl.Open(r.ctx, baton.OpenOptions{ID: s.ID(), Node: r.Name(foreign)})
			wantErrCode(t, "a second Open", err, wire.Code_SESSION_EXISTS)
			_, err = cl.Resume(r.ctx, s.ID(), make([]byte, wire.SecretBytes))
			wantErrCode(t, "a wrong secret", err, wire.Code_BAD_SECRET)
			_, err = cl.Resume(r.ctx, r.newID(cell), s.Secret())
			wantErrCode(t, "an unknown id", err, wire.Code_UNKNOWN_SESSION)
			s, err = cl.Resume(r.ctx, s.ID(), s.Secret())
			rig.Must(t, err)
			r.wantCount(t, s, "add", 2)
			rig.Must(t, s.Destroy(r.ctx))
		}
	}
}

func (r *routeTest) testNodeCalls(t *testing.T) {
	for cell := range 2 {
		n, id := r.Nodes[3*(1-cell)], r.newID(cell)
		_, err := n.Call(r.ctx, id, "add", nil)
		wantErrCode(t, "a call before the Open", err, wire.Code_UNKNOWN_SESSION)
		for range 2 { // the second session must not be taken for the first
			_, _, err = n.OpenSession(r.ctx, server.SessionOptions{ID: id})
			rig.Must(t, err)
			r.wantCount(t, n.Session(id), "add", 1)
			r.wantCount(t, n.Session(id), "count", 1)
			rig.Eventually(t, "the location is cached", func() bool {
				first := n.Find(r.ctx, id)
				return first != nil && first == n.Find(r.ctx, id)
			})
			rig.Must(t, r.Nodes[3*(1-cell)+1].CloseSession(r.ctx, id))
			_, err = n.Call(r.ctx, id, "add", nil)
			wantErrCode(t, "a call after the close", err, wire.Code_SESSION_CLOSED)
		}
	}
}

func (r *routeTest) testGeneratedIDs(t *testing.T) {
	cl := r.dial(t, 0, baton.ClientConfig{})
	for i := range 12 {
		node := i % 6
		s, err := cl.Open(r.ctx, baton.OpenOptions{Node: r.Name(node)})
		rig.Must(t, err)
		id, _, err := r.Nodes[node].OpenSession(r.ctx, server.SessionOptions{})
		rig.Must(t, err)
		// A client leaves a node that is slow to connect, and then its id may be of any cell.
		if cellOfID(id) != node/3 || ownerOf(s) != node && i >= 6 {
			t.Errorf("%s opened a session in cell %d, and its client one at %s", r.Name(node), cellOfID(id), s.Owner().Name)
		}
	}
}

func (r *routeTest) testOpenTokens(t *testing.T) {
	operator := r.Admin()
	for cell := range 2 {
		token, err := operator.CreateOpenToken(r.ctx, admin.OpenTokenRequest{Session: r.newID(cell)})
		rig.Must(t, err)
		cl := r.dial(t, 3*(1-cell), baton.ClientConfig{RelayOnly: true, Credentials: baton.Token(token.Token)})
		s, err := cl.Open(r.ctx, baton.OpenOptions{ID: token.Session})
		rig.Must(t, err)
		rig.Must(t, s.Destroy(r.ctx))
		_, err = cl.Open(r.ctx, baton.OpenOptions{ID: token.Session})
		wantErrCode(t, "a token's second use", err, wire.Code_TOKEN_USED)
	}
}

func (r *routeTest) testLostOwner(t *testing.T) {
	s, err := r.dial(t, 0, baton.ClientConfig{RelayOnly: true}).Open(r.ctx, baton.OpenOptions{ID: r.newID(1)})
	rig.Must(t, err)
	r.wantCount(t, r.Nodes[1].Session(s.ID()), "add", 1)
	owner := ownerOf(s)
	r.Kill(owner)
	r.wantCount(t, r.Nodes[1].Session(s.ID()), "add", 2)
	r.wantCount(t, s, "add", 3)
	rig.Must(t, r.Open(owner))
}

// testStoppedCell stops a cell. If silent is set, connections to its nodes are then accepted, and get no response.
func (r *routeTest) testStoppedCell(t *testing.T, down int, silent bool) {
	up := 1 - down
	n, stopped := r.Nodes[3*up], []int{3 * down, 3*down + 1, 3*down + 2}
	name := "cell " + []string{"first", "c1"}[down]
	cl := r.dial(t, stopped[0], baton.ClientConfig{}) // its only address is in the cell that stops
	kept, err := cl.Open(r.ctx, baton.OpenOptions{ID: r.newID(up)})
	rig.Must(t, err)
	lost, secret, err := n.OpenSession(r.ctx, server.SessionOptions{ID: r.newID(down)})
	rig.Must(t, err)
	r.wantCount(t, n.Session(lost), "add", 1)
	r.Kill(stopped...)
	for _, i := range stopped {
		if silent {
			l, err := net.Listen("tcp", r.Mgmt[i])
			rig.Must(t, err)
			defer l.Close()
		}
	}

	// Requests for the stopped cell's sessions are retried until the end of the test, and must not delay the others.
	var wg sync.WaitGroup
	ctx, cancel := context.WithCancel(r.ctx)
	defer wg.Wait()
	defer cancel()
	refusals := make(chan error, 1)
	relayed := r.dial(t, 3*up, baton.ClientConfig{RelayOnly: true, OnAttempt: func(a baton.Attempt) {
		if a.Session == lost {
			select {
			case refusals <- a.Err:
			default:
			}
		}
	}})
	wg.Go(func() { _, _ = relayed.Resume(ctx, lost, secret) })
	wg.Go(func() {
		if _, err := n.Call(ctx, lost, "add", nil); wire.CodeOf(err) != wire.Code_DEADLINE_EXCEEDED {
			t.Errorf("a call of a session of the stopped cell: %v", err)
		}
	})
	if err := receiveFrom(r, t, "a refusal", refusals); wire.CodeOf(err) != wire.Code_RETRY || !strings.Contains(err.Error(), name) {
		t.Errorf("an attach to a session of the stopped cell: %v, want RETRY that names %s", err, name)
	}

	r.wantCount(t, kept, "add", 1)
	operator, err := admin.Dial(r.ctx, admin.Config{Addrs: r.Mgmt[3*up : 3*up+3], PKI: r.PKI})
	rig.Must(t, err)
	defer operator.Close()
	for range 5 { // half of the random ids are in the stopped cell
		for _, client := range []*baton.Client{cl, relayed} {
			s, err := client.Open(r.ctx, baton.OpenOptions{})
			rig.Must(t, err)
			r.wantCount(t, s, "add", 1)
		}
		_, _, err := n.OpenSession(r.ctx, server.SessionOptions{})
		rig.Must(t, err)
		token, err := operator.CreateOpenToken(r.ctx, admin.OpenTokenRequest{})
		rig.Must(t, err)
		if cellOfID(token.Session) != up {
			t.Errorf("an open token is for the stopped cell")
		}
	}
}
