package admin

import (
	"context"
	"time"

	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/wire"
)

const (
	// jobPoll is the pause between requests for a job's progress.
	jobPoll = 200 * time.Millisecond
	// startAttempts bounds the attempts to start a job. Together they outlast an election.
	startAttempts = 25
	// unownedAttempts bounds how often auditDrain lists the sessions without an owner before it
	// counts them as lost. After a crash sessions have no owner for a moment.
	unownedAttempts = 25
)

// DrainOptions are the options of a drain.
type DrainOptions struct {
	PaceOptions
	// Deadline is how long the drain may take; 0 means no limit. After that it fails: the
	// remaining sessions stay, and the node still accepts no new sessions.
	Deadline  time.Duration
	Priority  uint32 // 1 (first) to 5; 0: 3
	Placement string // bounded_load, least_loaded, zone_spread; empty: the cluster's
	By        string
}

// StartDrain starts moving all sessions off a node, which accepts no new sessions until
// Undrain. It returns when the job is committed; the job continues across changes of leader.
// If the node is being drained already, that job is returned, with the pace and deadline of
// opt. It returns NO_TARGET if no other node accepts sessions.
func (a *Client) StartDrain(ctx context.Context, node string, opt DrainOptions) (JobInfo, error) {
	nonce, err := NewNonce()
	if err != nil {
		return JobInfo{}, err
	}
	return retryWithoutLeader(ctx, a, func() (JobInfo, error) {
		return call(ctx, a, MethodDrain, JobReq{
			PaceOptions: opt.withMicroseconds(), Nonce: nonce, Node: node, DeadlineUS: opt.Deadline.Microseconds(),
			Priority: opt.Priority, Placement: opt.Placement, By: opt.By,
		})
	})
}

// retryWithoutLeader calls fn, and retries while the cluster has no leader.
func retryWithoutLeader[T any](ctx context.Context, a *Client, fn func() (T, error)) (T, error) {
	for try := 1; ; try++ {
		v, err := fn()
		if code := wire.CodeOf(err); code != wire.Code_UNAVAILABLE && code != wire.Code_NOT_LEADER && code != wire.Code_RETRY {
			return v, err
		}
		if try >= startAttempts || env.Sleep(ctx, a.cfg.Clock, jobPoll) != nil {
			return v, err
		}
	}
}

// Drain starts a drain and waits for its end, calling progress after each poll. If ctx ends
// first, the drain continues, and Drain returns the latest report with DEADLINE_EXCEEDED. If
// the drain fails or is canceled, Drain returns the report with DEADLINE_PASSED, NO_TARGET,
// JOB_NOT_DONE (the node stopped first) or CANCELLED.
func (a *Client) Drain(ctx context.Context, node string, opt DrainOptions, progress func(DrainReport)) (DrainReport, error) {
	j, err := a.StartDrain(ctx, node, opt)
	if err != nil {
		return DrainReport{Node: node}, err
	}
	return a.InCell(j.Cell).FollowJob(ctx, j.Job, progress)
}

// FollowJob waits for the end of a job, as Drain does. If ctx ends after the job but before
// the check for lost sessions, it returns the job's final state with DEADLINE_EXCEEDED.
// With several cells, call it on InCell of the job's Cell.
func (a *Client) FollowJob(ctx context.Context, job uint64, progress func(DrainReport)) (DrainReport, error) {
	var r DrainReport
	for {
		j, err := a.Job(ctx, job)
		if err == nil {
			r = reportOf(j)
			if progress != nil {
				progress(r)
			}
			if r.Ended() {
				if r, err = a.auditDrain(ctx, r); err == nil {
					return r, jobError(j)
				}
			}
		}
		if err != nil && !wire.CodeOf(err).Retryable() {
			return r, err
		}
		if env.Sleep(ctx, a.cfg.Clock, jobPoll) != nil {
			if r.Ended() {
				return r, wire.Errorf(
					wire.Code_DEADLINE_EXCEEDED,
					"job %d is %s, but the cluster does not say whether anything was lost (`baton verify` does): %v",
					job,
					r.State,
					err,
				)
			}
			return r, wire.Errorf(wire.Code_DEADLINE_EXCEEDED, "job %d goes on: %d sessions are still to be moved", job, r.Remaining)
		}
	}
}

