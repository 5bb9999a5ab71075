package server_test

import (
	"encoding/hex"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/test/rig"
	"github.com/baton-cluster/baton/test/rig/testcluster"
)

const (
	roomFast    = 61  // members that keep up
	roomRate    = 100 // messages a second
	envRoomMate = "BATON_ROOM_MEMBER"
)

// BenchmarkRoom sends messages to a room in which one member never reads, one takes 100 ms for
// a message, and one is stopped. It reports how late the messages reach the others, and how
// many calls were refused, beside a room without the three. A run of 2,000 messages takes 20
// seconds for each:
//
//	go test -run '^$' -bench Room -benchtime 2000x ./server
func BenchmarkRoom(b *testing.B) {
	b.Run("all-keep-up", func(b *testing.B) { benchmarkRoom(b, false) })
	b.Run("three-do-not", func(b *testing.B) { benchmarkRoom(b, true) })
}

func benchmarkRoom(b *testing.B, laggards bool) {
	if b.N == 1 {
		return // go test tries that first
	}
	c := startCluster(b, testcluster.Options{})
	ctx := rig.Context(b)
	s, err := c.Client().Open(ctx, baton.OpenOptions{Shared: true})
	rig.Must(b, err)
	var mu sync.Mutex
	var late []time.Duration
	var got sync.WaitGroup
	got.Add(roomFast * b.N)
	member := func() *baton.Session {
		m, err := c.Client().Resume(ctx, s.ID(), s.Secret())
		rig.Must(b, err)
		return m
	}
	join := func(m *baton.Session, each func(baton.Push)) {
		m.OnGap(func(baton.Gap) {})
		m.OnPush(each)
	}
	fast := []*baton.Session{s} // the sender, too
	for len(fast) < roomFast {
		fast = append(fast, member())
	}
	for _, m := range fast {
		join(m, func(p baton.Push) {
			sent, _ := strconv.ParseInt(string(p.Payload), 10, 64)
			took := time.Since(time.Unix(0, sent))
			mu.Lock()
			late = append(late, took)
			mu.Unlock()
			for range 1 + p.Missed {
				got.Done()
			}
		})
	}
	if laggards {
		never := make(chan struct{})
		b.Cleanup(func() { close(never) })
		join(member(), func(baton.Push) { <-never })
		join(member(), func(baton.Push) { time.Sleep(100 * time.Millisecond) })
		stopMember(b, c, s)
	}

	refused := 0
	every := time.NewTicker(time.Second / roomRate)
	defer every.Stop()
	var calls sync.WaitGroup
	b.ResetTimer()
	for range b.N {
		<-every.C
		calls.Go(func() {
			if _, err := s.Push(ctx, strconv.AppendInt(nil, time.Now().UnixNano(), 10)); err != nil {
				mu.Lock()
				defer mu.Unlock()
				refused++
				b.Log(err)
			}
		})
	}
	calls.Wait()
	got.Wait()
	slices.Sort(late)
	b.ReportMetric(float64(refused), "refused")
	b.ReportMetric(float64(roomFast*b.N-len(late)), "missed")
	b.ReportMetric(float64(late[len(late)/2].Microseconds())/1000, "p50-ms")
	b.ReportMetric(float64(late[len(late)*99/100].Microseconds())/1000, "p99-ms")
}

// stopMember attaches a member that is a process of its own, and stops it.
func stopMember(b *testing.B, c *testCluster, s *baton.Session) {
	cmd := exec.Command(os.Args[0], "-test.run", "^TestRoomMember$")
	cmd.Env = append(os.Environ(), fmt.Sprintf("%s=%s,%s,%s,%x", envRoomMate, c.PKI, c.User[0], s.ID(), s.Secret()))
	out, err := cmd.StdoutPipe()
	rig.Must(b, err)
	rig.Must(b, cmd.Start())
	b.Cleanup(func() {
		_ = cmd.Process.Kill()
		_ = cmd.Wait()
	})
	_, err = out.Read(make([]byte, 1)) // it is attached
	rig.Must(b, err)
	rig.Must(b, cmd.Process.Signal(syscall.SIGSTOP))
}

// TestRoomMember is the member that BenchmarkRoom stops.
func TestRoomMember(t *testing.T) {
	t.Parallel()
	if os.Getenv(envRoomMate) == "" {
		t.Skip("BenchmarkRoom runs it")
	}
	args := strings.Split(os.Getenv(envRoomMate), ",")
	ctx := rig.Context(t)
	client, err := baton.Dial(ctx, baton.ClientConfig{Addrs: args[1:2], PKI: args[0]})
	rig.Must(t, err)
	secret, err := hex.DecodeString(args[3])
	rig.Must(t, err)
	s, err := client.Resume(ctx, args[2], secret)
	rig.Must(t, err)
	s.OnPush(nil)
	fmt.Println("attached")
	<-ctx.Done()
}
