package archiver

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/wire"
)

const (
	// monitorEvery is how often the leader looks at its failures and at the archive's clock.
	monitorEvery = 5 * time.Second
	// handOverAfter is how long the leader's uploads fail before it looks for a voter that reaches the target. It is also the
	// pause between two searches.
	handOverAfter = 20 * time.Second
)

// monitor does the leader's work that must not wait for the target. It makes the archive's clock follow a step that has
// lasted, and gives up the leadership if only other voters can write to the target.
type monitor struct {
	cfg *Config
	// problem returns why the leader's last upload or inspection has failed, or "".
	problem func(*wire.BackupPolicy) string
	// probe tests whether this node can write to the target.
	probe func(context.Context) error

	// failingSince is the time of the node's clock at which the present series of failures was noticed, or nil.
	failingSince atomic.Pointer[time.Duration]
}

func (m *monitor) run(term context.Context) {
	defer m.failingSince.Store(nil)
	var searchAt time.Duration
	for env.Sleep(term, m.cfg.Clock, monitorEvery) == nil {
		v := m.cfg.view()
		if v.mayFollowClocks {
			_ = m.cfg.note(
				term,
				v,
				&wire.NoteArchive{Kind: &wire.NoteArchive_FollowClocks{FollowClocks: true}},
			) // the next round repeats it
		}
		if v.progress == nil || m.problem(v.policy) == "" {
			m.failingSince.Store(nil)
			continue
		}
		m.failingSince.CompareAndSwap(nil, new(m.cfg.Clock.Now()))
		if m.failingFor() >= handOverAfter && m.cfg.Clock.Now() >= searchAt {
			m.handOver(term)
			searchAt = m.cfg.Clock.Now() + handOverAfter
		}
	}
}

// failingFor returns how long the leader's attempts have been failing, or 0.
func (m *monitor) failingFor() time.Duration {
	if since := m.failingSince.Load(); since != nil {
		return m.cfg.Clock.Now() - *since
	}
	return 0
}

// handOver gives the leadership to a voter that passes a probe, if this node fails the same probe. A fault that no probe
// shows, such as a full bucket, would only send the leadership round.
func (m *monitor) handOver(ctx context.Context) {
	cause := m.probe(ctx)
	if cause == nil {
		return
	}
	for _, voter := range m.cfg.Voters.Others() {
		if m.cfg.Voters.Probe(ctx, voter) != nil {
			continue
		}
		m.cfg.Logger.Warn("handing the leadership to a voter that can write the backup", "to", voter, "err", cause)
		if m.cfg.Voters.TransferLeadershipTo(ctx, voter) == nil {
			return
		}
	}
}
