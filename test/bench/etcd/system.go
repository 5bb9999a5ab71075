package main

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/baton-cluster/baton/test/bench/harness"
)

// idleTime is how long nodes run without clients before their memory is read. Go collects garbage at least that often.
const idleTime = 2 * time.Minute

// system is Baton's cluster or a peer's.
type system interface {
	name() string
	// servers returns the processes that serve, the leader first.
	servers(ctx context.Context) ([]server, error)
	meters() []harness.Meter
}

type server struct {
	pid      int
	httpAddr string // serves profiles; empty unless they are taken
}

func listPIDs(servers []server) (pids []int) {
	for _, s := range servers {
		pids = append(pids, s.pid)
	}
	return pids
}

// measure is one turn of a system in a benchmark. Its costs include the compactions that follow the load.
func measure(ctx context.Context, o harness.Options, benchmark string, s system, load harness.Load) (harness.Figures, error) {
	servers, err := s.servers(ctx)
	if err != nil {
		return nil, err
	}
	if servers[0].httpAddr != "" {
		prefix := filepath.Join(*profileDir, benchmark+"-"+s.name())
		if _, err := load.Run(ctx, func(ctx context.Context) error { return saveProfiles(ctx, servers, prefix, o.Duration) }); err != nil {
			return nil, err
		}
	}
	pids := listPIDs(servers)
	meters := s.meters()
	if len(pids) > 1 {
		meters = append(meters, harness.ProcessorMeter("leader", pids[0]), meterFollower(pids[1:]), harness.BusiestMeter(pids...))
	}
	load.Settle = func(ctx context.Context) error { return harness.AwaitQuiet(ctx, pids...) }
	return o.Measure(ctx, load, meters...)
}

// meterFollower counts the mean processor time of the followers.
func meterFollower(pids []int) harness.Meter {
	readSum := harness.ProcessorMeter("follower", pids...)
	return func(ctx context.Context) (harness.Figures, error) {
		figures, err := readSum(ctx)
		for i := range figures {
			figures[i].Value /= float64(len(pids))
		}
		return figures, err
	}
}

// saveProfiles writes CPU profiles of the leader and of a follower.
func saveProfiles(ctx context.Context, servers []server, prefix string, d time.Duration) error {
	group, ctx := errgroup.WithContext(ctx)
	for i, role := range []string{"leader", "follower"} {
		group.Go(func() error {
			url := fmt.Sprintf("http://%s/debug/pprof/profile?seconds=%d", servers[i].httpAddr, max(1, d/time.Second))
			profile, err := fetch(ctx, url)
			if err != nil {
				return err
			}
			return os.WriteFile(prefix+"-"+role+".pprof", profile, 0o644)
		})
	}
	return group.Wait()
}

func fetch(ctx context.Context, url string) ([]byte, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return nil, err
	}
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return nil, fmt.Errorf("%s: %s", url, resp.Status)
	}
	return io.ReadAll(resp.Body)
}

// compareIdleMemory reads the memory of systems that have had no clients.
func compareIdleMemory(ctx context.Context, r *harness.Run, systems []system) error {
	r.Note("idle: the own memory (RssAnon) of three nodes and their supervisors, %s after their start.", idleTime)
	if err := harness.Sleep(ctx, idleTime); err != nil {
		return err
	}
	var sides []harness.Side
	for _, s := range systems {
		sides = append(sides, harness.Side{Name: s.name(), Turn: func(ctx context.Context) (harness.Figures, error) {
			servers, err := s.servers(ctx)
			if err != nil {
				return nil, err
			}
			kB, err := harness.OwnMemory(listPIDs(servers)...)
			return harness.Figures{{Name: "own_memory_mib", Value: float64(kB) / 1024}}, err
		}})
	}
	return r.CompareWithEach(ctx, opIdle, 1, sides...)
}
