package main

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/lab/localcluster"
	"github.com/baton-cluster/baton/test/bench/harness"
	"github.com/baton-cluster/baton/test/bench/nodes"
)

const (
	// drainRate is the number of writes a second, of all sessions together, during a drain.
	drainRate = 500
	// settleTime lets the clients of new sessions open their standby streams, also after a move.
	settleTime = 3200 * time.Millisecond
)

// openAtFollower opens sessions that hold a value, all at one follower.
func (s *side) openAtFollower(ctx context.Context, count int) (*nodes.Sessions, error) {
	sessions, err := s.cluster.Open(ctx, nodes.Placement{Sessions: count, Conns: *conns, Roles: []nodes.Role{nodes.Follower}})
	if err != nil {
		return nil, err
	}
	if err := sessions.ForEach(func(session *baton.Session) error { return write(ctx, session) }); err != nil {
		sessions.Close()
		return nil, err
	}
	return sessions, nil
}

func write(ctx context.Context, session *baton.Session) error {
	return nodes.Put(ctx, session, make([]byte, *valueBytes))
}

// move moves one session back and forth between the followers, while its client writes without a pause. A move's
// pause is the latency of the first write that the new owner answers.
func (s *side) move(ctx context.Context) (harness.Figures, error) {
	sessions, err := s.openAtFollower(ctx, 1)
	if err != nil {
		return nil, err
	}
	defer sessions.Close()
	session := sessions.All[0]
	var pauses, moves harness.Histogram
	epoch := session.Epoch()
	crossed := make(chan struct{}, 1)
	writer := harness.Load{Clients: 1, Do: func(ctx context.Context, _ int) error {
		begun := time.Now()
		reply, err := session.Put(ctx, nodes.Key, make([]byte, *valueBytes))
		if err != nil || reply.Epoch == epoch {
			return err
		}
		pauses.Record(time.Since(begun))
		epoch = reply.Epoch
		select {
		case crossed <- struct{}{}:
		default:
		}
		return nil
	}}
	targets := []*localcluster.Node{sessions.Nodes[nodes.OtherFollower], sessions.Nodes[nodes.Follower]}
	mover := harness.Load{Clients: 1, Do: func(ctx context.Context, _ int) error {
		begun := time.Now()
		if err := s.cluster.WithAdmin(ctx, func(ctx context.Context, a *admin.Client) error {
			_, err := a.Migrate(ctx, admin.MigrateRequest{Session: session.ID(), To: targets[0].Name})
			return err
		}); err != nil {
			return err
		}
		moves.Record(time.Since(begun))
		slices.Reverse(targets)
		select {
		case <-crossed:
			return nil
		case <-ctx.Done():
			return ctx.Err()
		}
	}}
	_, err = writer.Run(ctx, func(ctx context.Context) error {
		_, err := mover.RunFor(ctx, s.options.Duration)
		return err
	})
	return append(pauses.Figures("pause_"), moves.Figures("move_")...), err
}

// drain drains a follower whose sessions have clients and get writes. An operation is the move of one session.
func (s *side) drain(ctx context.Context) (harness.Figures, error) {
	sessions, err := s.openAtFollower(ctx, *sessionCount)
	if err != nil {
		return nil, err
	}
	defer sessions.Close()
	if err := harness.Sleep(ctx, settleTime); err != nil {
		return nil, err
	}
	node := sessions.Nodes[nodes.Follower].Name
	writers := harness.Load{
		Clients: len(sessions.All),
		Rate:    drainRate,
		Do:      func(ctx context.Context, i int) error { return write(ctx, sessions.All[i]) },
	}
	var report admin.DrainReport
	var writes harness.Result
	costs, err := harness.PerOperation(ctx, s.cluster.Meters(), func() (moved int, err error) {
		writes, err = writers.Run(ctx, func(ctx context.Context) (err error) {
			report, err = s.drainNode(ctx, node)
			return err
		})
		return report.Moved, err
	})
	if err != nil {
		return nil, err
	}
	figures := harness.Figures{
		{Name: "sessions_per_s", Value: float64(report.Moved) / (float64(report.TookUS) / 1e6)},
		{Name: "pause_p99_us", Value: float64(report.PauseUS.P99)},
	}
	err = s.cluster.WithAdmin(ctx, func(ctx context.Context, a *admin.Client) error { return a.Undrain(ctx, node) })
	return slices.Concat(figures, writes.Latency.Figures("write_"), costs), err
}

func (s *side) drainNode(ctx context.Context, node string) (report admin.DrainReport, err error) {
	err = s.cluster.WithAdmin(ctx, func(ctx context.Context, a *admin.Client) error {
		job, err := a.StartDrain(ctx, node, admin.DrainOptions{})
		if err == nil {
			report, err = a.FollowJob(ctx, job.Job, func(admin.DrainReport) {})
		}
		return err
	})
	if err == nil && report.Failed > 0 {
		err = fmt.Errorf("%d moves of the drain have failed", report.Failed)
	}
	return report, err
}

// failOver kills the process of a follower. Each of its sessions then writes at once. An operation is such a write,
// with the failover of its session.
func (s *side) failOver(ctx context.Context) (harness.Figures, error) {
	return s.failOverWithCallers(ctx, *sessionCount)
}

// failOverAmongIdle is failOver with one session that writes, before the kill and after it. The others are idle.
func (s *side) failOverAmongIdle(ctx context.Context) (harness.Figures, error) {
	return s.failOverWithCallers(ctx, 1)
}

func (s *side) failOverWithCallers(ctx context.Context, n int) (harness.Figures, error) {
	sessions, err := s.openAtFollower(ctx, *sessionCount)
	if err != nil {
		return nil, err
	}
	defer sessions.Close()
	if err := harness.Sleep(ctx, settleTime); err != nil {
		return nil, err
	}
	callers := sessions.All[(len(sessions.All)-n)/2:][:n]
	if err := write(ctx, callers[0]); err != nil {
		return nil, err
	}
	victim := sessions.Nodes[nodes.Follower]
	survivors := []int{sessions.Nodes[nodes.Leader].Process.PID(), sessions.Nodes[nodes.OtherFollower].Process.PID()}
	meters := []harness.Meter{harness.ProcessorMeter("node", survivors...), harness.ClientMeter(), harness.SleepMeter("node", survivors...)}
	s.cluster.SetUnreachable(victim.Name, true)
	var served harness.Histogram
	costs, err := harness.PerOperation(ctx, meters, func() (int, error) {
		killed := time.Now()
		victim.Process.Kill()
		_, err := harness.Load{Clients: n, Do: func(ctx context.Context, i int) error {
			if err := write(ctx, callers[i]); err != nil {
				return err
			}
			served.Record(time.Since(killed))
			return harness.ErrDone
		}}.Run(ctx, nil)
		return served.Count(), err
	})
	if err != nil {
		return nil, err
	}
	s.cluster.SetUnreachable(victim.Name, false)
	return append(served.Figures("served_"), costs...), s.cluster.Run(ctx)
}
