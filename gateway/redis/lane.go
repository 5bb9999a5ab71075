package redis

import (
	"slices"
	"sync"
	"time"

	"github.com/cespare/xxhash/v2"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/keyspace"
)

// scriptLane is a queue for the scripts of one user whose first keys hash to it. Waiting
// scripts run as a batch, in order, on one private copy of their keys (a keyspace.Draft), and
// share one write. So a flood of scripts for one key, such as a login throttle's under attack,
// does not delay the connection's other commands. The small number of lanes also bounds the
// scripts that run concurrently.
//
// A script may also use keys of other lanes: the write takes effect only if no
// key has changed since it was read. Otherwise the scripts run again.
type scriptLane struct {
	mu      sync.Mutex
	waiting []*scriptJob
	running bool

	// Owned by the lane's goroutine: the number of consecutive writes that succeeded at the first
	// attempt, and the end and duration of the last write.
	wins  int
	ended time.Time
	took  time.Duration
}

const (
	// winsMax is the number of consecutive first-attempt successes after which a lane pauses. The
	// leader's lane is the fastest and would otherwise starve scripts for the same keys on other
	// nodes.
	winsMax = 8
	// turnWrites is how long yieldToOtherNodes pauses, as a multiple of a write's duration.
	// turnMax bounds that pause.
	turnWrites = 3
	turnMax    = 100 * time.Millisecond
)

// yieldToOtherNodes pauses after winsMax consecutive writes without a conflict, so that
// scripts on other nodes can commit.
func (l *scriptLane) yieldToOtherNodes() {
	if l.wins >= winsMax {
		l.wins = 0
		time.Sleep(time.Until(l.ended.Add(min(turnWrites*l.took, turnMax))))
	}
}

// scriptsAtOnceMax bounds the scriptJobs that share one write.
const scriptsAtOnceMax = 128

func (s *scripts) laneForKeys(keys [][]byte) *scriptLane {
	if len(keys) == 0 {
		return &s.lanes[0]
	}
	return &s.lanes[xxhash.Sum64(keys[0])%uint64(len(s.lanes))]
}

// scriptJob is one connection's batch of commands that contains scripts. The
// scripts run in order, and the operations of the other commands follow them in
// the same write.
type scriptJob struct {
	calls  []*scriptCall
	others request
	result chan outcome // receives the result, with the replies to the commands that are not scripts
}

// startScripts queues scripts and then other operations to run atomically.
func (u *user) startScripts(calls []*scriptCall, others request) <-chan outcome {
	job := &scriptJob{calls, others, make(chan outcome, 1)}
	l := u.scripts.laneForKeys(calls[0].placed)
	l.mu.Lock()
	defer l.mu.Unlock()
	l.waiting = append(l.waiting, job)
	if !l.running {
		l.running = true
		go l.runQueuedJobs()
	}
	return job.result
}

func (l *scriptLane) runQueuedJobs() {
	for {
		l.yieldToOtherNodes()
		jobs := l.takeBatch()
		if len(jobs) == 0 {
			return
		}
		l.runBatch(jobs)
	}
}

// takeBatch returns the next batch of jobs. It drops jobs past their deadline, so that retries do not
// pile up while there is no leader. A job with other commands runs alone, because they may use the
// keys of another job's scripts.
func (l *scriptLane) takeBatch() []*scriptJob {
	l.mu.Lock()
	defer l.mu.Unlock()
	for now := time.Now(); len(l.waiting) > 0 && now.After(l.waiting[0].others.deadline); {
		l.waiting = l.waiting[1:]
	}
	n := min(len(l.waiting), scriptsAtOnceMax)
	if mixed := slices.IndexFunc(l.waiting[:n], func(j *scriptJob) bool { return len(j.others.ops) > 0 }); mixed >= 0 {
		n = max(mixed, 1)
	}
	jobs := l.waiting[:n:n]
	if l.waiting = l.waiting[n:]; len(l.waiting) == 0 {
		l.waiting = nil
	}
	l.running = n > 0
	return jobs
}

// runBatch runs jobs and delivers their results. If the batch is refused as a whole, each job runs
// alone.
func (l *scriptLane) runBatch(jobs []*scriptJob) {
	var calls []*scriptCall
	for _, j := range jobs {
		calls = append(calls, j.calls...)
	}
	replies, err := l.runUntilCommitted(calls, jobs[len(jobs)-1].others)
	for i, j := range jobs {
		if err != nil && len(jobs) > 1 && canRetryInParts(err) {
			l.runBatch(jobs[i : i+1])
		} else {
			j.result <- outcome{&wire.KeyAnswer{Replies: replies}, err}
		}
	}
}

// runUntilCommitted runs scripts until their write takes effect. It sets their replies, and
// returns the replies to the other operations.
func (l *scriptLane) runUntilCommitted(calls []*scriptCall, others request) ([]*wire.KeyReply, error) {
	u := calls[0].user
	for r := (request{deadline: others.deadline, patient: true}); ; l.wins = 0 {
		d, err := runScriptsOnDraft(calls, r)
		if err != nil {
			return nil, err
		}
		write := r
		if write.ops = d.Write(others.ops); len(write.ops) == 0 {
			return nil, nil
		}
		if checkSize(write.ops) != nil {
			return nil, errCommandSize
		}
		if len(others.ops) > 0 {
			write.workMax = others.workMax
		}
		began := time.Now()
		replies, err := u.runRequest(write)
		if err != nil {
			return nil, err
		}
		l.wins, l.ended, l.took = l.wins+1, time.Now(), time.Since(began)
		if replies, ok := d.StripConditionReplies(replies); ok {
			own := len(replies) - len(others.ops)
			if slices.ContainsFunc(replies[:own], func(r *wire.KeyReply) bool { return r.GetCode() == wire.Code_UNKNOWN_METHOD }) {
				return nil, wire.Errorf(wire.Code_INTERNAL, "a script ran an operation that the cluster does not have")
			}
			return replies[own:], nil
		}
		if time.Now().After(r.deadline) {
			return nil, errLate
		}
	}
}

// runScriptsOnDraft reads the scripts' keys with request r, and runs the scripts on a
// draft with copies of these keys.
func runScriptsOnDraft(calls []*scriptCall, r request) (*keyspace.Draft, error) {
	var keys [][]byte
	named := map[string]bool{}
	for _, c := range calls {
		for _, k := range c.placed {
			if !named[string(k)] {
				named[string(k)] = true
				keys = append(keys, k)
			}
		}
	}
	u := calls[0].user
	records, err := u.readRecords(keys, r)
	if err != nil {
		return nil, err
	}
	d, ok := keyspace.NewDraft(keys, records)
	if !ok {
		return nil, wire.Errorf(wire.Code_INTERNAL, "the cluster returned malformed records")
	}
	bytes := 0
	for _, c := range calls {
		u.runCPUWork(func() (work int) {
			before := d.WorkUsed()
			work = c.runAttempt(d)
			return work + int(d.WorkUsed()-before)
		})
		if bytes += len(c.reply); d.ExceededWorkLimit() || len(calls) > 1 && bytes > scriptReplyMax {
			return nil, errOverworked
		}
	}
	return d, nil
}

// readRecords reads the stored records of keys with request r.
func (u *user) readRecords(keys [][]byte, r request) ([]*wire.KeyReply, error) {
	if len(keys) == 0 {
		return nil, nil
	}
	r.ops = keyspace.ReadRecordOps(keys)
	if err := checkSize(r.ops); err != nil {
		return nil, err
	}
	records, err := u.runRequest(r)
	if err != nil {
		return nil, err
	}
	return records, errorOf(records[0])
}
