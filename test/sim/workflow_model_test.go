package sim

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/baton-cluster/baton"
)

// opKind is a thing that a workflow does under a name.
type opKind int

const (
	opStep opKind = iota
	opCommit
	opSleep
	opWait
)

const (
	// endless is the timeout of a wait that only an answer ends. If that wake-up is lost, the workflow stalls.
	endless = 30 * 24 * time.Hour
	// newNameSuffix is what a deploy appends to the name of a step.
	newNameSuffix = "-renamed"
)

// The outcomes that are neither a value nor an error.
const (
	outcomeTimeout = "a timeout"
	outcomeNone    = "no outcome" // the task has ended before
)

// op is one step or wait of a workflow, with all that the model knows of it.
type op struct {
	kind opKind
	// duration is how long a step works, or the timeout of a wait.
	duration time.Duration
	// failures is how many attempts of a step fail. A commit with failures is refused by its handler.
	failures int
	hangs    bool // the step fails by its time limit
	// isRenamed is set if the step has another name in the second version of the code.
	isRenamed bool

	run   *workflowRun
	name  string
	asked chan struct{} // closed when the task first asks for the op

	// workflowModel.mu guards the rest.
	askedAt   time.Time
	endedAt   time.Time // when the op was first known to have ended
	outcome   string    // empty while it is unknown
	witness   string    // who has first seen the outcome
	refused   []string  // the values whose senders were refused
	wasUndone bool      // a restore has taken its outcome back
}

func (o *op) String() string { return fmt.Sprintf("workflow %d, %s", o.run.id, o.name) }

// workflowRun is one task, from its start to its end.
type workflowRun struct {
	id int
	// requests are made in order. One with several ops is a group.
	requests [][]*op
	ended    chan struct{} // gets a value when the result handler runs, which may not commit
	attempts int           // guarded by workflowModel.mu
}

func (r *workflowRun) ops() []*op { return slices.Concat(r.requests...) }

// drawRequests returns a random workflow.
func drawRequests(rng *rand.Rand) (requests [][]*op) {
	within := func(d time.Duration) time.Duration { return time.Duration(rng.Int64N(int64(d))) }
	step := func() *op {
		o := &op{kind: opStep, duration: within(300 * time.Millisecond), isRenamed: rng.IntN(8) == 0}
		if rng.IntN(4) == 0 {
			o.failures = 1 + rng.IntN(workflowAttempts)
			o.hangs = rng.IntN(10) == 0
		}
		return o
	}
	for range 3 + rng.IntN(6) {
		var request []*op
		switch rng.IntN(10) {
		case 0, 1:
			request = []*op{step()}
		case 2:
			request = []*op{step(), step(), step()}
		case 3, 4:
			request = []*op{{kind: opCommit, failures: rng.IntN(6) / 5, isRenamed: rng.IntN(8) == 0}}
		case 5:
			request = []*op{{kind: opSleep, duration: within(2 * shortSleep)}}
		case 6:
			request = []*op{{kind: opWait, duration: endless}}
		default:
			request = []*op{{kind: opWait, duration: within(2 * time.Second)}}
		}
		requests = append(requests, request)
	}
	return requests
}

// workflowModel checks the rules of steps. Attempts, senders of answers and the handlers that end a task each tell it
// what they have seen of a name, and all must agree. It is safe for concurrent use.
type workflowModel struct {
	w *world

	mu     sync.Mutex
	runs   map[int]*workflowRun
	values int               // each result and each answer is a new number
	keyOf  map[string]string // idempotency keys, by run and name
	nameOf map[string]string // the inverse of keyOf
	counts map[string]int
}

func newWorkflowModel(w *world) *workflowModel {
	return &workflowModel{
		w:      w,
		runs:   map[int]*workflowRun{},
		keyOf:  map[string]string{},
		nameOf: map[string]string{},
		counts: map[string]int{},
	}
}

// newRun returns a run with a higher id than all before. All runs use the same names, so that a former task's journal
// would be replayed.
func (m *workflowModel) newRun(requests [][]*op) *workflowRun {
	m.mu.Lock()
	defer m.mu.Unlock()
	r := &workflowRun{id: len(m.runs) + 1, requests: requests, ended: make(chan struct{}, 1)}
	for i, o := range r.ops() {
		o.run = r
		o.name = fmt.Sprint("op-", i)
		o.asked = make(chan struct{})
	}
	m.runs[r.id] = r
	return r
}

func (m *workflowModel) findRun(id int) *workflowRun {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.runs[id]
}

func (m *workflowModel) newValue() int {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.values++
	return m.values
}

func (m *workflowModel) count(what string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.counts[what]++
}

func (m *workflowModel) copyCounts() map[string]int {
	m.mu.Lock()
	defer m.mu.Unlock()
	return maps.Clone(m.counts)
}