// jobError returns the error of an ended job, nil if it is done.
func jobError(j JobInfo) error {
	switch j.State {
	case "done":
		return nil
	case "cancelled":
		return wire.Errorf(wire.Code_CANCELLED, "the job was canceled: %s", j.Reason)
	}
	for value, code := range map[string]wire.Code{
		wire.Code_DEADLINE_PASSED.Label(): wire.Code_DEADLINE_PASSED, wire.Code_NO_TARGET.Label(): wire.Code_NO_TARGET,
		wire.Code_JOB_NOT_DONE.Label(): wire.Code_JOB_NOT_DONE,
	} {
		if value == j.Code {
			return wire.Errorf(code, "%s", j.Reason)
		}
	}
	return wire.Errorf(wire.Code_INTERNAL, "the job failed: %s", j.Reason)
}

func reportOf(j JobInfo) DrainReport {
	return DrainReport{
		Node: j.Node, Job: j.Job, State: j.State, Code: j.Code, Reason: j.Reason, Waiting: j.Waiting, Trouble: j.Trouble,
		Moved: int(j.Moved), Failed: int(j.Failed), PauseUS: j.PauseUS, TookUS: j.TookUS, Remaining: j.Remaining,
	}
}

// auditDrain adds the numbers of lost and duplicated sessions to the report of an ended job.
func (a *Client) auditDrain(ctx context.Context, r DrainReport) (DrainReport, error) {
	for try := 1; ; try++ {
		unowned, err := collect(a.sessionPages(ctx, MethodUnownedSessions, SessionFilter{}))
		if err != nil {
			return r, err
		}
		if r.Lost = len(unowned); r.Lost == 0 || try >= unownedAttempts || env.Sleep(ctx, a.cfg.Clock, jobPoll) != nil {
			break
		}
	}
	v, err := a.Verify(ctx)
	if err != nil {
		return r, err
	}
	r.Duplicated, r.Unreachable = v.DoubleOwned, v.Unreachable
	return r, nil
}

// Undrain lets a node accept sessions again, and cancels its drain.
func (a *Client) Undrain(ctx context.Context, node string) error {
	_, err := call(ctx, a, MethodUndrain, NodeRef{Node: node})
	return err
}

// RebalanceOptions are the options of a rebalance.
type RebalanceOptions struct {
	PaceOptions
	DryRun    bool // plan only
	MaxMoves  int  // 0: as many as one job can hold
	Deadline  time.Duration
	Priority  uint32
	Placement string // as in DrainOptions
	By        string
}

// Rebalance plans moves after which no node has more than its share. Unless it is a dry run or
// the plan is empty, it starts them as a job; see FollowJob. It returns JOB_ACTIVE if another
// rebalance is running.
func (a *Client) Rebalance(ctx context.Context, opt RebalanceOptions) (RebalancePlan, error) {
	nonce, err := NewNonce()
	if err != nil {
		return RebalancePlan{}, err
	}
	return retryWithoutLeader(ctx, a, func() (RebalancePlan, error) {
		return call(ctx, a, MethodRebalance, JobReq{
			PaceOptions: opt.withMicroseconds(), Nonce: nonce, DeadlineUS: opt.Deadline.Microseconds(), Priority: opt.Priority,
			Placement: opt.Placement, MaxMoves: opt.MaxMoves, DryRun: opt.DryRun, By: opt.By,
		})
	})
}

// Jobs lists up to limit drains and rebalances, newest first. With 0 it lists all that are on
// record.
func (a *Client) Jobs(ctx context.Context, limit int) ([]JobInfo, error) {
	return call(ctx, a, MethodJobs, JobRef{Limit: limit})
}

// Job returns one job.
func (a *Client) Job(ctx context.Context, id uint64) (JobInfo, error) {
	list, err := call(ctx, a, MethodJobs, JobRef{Job: id})
	if err != nil || len(list) == 0 {
		return JobInfo{}, err
	}
	return list[0], nil
}

// UpdateJob pauses, resumes, cancels or paces a job that has not ended. A new pace replaces
// all fields of the old pace.
func (a *Client) UpdateJob(ctx context.Context, u JobUpdate) (JobInfo, error) {
	u.PaceOptions = u.withMicroseconds()
	return call(ctx, a, MethodUpdateJob, u)
}
