package cli

import (
	"context"
	"testing"

	"github.com/baton-cluster/baton"
)

// TestListenersOfAKilledNode: the owner of a session is killed between two pushes. Each listener
// goes on with the next owner, and is notified of what it missed.
func TestListenersOfAKilledNode(t *testing.T) {
	f := testCluster(t)
	ctx, cancel := context.WithTimeout(context.Background(), restartTime)
	defer cancel()
	client, err := baton.Dial(ctx, baton.ClientConfig{Addrs: f.UserAddrs(0), PKI: f.PKI})
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	s, err := client.Open(ctx, baton.OpenOptions{})
	if err != nil {
		t.Fatal(err)
	}
	s.OnPush(nil)

	const listeners, pushes = 10, 40
	type news struct{ from, to uint64 } // a push, or those that are missing
	heard := make([]chan news, listeners)
	for i := range heard {
		heard[i] = make(chan news, 2*pushes)
		l, err := client.Listen(ctx, s.ID(), s.Secret())
		if err != nil {
			t.Fatal(err)
		}
		l.OnGap(func(g baton.Gap) { heard[i] <- news{g.From, g.To} })
		l.OnPush(func(p baton.Push) { heard[i] <- news{p.Seq, p.Seq} })
	}
	for n := range pushes {
		if n == pushes/2 {
			f.Node(s.Owner().Name).Process.Kill()
		}
		if _, err := s.Push(ctx, nil); err != nil {
			t.Fatal(err)
		}
	}
	for i := range heard {
		for last := uint64(0); last < pushes; {
			select {
			case n := <-heard[i]:
				if n.from != last+1 {
					t.Fatalf("listener %d got push %d after push %d", i, n.from, last)
				}
				last = n.to
			case <-ctx.Done():
				t.Fatalf("listener %d has got nothing after push %d", i, last)
			}
		}
	}
}
