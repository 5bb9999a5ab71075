package channels

import (
	"io"
	"net"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/test/rig"
)

// startEnd starts Client or Server on c.
func startEnd(t *testing.T, start func(Line, Config) *Conn, c net.Conn, hasLeader bool) *Conn {
	var workers sync.WaitGroup
	t.Cleanup(workers.Wait)
	t.Cleanup(func() { _ = c.Close() })
	return start(NewLine(c, c, &workers), Config{
		Clock: env.OSClock{}, Workers: &workers, ChannelsMax: PerWebSocketMax, SilenceMax: time.Minute, PingEvery: time.Second,
		HasLeader: func() bool { return hasLeader },
	})
}

// Channels that open concurrently all arrive, and give their places back.
func TestManyChannels(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		near, far := net.Pipe()
		client, server := startEnd(t, Client, near, true), startEnd(t, Server, far, true)
		for range 10 {
			for range PerWebSocketMax / 4 {
				go func() {
					if s, err := server.AcceptStream(t.Context()); err == nil {
						_, _ = io.CopyBuffer(s, s, make([]byte, 8))
						_ = s.Close()
					}
				}()
				go func() {
					s, err := client.OpenStream()
					if err == nil {
						defer s.Close()
						err = s.TryWriteAll([]byte("echo"))
					}
					if err == nil {
						_, err = io.ReadFull(s, make([]byte, 4))
					}
					if err != nil {
						t.Error(err)
					}
				}()
			}
			synctest.Wait()
			if len(client.open)+len(server.open) > 0 {
				t.Fatalf("the client keeps %d channels, and the server %d", len(client.open), len(server.open))
			}
		}
	})
}

// A client that asks for signs of life and reads none loses its connection.
func TestPingsAreBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		near, far := net.Pipe()
		startEnd(t, Server, far, true)
		for range 20_000 {
			if _, err := near.Write(AppendRecord(nil, RecordPing, 0, nil)); err != nil {
				return
			}
		}
		t.Error("the node keeps all responses")
	})
}

func TestNodeMustKeepToItsCredit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		near, far := net.Pipe()
		client := startEnd(t, Client, near, true)
		_, err := client.OpenStream()
		rig.Must(t, err)
		for sent := 1 << 10; sent <= NodeCredit+1<<10; sent += 1 << 10 {
			_, _ = far.Write(AppendRecord(nil, RecordData, 1, make([]byte, 1<<10)))
			synctest.Wait()
			if err := client.Context().Err(); (err != nil) != (sent > NodeCredit) {
				t.Fatalf("after %d bytes the connection has the error %v", sent, err)
			}
		}
	})
}

func TestClientAvoidsANodeWithoutALeader(t *testing.T) {
	for _, hasLeader := range []bool{true, false} {
		synctest.Test(t, func(t *testing.T) {
			near, far := net.Pipe()
			client := startEnd(t, Client, near, true)
			startEnd(t, Server, far, hasLeader)
			time.Sleep(3 * time.Minute)
			rig.Must(t, client.Context().Err())
			if _, err := client.OpenStream(); (err == nil) != hasLeader {
				t.Errorf("hasLeader is %t, and OpenStream returns %v", hasLeader, err)
			}
		})
	}
}
