package batontest_test

import (
	"testing"
	"time"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/batontest"
	"github.com/baton-cluster/baton/server"
)

// A stream's timer is always due. That must neither keep the cluster from settling, nor hide a later alarm.
func TestStreamLastsUntilItsClientIsDropped(t *testing.T) {
	talk := baton.Stream[struct{}, string, string]("talk")
	ends := baton.Topic[string]("ends")
	newMux := func() *server.Mux {
		mux := server.NewMux()
		server.HandleStream(mux, talk, server.StreamHooks[struct{}, string, string]{
			Open: func(tx *server.Tx, _ *server.Stream[string], _ struct{}) error {
				return tx.SetAlarm("ring", time.Now().Add(24*time.Hour), nil)
			},
			Close: func(tx *server.Tx, _ *server.Stream[string], end server.StreamEnd) error {
				return ends.Push(tx, string(end.Reason))
			},
		})
		mux.OnAlarm(func(tx *server.Tx, name string, _ []byte) error {
			return server.OpenStreams(tx, talk)[0].Send(name)
		})
		return mux
	}
	batontest.Run(t, newMux, func(t *testing.T, c *batontest.Cluster) {
		ada := c.Open("ada", baton.OpenOptions{Shared: true})
		bob := c.Join("bob", ada)
		s, err := talk.Open(t.Context(), ada.Session, struct{}{})
		if err != nil {
			t.Fatal(err)
		}
		c.AwaitTasks(ada.ID())
		began := time.Now()
		if got, err := s.Recv(t.Context()); got != "ring" || time.Since(began).Round(time.Second) != 24*time.Hour {
			t.Fatalf("got %q, %v after %v of virtual time", got, err, time.Since(began))
		}
		ada.Drop()
		c.Advance(time.Minute - time.Second)
		if got := batontest.Received(bob, ends); len(got) != 0 {
			t.Fatalf("the stream has closed early: %v", got)
		}
		c.Advance(time.Second)
		if got := batontest.Received(bob, ends); len(got) != 1 || got[0] != "lost" {
			t.Fatalf("the stream has closed as %v", got)
		}
	})
}
