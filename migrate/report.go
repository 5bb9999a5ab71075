package migrate

import (
	"time"

	"github.com/baton-cluster/baton/internal/wire"
)

// Report describes the progress or outcome of one migration.
type Report struct {
	Migration uint64 `json:"migration"` // id of the migration; 0 if it has not begun
	Session   string `json:"session"`
	// Sessions is 0 for the move of one session. For a batch of sessions it is how many may move, and after the pivot
	// how many have moved.
	Sessions uint32 `json:"sessions,omitempty"`
	State    State  `json:"state"`
	From     string `json:"from"` // From and To are worker ids
	To       string `json:"to"`
	Epoch    uint64 `json:"epoch"` // the new epoch; 0 before the pivot
	PauseUS  uint64 `json:"pause_us"`
	Parts    Parts  `json:"parts"`
	// Connections describes the connections that the session's clients had to the source. It is empty until the source
	// has reported the transfer.
	Connections []*wire.Connection `json:"-"`
	Reason      wire.Reason        `json:"-"`
	Priority    uint32             `json:"priority"`
	By          string             `json:"by"`
	Metadata    []*wire.Label      `json:"-"`
	Why         string             `json:"why,omitempty"` // why the move failed, was aborted or is deferred
	Steps       []Step             `json:"steps"`
}

// Parts splits the time for which a move has paused its session into phases, in microseconds, as measured by source and
// target.
type Parts struct {
	FreezeUS   uint64 `json:"freeze_us"`   // time to finish running handlers and capture live state
	TransferUS uint64 `json:"transfer_us"` // time to seal the snapshot and send it to the target
	CommitUS   uint64 `json:"commit_us"`   // time to commit the pivot
}

// Step is one state that a migration entered.
type Step struct {
	State State `json:"state"`
	// At is when the state was entered: RFC 3339, on the director's wall clock.
	At string `json:"at"`
	// TookUS is the time spent in the state, in microseconds. For the current state of
	// a running migration it is the time so far.
	TookUS int64 `json:"took_us"`
}

// Report returns the current report of the move. now and wall are the present time, on the monotonic clock that Step
// uses and on the wall clock. Report needs both to date the steps.
func (h *Move) Report(now time.Duration, wall time.Time) Report {
	r := Report{
		Migration:   h.m.GetId(),
		Session:     h.p.Request.Session,
		Sessions:    h.m.GetSessions(),
		State:       h.state,
		To:          h.p.Request.Target,
		Epoch:       h.epoch,
		PauseUS:     h.pauseUS,
		Parts:       h.parts,
		Connections: h.conns,
		Reason:      h.p.Request.Reason,
		Priority:    h.p.Request.Priority,
		By:          h.p.Request.By,

		Metadata: h.p.Request.Metadata,
	}
	if h.plan != nil {
		r.From, r.To = h.plan.Source.GetWorker(), h.plan.Target.GetWorker()
	}
	if h.deferral != nil && h.confirmRetryAt != 0 {
		r.Why = h.deferral.Error()
	}
	if h.err != nil {
		r.Why = h.err.Error()
	}
	for i, p := range h.history {
		end := now
		if i+1 < len(h.history) {
			end = h.history[i+1].At
		} else if h.state.IsTerminal() {
			end = p.At
		}
		r.Steps = append(r.Steps, Step{
			State:  p.State,
			At:     wall.Add(p.At - now).UTC().Format(time.RFC3339Nano),
			TookUS: max(end-p.At, 0).Microseconds(),
		})
	}
	return r
}
