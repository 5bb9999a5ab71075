package operator

import (
	"context"
	"time"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/director"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/migrate"
	"github.com/baton-cluster/baton/store/state"
)

// startJobCommand returns the fields of StartJob that drains and rebalances share.
func (o *Operator) startJobCommand(req admin.JobReq) (*wire.StartJob, error) {
	policy, err := director.ParsePolicy(req.Placement)
	if err != nil {
		return nil, err
	}
	if req.Placement == "" {
		policy = wire.Placement_PLACEMENT_UNSPECIFIED // use the director's policy
	}
	if req.Priority > migrate.PriorityMax || req.DeadlineUS < 0 || req.MaxPauseUS < 0 || req.MaxMoves < 0 {
		return nil, wire.Errorf(
			wire.Code_BAD_REQUEST,
			"the priority must be 1 to %d, and deadline, pause and moves not negative",
			migrate.PriorityMax,
		)
	}
	if req.By == "" {
		req.By = "operator"
	}
	if len(req.Nonce) == 0 { // the caller does not intend to repeat the request
		if req.Nonce, err = admin.NewNonce(); err != nil {
			return nil, err
		}
	}
	c := &wire.StartJob{Nonce: req.Nonce, Priority: req.Priority, Pace: paceProto(req.PaceOptions), Placement: policy, By: req.By}
	if req.DeadlineUS > 0 {
		c.DeadlineUs = o.cfg.Group.LogTimeUS() + uint64(req.DeadlineUS)
	}
	return c, nil
}

// startDrain starts a drain. If the node is being drained already, it updates that job with
// the requested pace and deadline.
func (o *Operator) startDrain(ctx context.Context, req admin.JobReq) (admin.JobInfo, error) {
	w, err := o.cfg.Roster.FindWorker(req.Node)
	if err != nil {
		return admin.JobInfo{}, err
	}
	c, err := o.startJobCommand(req)
	if err != nil {
		return admin.JobInfo{}, err
	}
	c.Kind, c.Worker = wire.JobKind_JOB_KIND_DRAIN, w.GetId()
	res, err := o.cfg.Group.ProposeWait(ctx, &wire.Command{Kind: &wire.Command_StartJob{StartJob: c}})
	if err != nil {
		return admin.JobInfo{}, err
	}
	switch code := res[0].GetCode(); code {
	case wire.Code_OK:
		return o.jobInfo(res[0].GetJob()), nil
	case wire.Code_JOB_ACTIVE:
		if c.Pace == nil && c.DeadlineUs == 0 {
			return o.jobInfo(res[0].GetJob()), nil
		}
		j, err := o.proposeUpdate(ctx, &wire.UpdateJob{Job: res[0].GetJob().GetId(), Pace: c.Pace, DeadlineUs: c.DeadlineUs, By: c.By})
		if wire.CodeOf(err) == wire.Code_JOB_ENDED { // the job ended in the meantime
			return o.startDrain(ctx, req)
		}
		return j, err
	case wire.Code_NO_TARGET:
		return admin.JobInfo{}, wire.Errorf(code, "no other node takes sessions: start one, or end a drain, before %s is drained", req.Node)
	case wire.Code_WORKER_FENCED:
		return admin.JobInfo{}, wire.Errorf(code, "node %s is fenced: it must register again first", req.Node)
	default:
		return admin.JobInfo{}, wire.Errorf(code, "the cluster refused to drain %s", req.Node)
	}
}

