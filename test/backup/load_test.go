package backup_test

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/lab/localcluster"
	"github.com/baton-cluster/baton/test/rig"
)

const (
	// callEvery is the pace of each of the load's sessions.
	callEvery = 40 * time.Millisecond
	// callTimeout is when a call counts as failed.
	callTimeout = 10 * time.Second
)

// load increments counters until the test ends. A failed call or a wrong count fails the test.
type load struct {
	t       *testing.T
	cluster *localcluster.Cluster

	mu        sync.Mutex
	latencies []time.Duration
}

func startLoad(t *testing.T, c *localcluster.Cluster) *load {
	client, err := baton.Dial(t.Context(), baton.ClientConfig{Addrs: c.UserAddrs(0), PKI: c.PKI})
	rig.Must(t, err)
	var callers sync.WaitGroup
	t.Cleanup(func() {
		callers.Wait()
		_ = client.Close()
	})
	l := &load{t: t, cluster: c}
	for range sessions {
		s, err := client.Open(t.Context(), baton.OpenOptions{})
		rig.Must(t, err)
		callers.Go(func() { l.call(s) })
	}
	return l
}

func (l *load) call(s *baton.Session) {
	for want, tick := int64(1), time.Tick(callEvery); l.t.Context().Err() == nil; want++ {
		began := <-tick
		ctx, cancel := context.WithTimeout(context.Background(), callTimeout)
		n, _, err := s.Incr(ctx, "n", 1)
		cancel()
		if err != nil || n != want {
			l.t.Errorf("call %d of session %s returned %d, %v", want, s.ID(), n, err)
			return
		}
		l.mu.Lock()
		l.latencies = append(l.latencies, time.Since(began))
		l.mu.Unlock()
	}
}

func (l *load) takeLatencies() (sorted []time.Duration) {
	l.mu.Lock()
	sorted, l.latencies = l.latencies, nil
	l.mu.Unlock()
	slices.Sort(sorted)
	return sorted
}

func (l *load) measureBaseline() { l.measure("baseline", exec.Command("sleep", "10")) }

func (l *load) measureBaton(args ...string) {
	l.measure(strings.Join(args[:2], " "), exec.Command(batonProgram, args...))
}

// measure runs a command, and logs the calls' latencies and the peaks of resident memory meanwhile.
func (l *load) measure(what string, cmd *exec.Cmd) {
	var out strings.Builder
	var before []int
	for _, n := range l.cluster.Nodes {
		before = append(before, residentMiB(n.Process.PID()))
	}
	l.takeLatencies()
	cmd.Stdout, cmd.Stderr = &out, &out
	rig.Must(l.t, cmd.Start())
	began, done, grown, own := time.Now(), make(chan error, 1), make([]int, len(before)), 0
	go func() { done <- cmd.Wait() }()
	for ; len(done) == 0; time.Sleep(20 * time.Millisecond) {
		own = max(own, residentMiB(cmd.Process.Pid))
		for i, n := range l.cluster.Nodes {
			grown[i] = max(grown[i], residentMiB(n.Process.PID())-before[i])
		}
	}
	calls := l.takeLatencies()
	if err := <-done; err != nil || len(calls) == 0 {
		l.t.Fatalf("%s, beside %d calls: %v: %s", what, len(calls), err, &out)
	}
	l.t.Logf("%s: %v; %d calls, p50 %v, p99 %v; the command has %d MiB, and the nodes' %v MiB grow by %v\n%s",
		what, time.Since(began).Round(time.Second), len(calls), calls[len(calls)/2], calls[len(calls)*99/100], own, before, grown, &out)
}

// residentMiB returns 0 for a process that has ended.
func residentMiB(pid int) int {
	var size, pages int
	text, _ := os.ReadFile(fmt.Sprintf("/proc/%d/statm", pid))
	_, _ = fmt.Sscan(string(text), &size, &pages)
	return pages * os.Getpagesize() >> 20
}
