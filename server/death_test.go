package server_test

import (
	"net"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/baton-cluster/baton/server"
	"github.com/baton-cluster/baton/server/supervise"
	"github.com/baton-cluster/baton/test/rig"
	"github.com/baton-cluster/baton/test/rig/testcluster"
)

// notices holds the nodes' notices of death, as their supervisors would.
type notices struct {
	mu   sync.Mutex
	last [3]server.DeathNotice
}

func (n *notices) of(i int) server.DeathNotice {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.last[i]
}

func (n *notices) edit(i int, cfg *server.Config) {
	cfg.HoldNotice = func(d server.DeathNotice) {
		n.mu.Lock()
		defer n.mu.Unlock()
		n.last[i] = d
	}
}

// taken reports whether the node at addr confirms a notice.
func taken(t *testing.T, datagram []byte, addr string) bool {
	t.Helper()
	conn, err := net.Dial("udp", addr)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	if _, err := conn.Write(datagram); err != nil {
		t.Fatal(err)
	}
	_ = conn.SetReadDeadline(time.Now().Add(time.Second / 2))
	_, err = conn.Read(make([]byte, 1))
	return err == nil
}

// TestNoticeEndsOneIncarnation: the proof ends an incarnation whatever promises it has,
// and only this one. The nodes live, so nothing else can end them.
func TestNoticeEndsOneIncarnation(t *testing.T) {
	t.Parallel()
	var held notices
	c := startCluster(t, testcluster.Options{Edit: held.edit})
	ctx, a := rig.Context(t), c.Admin()
	incarnation := func(i int) uint64 {
		st, err := a.Status(ctx)
		if err == nil {
			for _, n := range st.Nodes {
				if n.Name == c.Name(i) && n.State == "active" {
					return n.Incarnation
				}
			}
		}
		return 0
	}
	for i := range 2 { // a notice that is not taken is repeated for a second
		first := uint64(0)
		rig.Eventually(t, "the notice is for both others", func() bool {
			first = incarnation(i)
			return first != 0 && len(held.of(i).To) == 2
		})
		former := held.of(i)
		forged := slices.Clone(former.Datagram)
		forged[20] ^= 1
		for _, to := range former.To {
			if taken(t, forged, to) {
				t.Fatalf("%s takes a forged notice", to)
			}
		}
		if now := incarnation(i); now != first {
			t.Fatalf("%s: incarnation %d follows %d after a forged notice", c.Name(i), now, first)
		}
		before, err := a.Status(ctx)
		rig.Must(t, err)
		supervise.Notice(former).Deliver()
		second := uint64(0)
		rig.Eventually(t, "another incarnation follows", func() bool {
			// Only the other nodes have the proof. Unlike a process that has ended, this one may win their election.
			if st, err := a.Status(ctx); err == nil && st.Leader == c.Name(i) && st.Term > before.Term && incarnation(i) == first {
				_ = a.TransferLeader(ctx)
			}
			second = incarnation(i)
			return second > first
		})
		supervise.Notice(former).Deliver()
		if now := incarnation(i); now != second {
			t.Fatalf("%s: the proof of incarnation %d has ended %d", c.Name(i), first, second)
		}
	}
}