// rebalance plans a rebalance and, unless it is a dry run, starts the plan as a job.
func (o *Operator) rebalance(ctx context.Context, req admin.JobReq) (admin.RebalancePlan, error) {
	c, err := o.startJobCommand(req)
	if err != nil {
		return admin.RebalancePlan{}, err
	}
	if err := o.cfg.CatchUp(ctx); err != nil {
		return admin.RebalancePlan{}, err
	}
	plan := o.cfg.Director.PlanRebalance(director.RebalanceOptions{Policy: c.Placement, MovesMax: req.MaxMoves})
	out := admin.RebalancePlan{
		Cell:    o.cells.ownName(),
		DryRun:  req.DryRun,
		Planned: len(plan.Moves),
		Left:    plan.Left,
		Before:  map[string]int{},
		After:   map[string]int{},
	}
	names := map[string]string{}
	for id := range plan.Before {
		names[id] = o.cfg.Roster.WorkerName(id)
		out.Before[names[id]], out.After[names[id]] = plan.Before[id], plan.After[id]
	}
	for _, m := range plan.Moves {
		out.Moves = append(out.Moves, admin.PlannedMove{Session: m.Session, From: names[m.From], To: names[m.To.GetWorker()]})
	}
	if req.DryRun {
		return out, nil
	}
	// Only one rebalance may be open, and the operator's has precedence over spreading.
	var cmds []*wire.Command
	o.cfg.State.View(func(st *state.Reader) {
		if j := director.SpreadingJob(st); j != nil {
			end := &wire.EndJob{Job: j.GetId(), State: wire.JobState_JOB_STATE_CANCELLED, Reason: "replaced by a rebalance of " + c.By}
			cmds = append(cmds, &wire.Command{Kind: &wire.Command_EndJob{EndJob: end}})
		}
	})
	res, err := o.cfg.Group.ProposeWait(ctx, append(cmds, plan.StartJobCommand(c))...)
	if err != nil {
		return admin.RebalancePlan{}, err
	}
	res = res[len(cmds):]
	switch code := res[0].GetCode(); {
	case code == wire.Code_OK && res[0].GetDuplicate():
		// The response to an earlier attempt was lost. Its job is running or done.
		return admin.RebalancePlan{
			Cell:    out.Cell,
			Job:     res[0].GetJob().GetId(),
			Planned: int(res[0].GetJob().GetPlanned()),
			Before:  map[string]int{},
			After:   map[string]int{},
		}, nil
	case code != wire.Code_OK && len(plan.Moves) == 0:
		return out, nil // the empty plan was proposed only to detect an earlier attempt
	case code != wire.Code_OK:
		return admin.RebalancePlan{}, wire.Errorf(
			code,
			"the rebalance was not started: job %d is under way, see `baton moves`",
			res[0].GetJob().GetId(),
		)
	}
	out.Job = res[0].GetJob().GetId()
	return out, nil
}

func (o *Operator) updateJob(ctx context.Context, req admin.JobUpdate) (admin.JobInfo, error) {
	if req.By == "" {
		req.By = "operator"
	}
	u := &wire.UpdateJob{Job: req.Job, By: req.By}
	switch req.Action {
	case "cancel":
		// A node whose drain is canceled accepts sessions again.
		return o.proposeJob(ctx, &wire.Command{Kind: &wire.Command_EndJob{EndJob: &wire.EndJob{
			Job: req.Job, State: wire.JobState_JOB_STATE_CANCELLED, Reason: "cancelled by " + req.By, Undrain: true,
		}}}, req.Job)
	case "pause":
		u.State = wire.JobState_JOB_STATE_PAUSED
	case "resume":
		u.State = wire.JobState_JOB_STATE_RUNNING
	case "pace":
		u.Pace = &wire.Pace{MaxPauseUs: uint64(max(req.MaxPauseUS, 0)), Rate: req.Rate, Concurrency: req.Concurrency}
		if req.DeadlineUS > 0 {
			u.DeadlineUs = o.cfg.Group.LogTimeUS() + uint64(req.DeadlineUS)
		}
	default:
		return admin.JobInfo{}, wire.Errorf(wire.Code_BAD_REQUEST, "invalid action %q: use pause, resume, cancel or pace", req.Action)
	}
	return o.proposeUpdate(ctx, u)
}

func (o *Operator) proposeUpdate(ctx context.Context, u *wire.UpdateJob) (admin.JobInfo, error) {
	return o.proposeJob(ctx, &wire.Command{Kind: &wire.Command_UpdateJob{UpdateJob: u}}, u.GetJob())
}

func (o *Operator) proposeJob(ctx context.Context, cmd *wire.Command, id uint64) (admin.JobInfo, error) {
	res, err := o.cfg.Group.ProposeWait(ctx, cmd)
	if err != nil {
		return admin.JobInfo{}, err
	}
	switch code := res[0].GetCode(); code {
	case wire.Code_OK:
		return o.jobInfo(res[0].GetJob()), nil
	case wire.Code_JOB_ENDED:
		return admin.JobInfo{}, wire.Errorf(code, "job %d is %s already", id, jobState(res[0].GetJob().GetState()))
	case wire.Code_UNKNOWN_JOB:
		return admin.JobInfo{}, unknownJobError(id)
	default:
		return admin.JobInfo{}, wire.Errorf(code, "the cluster refused to change job %d", id)
	}
}

func unknownJobError(id uint64) *wire.Error {
	return wire.Errorf(wire.Code_UNKNOWN_JOB, "there is no job %d, or it ended long ago: `baton moves` lists them", id)
}

