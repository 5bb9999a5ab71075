package migrate

import (
	"fmt"

	"github.com/baton-cluster/baton/internal/wire"
)

// State is the state of a move. The comment of Move explains what happens in each state. The transitions are:
//
//	from                 on           next
//	Idle                 Requested    Initiating
//	Initiating           Checked      WaitingConfirmation
//	Initiating           Refused      Failed
//	WaitingConfirmation  Accepted     Preparing
//	WaitingConfirmation  Refused      Failed
//	Preparing            Refused      Failed
//	Preparing            Prepared     CapturingState
//	Preparing            RolledBack   Aborted
//	Preparing            Pivoted      Verifying
//	Preparing            Forgotten    Failed
//	CapturingState       Captured     TransferringState
//	CapturingState       RolledBack   Aborted
//	CapturingState       Pivoted      Verifying
//	CapturingState       Forgotten    Failed
//	TransferringState    Transferred  Pivoting
//	TransferringState    RolledBack   Aborted
//	TransferringState    Pivoted      Verifying
//	TransferringState    Forgotten    Failed
//	Pivoting             Pivoted      Verifying
//	Pivoting             RolledBack   Aborted
//	Pivoting             Forgotten    Failed
//	Verifying            Verified     Completing
//	Completing           Ended        Completed
//
// Completed, Aborted and Failed are final. Aborted means that BeginMigration was
// committed and then undone by another commit. Failed means that BeginMigration was
// never committed, or that the log dropped the migration's record before this director
// learned the outcome. TestNextMatchesDoc parses this comment and compares it with the
// table.
type State uint8

const (
	Idle State = iota
	Initiating
	WaitingConfirmation
	Preparing
	CapturingState
	TransferringState
	Pivoting
	Verifying
	Completing
	Completed
	Aborted
	Failed
	stateCount
)

// Event triggers a transition from one State to the next.
type Event uint8

const (
	Requested   Event = iota // the move was requested
	Checked                  // session, source and target exist and are valid
	Accepted                 // source, target and application confirmed the move
	Refused                  // the move never began: nothing was committed
	Prepared                 // BeginMigration is committed and the clients have reached the target
	Captured                 // the source froze the session and captured its state
	Transferred              // the target has the sealed snapshot
	Pivoted                  // CommitPivot is committed
	Verified                 // the new owner is recorded in the log
	Ended                    // EndMigration is committed
	RolledBack               // the log records the migration as aborted
	Forgotten                // the log dropped the record; the outcome is unknown
	eventCount
)

var stateNames = [stateCount]string{
	Idle:                "Idle",
	Initiating:          "Initiating",
	WaitingConfirmation: "WaitingConfirmation",
	Preparing:           "Preparing",
	CapturingState:      "CapturingState",
	TransferringState:   "TransferringState",
	Pivoting:            "Pivoting",
	Verifying:           "Verifying",
	Completing:          "Completing",
	Completed:           "Completed",
	Aborted:             "Aborted",
	Failed:              "Failed",
}

var eventNames = [eventCount]string{
	Requested:   "Requested",
	Checked:     "Checked",
	Accepted:    "Accepted",
	Refused:     "Refused",
	Prepared:    "Prepared",
	Captured:    "Captured",
	Transferred: "Transferred",
	Pivoted:     "Pivoted",
	Verified:    "Verified",
	Ended:       "Ended",
	RolledBack:  "RolledBack",
	Forgotten:   "Forgotten",
}

// none marks an invalid transition in the table of transitions. The zero value cannot do that, because it is the state
// Idle.
const none = stateCount

// transitions is the transition table. Unlisted transitions are invalid.
var transitions = buildTransitions([]transition{
	{Idle, Requested, Initiating},
	{Initiating, Checked, WaitingConfirmation},
	{Initiating, Refused, Failed},
	{WaitingConfirmation, Accepted, Preparing},
	{WaitingConfirmation, Refused, Failed},
	{Preparing, Refused, Failed},
	{Preparing, Prepared, CapturingState},
	{Preparing, RolledBack, Aborted},
	{Preparing, Pivoted, Verifying},
	{Preparing, Forgotten, Failed},
	{CapturingState, Captured, TransferringState},
	{CapturingState, RolledBack, Aborted},
	{CapturingState, Pivoted, Verifying},
	{CapturingState, Forgotten, Failed},
	{TransferringState, Transferred, Pivoting},
	{TransferringState, RolledBack, Aborted},
	{TransferringState, Pivoted, Verifying},
	{TransferringState, Forgotten, Failed},
	{Pivoting, Pivoted, Verifying},
	{Pivoting, RolledBack, Aborted},
	{Pivoting, Forgotten, Failed},
	{Verifying, Verified, Completing},
	{Completing, Ended, Completed},
})

type transition struct {
	from State
	on   Event
	next State
}

func buildTransitions(rows []transition) (table [stateCount][eventCount]State) {
	for s := range table {
		for e := range table[s] {
			table[s][e] = none
		}
	}
	for _, r := range rows {
		table[r.from][r.on] = r.next
	}
	return table
}

// NextState returns the state that follows s on the given event. For an invalid transition
// it returns s and an INTERNAL error.
func NextState(s State, on Event) (State, error) {
	if s >= stateCount || on >= eventCount || transitions[s][on] == none {
		return s, wire.Errorf(wire.Code_INTERNAL, "invalid event %v for a migration in state %v", on, s)
	}
	return transitions[s][on], nil
}

// IsTerminal reports whether s is final.
func (s State) IsTerminal() bool { return s == Completed || s == Aborted || s == Failed }

// String returns the state's name as printed in reports and on the command line.
func (s State) String() string {
	if s < stateCount {
		return stateNames[s]
	}
	return fmt.Sprintf("State(%d)", uint8(s))
}

// MarshalText makes a State print as its name in JSON.
func (s State) MarshalText() ([]byte, error) { return []byte(s.String()), nil }

// UnmarshalText parses a state's name.
func (s *State) UnmarshalText(text []byte) error {
	for i, n := range stateNames {
		if n == string(text) {
			*s = State(i)
			return nil
		}
	}
	return wire.Errorf(wire.Code_BAD_REQUEST, "invalid migration state %q", text)
}

// String returns the event's name.
func (e Event) String() string {
	if e < eventCount {
		return eventNames[e]
	}
	return fmt.Sprintf("Event(%d)", uint8(e))
}

// StateOf maps a migration's phase in the log to a State, for callers that did not run the move. The log has fewer
// phases than a move has states, so StateOf returns the earliest possible state: Preparing for a begun migration, and
// Verifying for a pivoted migration.
func StateOf(p wire.Phase) State {
	switch p {
	case wire.Phase_PHASE_BEGUN:
		return Preparing
	case wire.Phase_PHASE_PIVOTED:
		return Verifying
	case wire.Phase_PHASE_COMPLETED:
		return Completed
	case wire.Phase_PHASE_ABORTED:
		return Aborted
	case wire.Phase_PHASE_FAILED:
		return Failed
	}
	return Idle
}
