package group

import (
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/baton-cluster/baton/cluster/lease"
	"github.com/baton-cluster/baton/internal/env"
)

// logTimeAhead is how far a node's estimate of log time may advance beyond the newest log time that it has received
// from a leader. A leader commits an entry at least every ten seconds, so the estimate reaches this bound only if no
// leader is heard. The estimate then stands still.
const logTimeAhead = 15 * time.Second

// logClock estimates the leader's current log time on any node. Its inputs are samples: log times that a leader has
// stamped on an entry or sent in a response. The estimate is the newest sample plus the time that has passed on this
// node's clock since the sample arrived. A sample arrives after it was taken, so the estimate lags behind the leader's
// log time.
//
// A new leader continues from its estimate. Log time therefore never runs ahead of real time, and an election makes it
// lose only the latency of one message.
//
// A sample that was delayed does not set the estimate back, except by what the two clocks may have drifted apart since
// the sample before it.
//
// Only samples of the newest term count: an estimate from an earlier term may be higher, and would make log time jump
// ahead if this node led again.
type logClock struct {
	clock   env.Clock
	machine StateMachine // decodes the log time of entries

	mu    sync.Mutex
	known bool
	term  uint64
	// newest is the highest log time that this node has received from the leader of the term.
	newest time.Duration
	// offset is what must be added to a reading of this node's clock to estimate log time.
	offset time.Duration
	// since is the reading of this node's clock when the highest log time of the term arrived.
	since time.Duration
	// reported is the highest estimate of log time so far in this term. It keeps later estimates from falling.
	reported time.Duration
}

// addSample updates the estimate with a log time, in microseconds, that the leader of the given term has reached. It
// ignores a sample of an older term, and a sample that is not the highest of its term.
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

// estimate returns the estimated current log time in microseconds, and the term of the leader on whose timestamps the
// estimate is based. Within a term the estimate never falls. Both results are 0 before the first sample.
func (l *logClock) estimate() (term, logTimeUS uint64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.known {
		l.reported = max(l.reported, l.newest, min(l.clock.Now()+l.offset, l.newest+logTimeAhead))
	}
	return l.term, uint64(l.reported.Microseconds())
}

// EntryStored implements raftlog.Observer. It updates the estimate of log time with the timestamp of an entry that this
// node has just stored. Waiting until the entry is applied would make the estimate lag, because the followers of a
// quiet cluster learn of a commit hundreds of milliseconds later. The timestamp is valid even if the entry never
// commits, because its leader had applied all entries of earlier terms.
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