// listJobs returns the job that req names, or the latest jobs, newest first.
func (o *Operator) listJobs(ctx context.Context, req admin.JobRef) ([]admin.JobInfo, error) {
	rows := o.jobRows(req)
	if len(rows) == 0 && req.Job != 0 {
		// A new leader may not have applied a job that its predecessor started.
		if err := o.cfg.CatchUp(ctx); err != nil {
			return nil, err
		}
		if rows = o.jobRows(req); len(rows) == 0 {
			return nil, unknownJobError(req.Job)
		}
	}
	live := map[uint64]director.JobStatus{}
	for _, s := range o.cfg.Director.Jobs() {
		live[s.Job] = s
	}
	out := make([]admin.JobInfo, 0, len(rows))
	for _, row := range rows {
		info := o.jobInfo(row)
		if s, ok := live[row.GetId()]; ok {
			info.Active, info.Window, info.Trouble = s.Active, s.Window, s.Trouble
			if s.Wait != nil {
				info.Waiting = s.Wait.Error()
			}
		}
		out = append(out, info)
	}
	return out, nil
}

func (o *Operator) jobRows(req admin.JobRef) (rows []*wire.Job) {
	o.cfg.State.View(func(st *state.Reader) {
		switch {
		case req.Job == 0:
			rows = st.Jobs(limitOrAll(req.Limit))
		case st.Job(req.Job) != nil:
			rows = []*wire.Job{st.Job(req.Job)}
		}
	})
	return rows
}

func (o *Operator) jobInfo(j *wire.Job) admin.JobInfo {
	info := admin.JobInfo{
		Job: j.GetId(), Cell: o.cells.ownName(), Kind: "rebalance", State: jobState(j.GetState()), Priority: j.GetPriority(), By: j.GetBy(),
		Placement:  director.PolicyName(j.GetPlacement()),
		MaxPauseUS: int64(j.GetPace().GetMaxPauseUs()), Rate: j.GetPace().GetRate(), Concurrency: j.GetPace().GetConcurrency(),
		At: time.UnixMicro(j.GetWallUs()).UTC(), Planned: j.GetPlanned(), Moved: j.GetMoved(), Aborted: j.GetAborted(),
		Failed: j.GetFailed(), Reason: j.GetReason(),
		PauseUS: admin.Quantiles{
			P50: int64(wire.PauseQuantile(j, 0.5)), P99: int64(wire.PauseQuantile(j, 0.99)), Max: int64(j.GetPauseMaxUs()),
		},
	}
	if j.GetCode() != wire.Code_OK {
		info.Code = j.GetCode().Label()
	}
	var now uint64
	o.cfg.State.View(func(st *state.Reader) {
		now = st.TimeUS()
		info.Remaining = remainingSessions(j, st.Counts().Owned[j.GetWorker()])
	})
	end := j.GetEndedUs()
	if end == 0 {
		end = max(now, o.cfg.Group.LogTimeUS())
	}
	info.TookUS = int64(end - min(j.GetBegunUs(), end))
	if j.GetKind() == wire.JobKind_JOB_KIND_DRAIN {
		info.Kind, info.Node = "drain", o.cfg.Roster.WorkerName(j.GetWorker())
	}
	return info
}

// remainingSessions returns how many sessions a job still has to move, or had to when it
// ended. owned is how many the drained node owns now, which may include sessions opened after
// the drain.
func remainingSessions(j *wire.Job, owned int) int {
	switch {
	case j.GetState() == wire.JobState_JOB_STATE_DONE:
		return 0
	case j.GetKind() == wire.JobKind_JOB_KIND_DRAIN && j.GetEndedUs() == 0:
		return owned
	}
	return int(j.GetPlanned() - min(j.GetPlanned(), j.GetMoved()))
}

func jobState(s wire.JobState) string {
	switch s {
	case wire.JobState_JOB_STATE_RUNNING:
		return "running"
	case wire.JobState_JOB_STATE_PAUSED:
		return "paused"
	case wire.JobState_JOB_STATE_CANCELLED:
		return "cancelled"
	case wire.JobState_JOB_STATE_DONE:
		return "done"
	case wire.JobState_JOB_STATE_FAILED:
		return "failed"
	}
	return "unknown"
}

// paceProto returns p in the format of the log, or nil if no bound is set.
func paceProto(p admin.PaceOptions) *wire.Pace {
	if p.MaxPauseUS <= 0 && p.Rate == 0 && p.Concurrency == 0 {
		return nil
	}
	return &wire.Pace{MaxPauseUs: uint64(max(p.MaxPauseUS, 0)), Rate: p.Rate, Concurrency: p.Concurrency}
}
