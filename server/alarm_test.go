package server_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/handlers"
	"github.com/baton-cluster/baton/test/rig"
	"github.com/baton-cluster/baton/test/rig/testcluster"
)

// alarmMux sets alarms over the next two seconds, and counts how often each has run.
func alarmMux() *handlers.Mux {
	mux := handlers.KV()
	mux.Handle("set", func(tx *handlers.Tx, _ []byte) ([]byte, error) {
		for i := range alarmsSet {
			at := time.Now().Add(time.Duration(i) * 2 * time.Second / alarmsSet)
			if err := tx.SetAlarm(fmt.Sprint("a", i), at, nil); err != nil {
				return nil, err
			}
		}
		return nil, nil
	})
	mux.HandleRead("ran", func(v *handlers.View, _ []byte) ([]byte, error) {
		n := 0
		for key, times := range v.Scan("ran/", "") {
			n++
			if string(times) != "1" {
				return nil, fmt.Errorf("%s: %s times", key, times)
			}
		}
		return fmt.Append(nil, n), nil
	})
	mux.OnAlarm(func(tx *handlers.Tx, name string, _ []byte) error {
		_, err := tx.Incr("ran/"+name, 1)
		return err
	})
	return mux
}

const alarmsSet = 200

// TestAlarmsWithoutClientAndOwner: each alarm of a session runs once, while its client is
// away and its owner is lost. The session outlives its TTL for that.
func TestAlarmsWithoutClientAndOwner(t *testing.T) {
	t.Parallel()
	c := startCluster(t, testcluster.Options{Mux: alarmMux})
	ctx := rig.Context(t)
	client := c.Client()
	s, err := client.Open(ctx, baton.OpenOptions{TTL: time.Second})
	rig.Must(t, err)
	reply, err := s.Call(ctx, "set", nil)
	rig.Must(t, err)
	rig.Must(t, s.Detach(ctx))
	for i, n := range c.Nodes {
		if n.Name() == reply.Node {
			rig.Must(t, n.Close())
			c.Nodes[i] = nil
		}
	}
	for {
		back, err := client.Resume(ctx, s.ID(), s.Secret())
		rig.Must(t, err)
		ran, err := back.Query(ctx, "ran", nil)
		rig.Must(t, err)
		if string(ran.Payload) == fmt.Sprint(alarmsSet) {
			return
		}
		rig.Must(t, back.Detach(ctx))
		time.Sleep(50 * time.Millisecond)
	}
}
