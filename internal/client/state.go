package client

// state is the relation of a session to its owner. It has three aspects, see
// stateTraits: whether a stream to the owner exists, whether a lookup runs, and
// whether the owner is frozen for a move.
type state uint8

const (
	stateConnecting     state = iota // the session has never been attached
	stateServing                     // requests go to the owner
	stateDoubting                    // requests go to the owner, which seems lost; a lookup runs
	stateLost                        // the stream to the owner is gone; requests wait for the lookup
	stateFrozen                      // the owner is frozen; requests go to the move's target
	stateFrozenDoubting              // like stateFrozen, but the move is late; a lookup runs
	stateFrozenLost                  // like stateFrozen, but the stream to the owner is gone; a lookup runs
	stateEnded                       // the session has ended for this client
	stateCount
	anyState // in transitions: any state but stateEnded
)

// event triggers a transition from one state to the next.
type event uint8

const (
	eventAttached  event = iota // a node sent Attached, on any route
	eventDoubted                // the owner timed out or refused a request, or the successor reported another owner
	eventConfirmed              // the owner responded during the lookup, or proved to be merely slow
	eventLost                   // the stream to the owner broke or was ended
	eventFrozen                 // the owner sent Frozen
	eventUnfrozen               // the owner sent Unfrozen: the move was aborted
	eventEnded                  // a final error arrived, or the application left
	eventCount
)

// transitions is the state table. An event that is not listed for a state is
// ignored in that state. TestStateTableMatchesDesign compares the table with
// DESIGN.md.
var transitions = []struct {
	from state
	on   event
	next state
}{
	{anyState, eventAttached, stateServing},
	{anyState, eventEnded, stateEnded},
	{stateServing, eventDoubted, stateDoubting},
	{stateServing, eventLost, stateLost},
	{stateServing, eventFrozen, stateFrozen},
	{stateDoubting, eventConfirmed, stateServing},
	{stateDoubting, eventLost, stateLost},
	{stateDoubting, eventFrozen, stateFrozenDoubting},
	{stateFrozen, eventDoubted, stateFrozenDoubting},
	{stateFrozen, eventLost, stateFrozenLost},
	{stateFrozen, eventUnfrozen, stateServing},
	{stateFrozenDoubting, eventConfirmed, stateFrozen},
	{stateFrozenDoubting, eventLost, stateFrozenLost},
	{stateFrozenDoubting, eventUnfrozen, stateDoubting},
}

// stateTraits lists the conditions that hold in each state.
var stateTraits = [stateCount]struct{ hasOwner, searching, frozen bool }{
	stateConnecting:     {searching: true},
	stateServing:        {hasOwner: true},
	stateDoubting:       {hasOwner: true, searching: true},
	stateLost:           {searching: true},
	stateFrozen:         {hasOwner: true, frozen: true},
	stateFrozenDoubting: {hasOwner: true, searching: true, frozen: true},
	stateFrozenLost:     {searching: true, frozen: true},
}

// apply makes the transition for e. It returns false, and leaves s unchanged,
// if the table has none.
func (s *state) apply(e event) bool {
	for _, t := range transitions {
		if t.on == e && (t.from == *s || t.from == anyState && *s != stateEnded) {
			*s = t.next
			return true
		}
	}
	return false
}

// hasOwner reports whether a serving route exists.
func (s state) hasOwner() bool { return stateTraits[s].hasOwner }

// searching reports whether a lookup runs.
func (s state) searching() bool { return stateTraits[s].searching }

// frozen reports whether requests go to a move's target instead of the owner.
func (s state) frozen() bool { return stateTraits[s].frozen }

// wasAttached reports whether the session has been attached at least once.
func (s state) wasAttached() bool { return s != stateConnecting }
