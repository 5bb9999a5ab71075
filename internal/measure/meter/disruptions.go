package meter

import (
	"cmp"
	"slices"
	"time"

	"github.com/baton-cluster/baton/internal/measure/histogram"
)

// The reasons why a handler is cut off.
const (
	Shutdown      = "shutdown"
	OwnershipLost = "ownership_lost"
	TimeLimit     = "time_limit"
)

// cutOffsMax bounds the listed handlers of one interval for each reason. Clients can cause
// timeouts at will, so these have a low limit of their own.
var cutOffsMax = map[string]uint64{Shutdown: 200, OwnershipLost: 200, TimeLimit: 5}

const (
	// pausesMax bounds the listed pauses of one interval.
	pausesMax = 5
	// PauseMax is the longest pause that is recorded. Longer pauses count as PauseMax.
	PauseMax = 10 * time.Minute
)

// Disruptions describes the events of a period that clients may have noticed. The zero value is empty.
type Disruptions struct {
	Moved        uint64              `json:"moved,omitempty"`
	MovesFailed  uint64              `json:"moves_failed,omitempty"`
	MovePauses   histogram.Durations `json:"move_pauses,omitzero"`
	ClientPauses histogram.Durations `json:"client_pauses,omitzero"`
	CutOffCounts map[string]uint64   `json:"cut_off_counts,omitempty"` // by reason
	// The lists are bounded, so they may have fewer entries than the counts.
	CutOffs []CutOff `json:"cut_offs,omitempty"`
	Pauses  []Pause  `json:"pauses,omitempty"` // longest first
}

// CutOff describes a handler that was not allowed to finish.
type CutOff struct {
	At       time.Time     `json:"at"`
	Session  string        `json:"session"`
	Identity string        `json:"identity"`
	Method   Method        `json:"method"`
	Ran      time.Duration `json:"ran"`
	Why      string        `json:"why"`
}

// Pause is the time for which a client's request waited for a stream to this node, as the client
// reported it.
type Pause struct {
	At       time.Time     `json:"at"`
	Session  string        `json:"session"`
	Identity string        `json:"identity"`
	Took     time.Duration `json:"took"`
}

// IsEmpty reports whether nothing was recorded.
func (d *Disruptions) IsEmpty() bool {
	return d.Moved+d.MovesFailed+d.ClientPauses.Count() == 0 && len(d.CutOffCounts) == 0
}

// Add adds other to d. They share no memory afterwards.
func (d *Disruptions) Add(other Disruptions) {
	d.addCounts(other)
	d.CutOffs = append(d.CutOffs, other.CutOffs...)
	for _, p := range other.Pauses {
		d.listPause(p)
	}
}

// addCounts adds everything but the lists.
func (d *Disruptions) addCounts(other Disruptions) {
	d.Moved += other.Moved
	d.MovesFailed += other.MovesFailed
	d.MovePauses.Add(other.MovePauses)
	d.ClientPauses.Add(other.ClientPauses)
	d.CutOffCounts = addCounts(d.CutOffCounts, other.CutOffCounts)
}

// listPause keeps the longest pauses, and only one for each user, so that a user who lies cannot
// displace the others.
func (d *Disruptions) listPause(p Pause) {
	switch i := slices.IndexFunc(d.Pauses, p.hasSameUser); {
	case i < 0:
		d.Pauses = append(d.Pauses, p)
	case p.Took > d.Pauses[i].Took:
		d.Pauses[i] = p
	}
	slices.SortStableFunc(d.Pauses, func(a, b Pause) int { return cmp.Compare(b.Took, a.Took) })
	d.Pauses = d.Pauses[:min(len(d.Pauses), pausesMax)]
}

// hasSameUser reports whether two pauses have the same identity or, if they are anonymous, the
// same session.
func (p Pause) hasSameUser(other Pause) bool {
	return p.Identity == other.Identity && (p.Identity != "" || p.Session == other.Session)
}

// record calls fn with the disruptions of the current interval, unless m is nil.
func (m *Meter) record(fn func(*Disruptions)) {
	if m == nil {
		return
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	fn(&m.disruptions)
}

// RecordMoves records n completed moves that paused their sessions for pause each; 0 means that
// the pause was not measured.
func (m *Meter) RecordMoves(n int, pause time.Duration) {
	m.record(func(d *Disruptions) {
		d.Moved += uint64(n)
		for i := 0; i < n && pause > 0; i++ {
			d.MovePauses.Record(pause)
		}
	})
}

// RecordFailedMove records a move that began and was aborted.
func (m *Meter) RecordFailedMove() { m.record(func(d *Disruptions) { d.MovesFailed++ }) }

// RecordCutOff records a handler that was cut off.
func (m *Meter) RecordCutOff(c CutOff) {
	m.record(func(d *Disruptions) {
		d.CutOffCounts = addCounts(d.CutOffCounts, map[string]uint64{c.Why: 1})
		if d.CutOffCounts[c.Why] <= cutOffsMax[c.Why] {
			d.CutOffs = append(d.CutOffs, c)
		}
	})
}

// RecordPause records a pause that a client has reported.
func (m *Meter) RecordPause(p Pause) {
	m.record(func(d *Disruptions) {
		d.ClientPauses.Record(p.Took)
		d.listPause(p)
	})
}
