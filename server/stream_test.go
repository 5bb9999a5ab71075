package server_test

import (
	"sync"
	"testing"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/handlers"
	"github.com/baton-cluster/baton/test/rig"
	"github.com/baton-cluster/baton/test/rig/testcluster"
)

var echoStream = baton.Stream[struct{}, int, int]("numbers")

// echoMux returns handlers that count and echo the messages of a stream.
func echoMux() *handlers.Mux {
	mux := handlers.KV()
	handlers.HandleStream(mux, echoStream, handlers.StreamHooks[struct{}, int, int]{
		Message: func(tx *handlers.Tx, s *handlers.Stream[int], m int) error {
			if _, err := tx.Incr("n", 1); err != nil {
				return err
			}
			return s.Send(m)
		},
	})
	return mux
}

// echoNumbers sends the numbers from first to before end as fast as the stream takes them, and checks their echoes.
func echoNumbers(t testing.TB, s *baton.ClientStream[int, int], first, end int) {
	ctx := t.Context()
	var sender sync.WaitGroup
	defer sender.Wait()
	sender.Go(func() {
		for n := first; n < end && s.Send(ctx, n) == nil; n++ {
		}
	})
	for n := first; n < end; n++ {
		if got, err := s.Recv(ctx); got != n || err != nil {
			t.Errorf("got %d, %v; want %d", got, err, n)
			return
		}
	}
}

// TestStreamThroughAMoveADeployAndAKill also shows the stream to an operator.
func TestStreamThroughAMoveADeployAndAKill(t *testing.T) {
	t.Parallel()
	c := startCluster(t, testcluster.Options{Mux: echoMux})
	ctx := rig.Context(t)
	s, err := c.Client().Open(ctx, baton.OpenOptions{ID: "s", Node: "n1"})
	rig.Must(t, err)
	stream, err := echoStream.Open(ctx, s, struct{}{})
	rig.Must(t, err)
	const each = 1000
	for i, fault := range []func(){
		func() { c.moveTo(ctx, c.Admin(), "s", "n2") },
		func() {
			rig.Must(t, c.Nodes[1].Shutdown(ctx))
			rig.Must(t, c.Open(1))
		},
		func() { c.Kill(c.ownerIndex(s)) },
	} {
		var echoes sync.WaitGroup
		echoes.Go(func() { echoNumbers(t, stream, i*each, (i+1)*each) })
		fault()
		echoes.Wait()
	}
	if v, err := s.Get(ctx, "n"); string(v.Value) != "3000" {
		t.Errorf("the state counts %q messages, %v", v.Value, err)
	}
	session, err := c.Admin().Session(ctx, "s")
	rig.Must(t, err)
	info := session.Contents
	if len(info.Streams) != 1 || len(info.Alarms)+len(info.Collections) != 0 {
		t.Fatalf("the session has %+v", info)
	}
	got := info.Streams[0]
	got.Member, got.BacklogBytes = "", 0
	if want := (admin.StreamInfo{Name: "numbers", ID: stream.ID(), State: "open", Taken: 3000, Sent: 3000}); got != want {
		t.Errorf("the operator sees %+v, want %+v", got, want)
	}
}

// TestSpreadingEndsNoStream: all sessions begin on one node, and two thirds of them move while their streams are busy.
func TestSpreadingEndsNoStream(t *testing.T) {
	t.Parallel()
	c := startCluster(t, testcluster.Options{Mux: echoMux})
	ctx, client, operator := rig.Context(t), c.Client(), c.Admin()
	var sessions []*baton.Session
	var streams []*baton.ClientStream[int, int]
	for range 9 {
		s, err := client.Open(ctx, baton.OpenOptions{Node: "n1"})
		rig.Must(t, err)
		stream, err := echoStream.Open(ctx, s, struct{}{})
		rig.Must(t, err)
		sessions, streams = append(sessions, s), append(streams, stream)
	}
	_, err := operator.Rebalance(ctx, admin.RebalanceOptions{})
	rig.Must(t, err)
	for n, moved := 0, 0; moved < 6 && !t.Failed() && ctx.Err() == nil; n += 10 {
		moved = 0
		for i, stream := range streams {
			if sessions[i].Owner().Name != "n1" {
				moved++
			}
			echoNumbers(t, stream, n, n+10)
		}
	}
	rig.Must(t, ctx.Err())
}