// beginAttempt reports whether an attempt runs the second version of the code. For each run, that version is deployed
// and rolled back after every two attempts, so no hold lasts long.
func (m *workflowModel) beginAttempt(r *workflowRun) (isSecondVersion bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	r.attempts++
	return r.attempts/2%2 == 1
}

// noteAsked must be called before the task asks for an op.
func (m *workflowModel) noteAsked(o *op) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if o.askedAt.IsZero() {
		o.askedAt = time.Now()
		close(o.asked)
	}
}

// beginStep checks that a step always has the same idempotency key, and no other step has it (W8). It reports whether
// the step is known to have ended, under any name.
func (m *workflowModel) beginStep(o *op, name, key string) (hasEnded bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	step := fmt.Sprint(o.run.id, "/", name)
	if former, ok := m.keyOf[step]; ok && former != key {
		m.w.violation("%v: the idempotency key was %s, and is now %s", o, former, key)
	}
	if other, ok := m.nameOf[key]; ok && other != step {
		m.w.violation("%v has the idempotency key of %s", o, other)
	}
	if o.wasUndone && m.keyOf[step] == key {
		m.counts["steps repeated after a restore"]++
	}
	m.keyOf[step] = key
	m.nameOf[key] = step
	return o.outcome != ""
}

// observe checks that a witness has seen the same outcome as all others (W1, W2, W5).
func (m *workflowModel) observe(o *op, witness, outcome string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if o.outcome == "" {
		o.outcome = outcome
		o.witness = witness
	}
	if o.outcome != outcome {
		m.w.violation("%v: %s has seen %s, and %s has seen %s", o, o.witness, o.outcome, witness, outcome)
	}
	m.checkEnded(o)
}

// observeRefusal notes that the sender of a value was told that the wait had ended.
func (m *workflowModel) observeRefusal(o *op, value string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	o.refused = append(o.refused, value)
	m.checkEnded(o)
}

// observeTooEarly notes that the sender of a value was told that the task was in another wait.
func (m *workflowModel) observeTooEarly(o *op, value string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	o.refused = append(o.refused, value)
}

// checkEnded checks that no refused answer is the outcome of an op that has ended (W5), and that no timeout is early
// (W6). m.mu is held.
func (m *workflowModel) checkEnded(o *op) {
	if o.endedAt.IsZero() {
		o.endedAt = time.Now()
	}
	if slices.Contains(o.refused, o.outcome) {
		m.w.violation("%v: %s has seen %s, whose sender was refused", o, o.witness, o.outcome)
	}
	if lasted := o.endedAt.Sub(o.askedAt); o.outcome == outcomeTimeout && lasted < m.w.earliest(o.duration) {
		m.w.violation("%v has timed out after %v instead of %v", o, lasted, o.duration)
	}
}

// lasted returns the time from the task's first request for an op until its known end, and whether it has ended.
func (m *workflowModel) lasted(o *op) (time.Duration, bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	return o.endedAt.Sub(o.askedAt), o.outcome != ""
}

// checkRecord compares what a session has committed about a run that has ended with what the others have seen.
func (m *workflowModel) checkRecord(record workflowRecord) {
	r := m.findRun(record.Run)
	switch {
	case record.IsCancelled:
		m.count("cancelled")
	case record.Error == "":
		m.count("completed")
	case record.Code == baton.CodeTaskLost && len(record.Journal) == 0: // it was no workflow yet (W12)
		m.count("lost")
	default:
		m.w.violation("workflow %d has failed: %s", r.id, record.Error)
	}
	if len(record.Leftovers) > 0 {
		m.w.violation("the journal of workflow %d has outlived its task: %v", r.id, record.Leftovers)
	}
	commits := map[string]int{}
	for _, o := range r.ops() {
		outcome := outcomeNone
		for _, name := range []string{o.name, o.name + newNameSuffix} {
			if entry, ok := record.Journal[name]; ok {
				outcome = entry.Outcome
				m.observe(o, "the journal", outcome)
				if o.kind == opCommit && entry.OK {
					commits[o.String()] = 1
				}
			}
		}
		m.observe(o, "the journal", outcome)
		if outcome == outcomeNone && !record.IsCancelled && record.Error == "" {
			m.w.violation("%v has no outcome, but its task has succeeded", o)
		}
	}
	if !maps.Equal(record.Commits, commits) {
		m.w.violation("the commits that took effect are %v, and those in the journal are %v", record.Commits, commits)
	}
}

// mark must be called before a backup begins. The returned function forgets the outcomes that were seen since, for a
// restore of that backup. The idempotency keys stay.
func (m *workflowModel) mark() (rewind func()) {
	m.mu.Lock()
	defer m.mu.Unlock()
	var open []*op
	for _, r := range m.runs {
		open = append(open, slices.DeleteFunc(r.ops(), func(o *op) bool { return o.outcome != "" })...)
	}
	return func() {
		m.mu.Lock()
		defer m.mu.Unlock()
		for _, o := range open {
			o.wasUndone = o.outcome != ""
			o.outcome = ""
			o.endedAt = time.Time{}
		}
	}
}
