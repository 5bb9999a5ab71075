package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"sync/atomic"
	"syscall"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/lab/localcluster"
	"github.com/baton-cluster/baton/test/bench/harness"
	"github.com/baton-cluster/baton/test/bench/nodes"
)

// The load of each cluster: sessions, and their writes a second.
const (
	roughSessions = 24
	roughRate     = 100
)

// slowSyncs returns a command that runs a program as its own process, and delays the program's syncs.
func slowSyncs(delay time.Duration) []string {
	return []string{
		"strace", "-D", "-f", "--seccomp-bpf", "-qq", "-o", os.DevNull, "-e", "signal=none", "-e", "trace=fsync,fdatasync",
		"-e", fmt.Sprintf("inject=fsync,fdatasync:delay_exit=%d", delay.Microseconds()),
	}
}

// compareInRoughConditions counts the fences and elections of clusters in which no machine is lost. They run at the same
// time, so that they have the same conditions.
func compareInRoughConditions(ctx context.Context, r *harness.Run, sides []*side, dir string) error {
	idle := make([]idleProcess, len(sides))
	for i, s := range sides {
		defer idle[i].close()
		if err := idle[i].start(ctx, s.cluster); err != nil {
			return fmt.Errorf("opening the idle clients of %s: %w", s.program, err)
		}
	}
	err := losePackets("tc", bridge, *lossShare)
	for _, s := range sides {
		for _, m := range s.machines {
			err = errors.Join(err, losePackets("tc -n "+m.name, "eth0", *lossShare))
		}
	}
	if err != nil {
		return err
	}
	var busy localcluster.Programs
	defer busy.Close()
	for range *busyCount {
		if _, err := busy.Start(filepath.Join(dir, "busy.log"), nil, "sh", "-c", "while :; do :; done"); err != nil {
			return err
		}
	}
	results := make([]harness.Side, len(sides))
	group, running := errgroup.WithContext(ctx)
	for i, s := range sides {
		group.Go(func() error {
			figures, err := s.endure(running, r.Duration, &idle[i])
			r.Logf("%s has ended: %v", s.name, figures)
			results[i] = harness.Side{Name: s.name, Turn: func(context.Context) (harness.Figures, error) { return figures, nil }}
			return err
		})
	}
	if err := group.Wait(); err != nil {
		return err
	}
	return r.CompareOnce(ctx, "rough", results...)
}

// endure writes for a time, while the nodes stall in turn.
func (s *side) endure(ctx context.Context, duration time.Duration, idle *idleProcess) (harness.Figures, error) {
	sessions, err := s.cluster.Open(ctx, nodes.Placement{Sessions: roughSessions, Conns: len(nodes.Everywhere), Roles: nodes.Everywhere})
	if err != nil {
		return nil, err
	}
	defer sessions.Close()
	before, err := s.awaitStatus(ctx)
	if err != nil {
		return nil, err
	}
	if _, err := idle.send(requestReset); err != nil {
		return nil, err
	}
	var failures atomic.Int64
	var stalls int
	writers := harness.Load{Clients: roughSessions, Rate: roughRate, Do: func(ctx context.Context, i int) error {
		if nodes.Put(ctx, sessions.All[i], make([]byte, 128)) != nil {
			failures.Add(1)
		}
		return nil
	}}
	writes, err := writers.Run(ctx, func(ctx context.Context) error {
		for end := time.Now().Add(duration); time.Now().Before(end); stalls++ {
			if err := s.stall(ctx, stalls); err != nil {
				return err
			}
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	after, err := s.awaitStatus(ctx)
	if err != nil {
		return nil, err
	}
	idleFigures, err := idle.send(requestFigures)
	return slices.Concat(harness.Figures{
		{Name: "fences", Value: float64(after.Detection.Fences - before.Detection.Fences)},
		{Name: "fences_on_silence", Value: s.countLogLines("fencing a worker", "silent")},
		{Name: "elections", Value: float64(after.Term - before.Term)},
		{Name: "elections_on_silence", Value: s.countLogLines("standing for election", "silent")},
		{Name: "false_alarms", Value: float64(after.Detection.FalseAlarms - before.Detection.FalseAlarms)},
		{Name: "stalls", Value: float64(stalls)},
		{Name: "failed_writes", Value: float64(failures.Load())},
		{Name: "majority_stalls", Value: float64(countMajorityStalls(stalls))},
	}, idleFigures, writes.Latency.Figures("write_")), err
}

// majorityEvery is the number of stalls of which one stops a majority. It is no multiple of three, so all roles take turns.
const majorityEvery = 4

// countMajorityStalls returns how many of the first stalls stop a majority.
func countMajorityStalls(stalls int) int {
	if *majorityStall == 0 {
		return 0
	}
	return stalls / majorityEvery
}

// stall stops one node or a majority, by the number of earlier stalls, and then waits until the next stall is due.
func (s *side) stall(ctx context.Context, earlier int) error {
	var roles []*localcluster.Node
	if err := harness.Retry(ctx, 100*time.Millisecond, func(ctx context.Context) (err error) {
		roles, err = s.cluster.Roles(ctx)
		return err
	}); err != nil {
		return err
	}
	stopped, length := []*localcluster.Node{roles[earlier%len(roles)]}, *stallTime
	if countMajorityStalls(earlier+1) > countMajorityStalls(earlier) {
		stopped = append(stopped, roles[(earlier+1)%len(roles)])
		length = *majorityStall
	}
	signal := func(sig syscall.Signal) (err error) {
		for _, n := range stopped {
			err = errors.Join(err, n.Process.Signal(sig))
		}
		return err
	}
	return errors.Join(
		signal(syscall.SIGSTOP), harness.Sleep(ctx, length),
		signal(syscall.SIGCONT), harness.Sleep(ctx, *stallEvery-length),
	)
}

// awaitStatus returns a status to which all nodes have contributed their counts.
func (s *side) awaitStatus(ctx context.Context) (status admin.Status, err error) {
	err = harness.Retry(ctx, 100*time.Millisecond, func(ctx context.Context) (err error) {
		if status, err = s.cluster.Status(ctx); err == nil && !status.NodesHealthy {
			err = errors.New(status.WhyUnhealthy(localcluster.Size))
		}
		return err
	})
	return status, err
}

// countLogLines counts the lines in the nodes' logs that have a message and a reason.
func (s *side) countLogLines(message, reason string) (count float64) {
	for _, n := range s.cluster.Nodes {
		log, _ := os.ReadFile(n.Log) // the node has run, so its log exists
		for line := range bytes.Lines(log) {
			if bytes.Contains(line, []byte(message)) && bytes.Contains(line, []byte(reason)) {
				count++
			}
		}
	}
	return count
}
