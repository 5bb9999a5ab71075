package state

import (
	"slices"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/table"
)

// Jobs holds the jobs, which are drains and rebalances, newest first. The list of moves of a rebalance is stored
// separately, in Plans.
var Jobs = table.Declare(&table.Table[wire.Job]{
	ID: 68, Name: "jobs", Key: jobKey, Code: table.Message[wire.Job], Cached: true,
	Indexes: []*table.Index[wire.Job]{jobsByNonce, openJobs, endedJobs}, Sums: []*table.Sum[wire.Job]{jobCounts},
})

// Plans holds the planned moves of each unfinished rebalance. Its rows have only the fields Id, Plan and Targets. They
// are kept apart from Jobs because a plan is long, and the job's row is rewritten at each pivot.
var Plans = table.Declare(&table.Table[wire.Job]{
	ID: 69, Name: "plans", Key: jobKey, Code: table.Message[wire.Job], Cached: true,
	Valid: func(j *wire.Job) bool {
		return !slices.ContainsFunc(j.GetPlan(), func(m *wire.PlannedMove) bool { return int(m.GetTo()) >= len(j.GetTargets()) })
	},
})

var (
	jobsByNonce = &table.Index[wire.Job]{
		ID:  70,
		Key: func(k table.Key, j *wire.Job) table.Key { return k.Text(string(j.GetNonce())).Uint(j.GetId()) },
	}
	openJobs = &table.Index[wire.Job]{ID: 71, Key: func(k table.Key, j *wire.Job) table.Key {
		if !IsOpen(j) {
			return nil
		}
		return k.Uint(j.GetId())
	}}
	endedJobs = &table.Index[wire.Job]{ID: 72, Key: func(k table.Key, j *wire.Job) table.Key {
		if IsOpen(j) {
			return nil
		}
		return k.Uint(j.GetId())
	}}
	// jobCounts has two totals: the number of running or paused jobs, and the number of ended jobs.
	jobCounts = &table.Sum[wire.Job]{ID: 73, Term: func(k table.Key, j *wire.Job) (table.Key, table.Counts) {
		return k, table.Counts{one(IsOpen(j)), one(!IsOpen(j))}
	}}
)

func jobKey(k table.Key, j *wire.Job) table.Key { return newestFirst(k, j.GetId()) }

// IsOpen reports whether a job is running or paused. j may be nil.
func IsOpen(j *wire.Job) bool {
	return j.GetState() == wire.JobState_JOB_STATE_RUNNING || j.GetState() == wire.JobState_JOB_STATE_PAUSED
}

// Job returns a job without its plan, or nil if it is unknown or ended long ago.
func (r *Reader) Job(id uint64) *wire.Job { return Jobs.Get(r, newestFirst(table.NewKey(), id)) }

// JobByNonce returns the job whose StartJob had a nonce, or nil.
func (r *Reader) JobByNonce(nonce []byte) *wire.Job { return r.Job(idOfNonce(r, jobsByNonce, nonce)) }

// Jobs returns up to limit jobs without their plans, newest first.
func (r *Reader) Jobs(limit int) []*wire.Job { return firstRows(r, Jobs, limit) }

// OpenJobs returns the jobs that are running or paused, without their plans, by id.
func (r *Reader) OpenJobs() (list []*wire.Job) {
	for key := range openJobs.Scan(r, table.Range{}) {
		id, _ := key.CutUint()
		list = append(list, r.Job(id))
	}
	return list
}

// OpenJobCount returns the number of jobs that are running or paused.
func (r *Reader) OpenJobCount() int { return int(jobCounts.Get(r, nil)[0]) }

// PruneJobs deletes the oldest ended jobs, until at most wire.EndedJobsMax remain.
func (tx *Tx) PruneJobs() {
	for range jobCounts.Get(tx, nil)[1] - wire.EndedJobsMax {
		key, _ := endedJobs.First(tx, table.Range{})
		id, _ := key.CutUint()
		Jobs.Delete(tx, &wire.Job{Id: id})
	}
}

// PlanStep is one move of a rebalance.
type PlanStep struct {
	Session string
	Epoch   uint64
	To      *wire.Owner
}

// PlanStep returns one planned move of the rebalance with the given id. The second argument is the move's index in the
// plan. The result is false if the index is out of range or the job has ended.
func (r *Reader) PlanStep(id uint64, place int) (PlanStep, bool) {
	j := Plans.Get(r, newestFirst(table.NewKey(), id))
	if place < 0 || place >= len(j.GetPlan()) {
		return PlanStep{}, false
	}
	m := j.GetPlan()[place]
	return PlanStep{m.GetSession(), m.GetEpoch(), j.GetTargets()[m.GetTo()]}, true
}
