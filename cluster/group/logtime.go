package group

import (
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/raft/lease"
)

// logTimeAhead bounds how far the estimate of log time runs ahead of the newest sample. A leader
// commits an entry at least every ten seconds. Without a leader, log time stops at this bound.
const logTimeAhead = 15 * time.Second

// logClock estimates log time from samples and the node's own clock. A sample
// is a log time that the leader of a term has reached. The estimate advances
// from the sample's arrival here, which is later, so it is never ahead of that
// leader's log time.
//
// A new leader continues from its estimate. Log time therefore never runs ahead of real time,
// and an election costs it the latency of one message, which is less than the election takes.
//
// A sample that was delayed does not set the estimate back, except by what the two clocks may have
// drifted apart since the sample before it.
//
// Only samples of the newest term count: an offset from an earlier term may be higher, and
// would make log time jump ahead if this node led again.
type logClock struct {
	clock   env.Clock
	machine StateMachine // decodes the log time of entries

	mu       sync.Mutex
	known    bool
	term     uint64
	newest   time.Duration // the highest sample of the term
	offset   time.Duration // log time minus the node's clock
	since    time.Duration // when newest arrived, by the node's clock
	reported time.Duration // the highest estimate of the term
}

// addSample adds a sample.
func (l *logClock) addSample(term, logTimeUS uint64) {
	sample := time.Duration(logTimeUS) * time.Microsecond
	l.mu.Lock()
	defer l.mu.Unlock()
	now := l.clock.Now()
	switch {
	case !l.known || term > l.term:
		l.known, l.term, l.reported = true, term, sample
		l.newest, l.offset, l.since = sample, sample-now, now
	case term == l.term && sample > l.newest:
		reached := l.since + l.offset + lease.ShrinkForDrift(now-l.since)
		l.newest, l.offset, l.since = sample, max(sample, reached)-now, now
	}
}

// estimate returns log time now, and the term that it belongs to. Within a term it never falls.
func (l *logClock) estimate() (term, logTimeUS uint64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.known {
		l.reported = max(l.reported, l.newest, min(l.clock.Now()+l.offset, l.newest+logTimeAhead))
	}
	return l.term, uint64(l.reported.Microseconds())
}

// EntryStored implements raftlog.Observer. Entries are sampled when they arrive, not when they are
// applied: the followers of a quiet cluster learn of a commit hundreds of milliseconds later.
// An entry that never commits is a valid sample too, as its leader had applied all earlier terms.
func (l *logClock) EntryStored(e *raft.Log) {
	if e.Type != raft.LogCommand {
		return
	}
	if us, ok := l.machine.EntryTime(e.Data); ok {
		l.addSample(e.Term, us)
	}
}

// EntriesDropped implements raftlog.Observer.
func (l *logClock) EntriesDropped(_, _ uint64) {}
