package redis

import (
	"context"
	"log/slog"
	"net"
	"testing"
	"testing/synctest"
	"time"
)

// dialWithDelay returns a connection in memory to a server, on which each round trip takes rtt.
func dialWithDelay(s *Server, rtt time.Duration) net.Conn {
	client, near := net.Pipe()
	server, far := net.Pipe()
	go copyWithDelay(far, near, rtt/2)
	go copyWithDelay(near, far, rtt/2)
	s.startConn(server)
	return client
}

func copyWithDelay(to, from net.Conn, delay time.Duration) {
	type segment struct {
		data []byte
		due  time.Time
	}
	inFlight := make(chan segment, 1024)
	defer close(inFlight)
	go func() {
		defer to.Close()
		for s := range inFlight {
			time.Sleep(time.Until(s.due))
			_, _ = to.Write(s.data)
		}
	}()
	for {
		data := make([]byte, 4096)
		n, err := from.Read(data)
		if err != nil {
			return
		}
		inFlight <- segment{data[:n], time.Now().Add(delay)}
	}
}

// startAgentInMemory starts a node for each key space, and an agent whose round trips to the nodes take rtt. It is for
// tests in virtual time.
func startAgentInMemory(t *testing.T, rtt time.Duration, spaces ...*memory) *Server {
	t.Cleanup(func() { time.Sleep(time.Minute) }) // for the bytes in flight
	var nodes []Remote
	for _, m := range spaces {
		node := New(Config{Backend: m, Password: "pw", Applied: func() uint64 { return 1 }})
		t.Cleanup(node.Close)
		m.nodes = append(m.nodes, node)
		dial := func(ctx context.Context, _ string) (net.Conn, error) {
			select {
			case <-time.After(rtt):
				return dialWithDelay(node, rtt), nil
			case <-ctx.Done():
				return nil, ctx.Err()
			}
		}
		nodes = append(nodes, Remote{Password: "pw", Dial: dial})
	}
	agent := NewAgent(nodes, slog.New(slog.DiscardHandler))
	t.Cleanup(agent.Close)
	s := New(Config{Backend: agent})
	t.Cleanup(s.Close)
	return s
}

func TestAgentOnASlowLine(t *testing.T) {
	for _, rtt := range []time.Duration{1400 * time.Millisecond, 3 * time.Second} {
		t.Run(rtt.String(), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				agent := startAgentInMemory(t, rtt, newMemory())
				connect := func() *testClient { return newPeer(t, dialWithDelay(agent, 0)) }
				connect().talk("INCR n => :1")
				connect().talk("GET n => 1")
				subscriber := connect()
				subscriber.talk("SUBSCRIBE news => *[subscribe news :1]")
				connect().talk("PUBSUB NUMSUB news => *[news :1]")
				connect().talk("PUBLISH news hello => :1")
				if got := subscriber.read(); got != "*[message news hello]" {
					t.Errorf("the subscriber got %s", got)
				}
			})
		})
	}
}

// An outage of all nodes raises the agent's timeouts. Afterwards, it must leave a silent node as soon as before.
func TestAgentTimeoutFallsAfterAnOutage(t *testing.T) {
	for silent := range 2 {
		synctest.Test(t, func(t *testing.T) {
			spaces := []*memory{newMemory(), newMemory()}
			c := newPeer(t, dialWithDelay(startAgentInMemory(t, time.Millisecond, spaces...), 0))
			readOnEachLane := func() (longest time.Duration) {
				for range lanes {
					began := time.Now()
					c.talk("GET k => nil")
					longest = max(longest, time.Since(began))
				}
				return longest
			}
			for _, m := range spaces {
				m.hold(true)
				time.AfterFunc(10*time.Second, func() { m.hold(false) })
			}
			readOnEachLane()
			readOnEachLane()

			spaces[silent].hold(true)
			defer spaces[silent].hold(false)
			if waited := readOnEachLane(); waited > responseTimeout*3/2 {
				t.Errorf("a read waited %v for node %d", waited, silent)
			}
		})
	}
}
