package server_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"

	"golang.org/x/sync/errgroup"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/server"
	"github.com/baton-cluster/baton/test/rig"
	"github.com/baton-cluster/baton/test/rig/testcluster"
)

// carrying is the connection of a node that carries a session.
func carrying(t testing.TB, n *server.Node, session string) (found admin.ConnectionInfo) {
	t.Helper()
	rig.Eventually(t, session+" is on a connection of "+n.Name(), func() bool {
		for _, c := range n.Connections() {
			if slices.Contains(c.Sessions, session) {
				found = c
				return true
			}
		}
		return false
	})
	return found
}

// direct moves a session away from a node and back until its client is connected to
// that node itself: a dial that takes too long is given up, and the way is a relay's.
func (c *testCluster) direct(ctx context.Context, session string, away, node int) {
	c.t.Helper()
	for carrying(c.t, c.Nodes[node], session).Relay {
		rig.Must(c.t, c.migrate(ctx, session, c.Name(away)))
		rig.Must(c.t, c.migrate(ctx, session, c.Name(node)))
	}
}

// TestSessionsOfOneConnectionPart: the sessions of one connection move to
// different nodes at once, under calls; then all of one connection move together;
// and when the client goes, nothing of it is left behind.
func TestSessionsOfOneConnectionPart(t *testing.T) {
	t.Parallel()
	c := startCluster(t, testcluster.Options{})
	ctx := rig.Context(t)
	client := c.Client()
	var sessions []*baton.Session
	var ids []string
	for i := range 6 {
		s, err := client.Open(ctx, baton.OpenOptions{ID: fmt.Sprint("s", i), Node: "n1"})
		rig.Must(t, err)
		sessions, ids = append(sessions, s), append(ids, s.ID())
	}
	for _, id := range ids {
		c.direct(ctx, id, 1, 0)
	}
	first := carrying(t, c.Nodes[0], "s0")
	if !slices.Equal(first.Sessions, ids) || first.Remote == "" || first.BytesReceived == 0 {
		t.Fatalf("%+v", first)
	}
	stop, lanes := make(chan struct{}), make(chan error, len(sessions))
	acked := make([]int, len(sessions))
	for i, s := range sessions {
		go func() { lanes <- callUntil(ctx, s, stop, &acked[i]) }()
	}
	var g errgroup.Group
	for i := range sessions {
		g.Go(func() error { return c.migrate(ctx, ids[i], c.Name(1+i%2)) })
	}
	rig.Must(t, g.Wait())
	for i := range sessions {
		c.direct(ctx, ids[i], 0, 1+i%2)
	}
	for i := range sessions {
		rig.Eventually(t, "three are on one connection with "+ids[i], func() bool {
			return len(carrying(t, c.Nodes[1+i%2], ids[i]).Sessions) == 3
		})
	}
	// Those on n2 go on to n3, as one connection.
	conn := carrying(t, c.Nodes[1], "s0")
	list, err := c.Admin().MigrateConnection(ctx, "n2", conn.ID, admin.MigrateRequest{To: "n3"})
	for _, m := range list {
		switch {
		case m.Code == wire.Code_UNAVAILABLE.Label(): // the leader went: it may have moved or not
			rig.Must(t, c.arrive(ctx, m.Session, "n3", true))
		case m.State != "Completed" || m.To != "n3":
			t.Errorf("%+v, %v", m, err)
		}
	}
	if len(list) != 3 {
		t.Errorf("moved %+v, %v", list, err)
	}
	rig.Eventually(t, "n3 lists the connection with s0", func() bool { // slow nodes are left out of a list
		all, err := c.Admin().Connections(ctx, admin.ConnectionFilter{Session: "s0"})
		return err == nil && len(all) > 0 && all[len(all)-1].Node == "n3"
	})
	close(stop)
	for range sessions {
		rig.Must(t, <-lanes)
	}
	for i, s := range sessions {
		if v, err := s.Get(ctx, "n"); err != nil || string(v.Value) != fmt.Sprint(acked[i]) || v.Owner != "n3" {
			t.Errorf("%s: %s after %d calls, at %s, %v", s.ID(), v.Value, acked[i], v.Owner, err)
		}
	}
	rig.Must(t, client.Close())
	for _, n := range c.Nodes {
		rig.Eventually(t, "no connection is left on "+n.Name(), func() bool {
			st := n.UserConns()
			return st.Open == 0 && st.Sessions == 0
		})
	}
}

// A move of a connection reports each session by itself.
func TestConnectionMovesInPart(t *testing.T) {
	t.Parallel()
	c := startCluster(t, testcluster.Options{})
	ctx := rig.Context(t)
	client := c.Client()
	for i, node := range []string{"n1", "n1"} {
		_, err := client.Open(ctx, baton.OpenOptions{ID: fmt.Sprint("s", i), Node: node})
		rig.Must(t, err)
	}
	conn := carrying(t, c.Nodes[0], "s1")
	rig.Must(t, c.migrate(ctx, "s0", "n2"))
	rig.Must(t, c.migrate(ctx, "s0", "n1"))
	a := c.Admin()
	// To where they are: every move is refused, with its reason.
	var list []admin.MigrationInfo
	err := retryUntilFinal(ctx, func() (err error) {
		list, err = a.MigrateConnection(ctx, "n1", conn.ID, admin.MigrateRequest{To: "n1"})
		return err
	})
	if len(list) != 2 || list[0].Code != "same_node" || list[1].State != "Failed" || baton.CodeOf(err).String() != "same_node" {
		t.Errorf("%+v, %v", list, err)
	}
	var typed *baton.Error
	_, err = a.MigrateConnection(ctx, "n2", 1<<40, admin.MigrateRequest{To: "n1"})
	if !errors.As(err, &typed) || typed.Code.String() != "bad_request" {
		t.Errorf("a connection that is not there: %v", err)
	}
	_, err = a.Connections(context.WithoutCancel(ctx), admin.ConnectionFilter{Node: "n9"})
	if baton.CodeOf(err).String() != "unknown_worker" {
		t.Errorf("a node that is not there: %v", err)
	}
}
