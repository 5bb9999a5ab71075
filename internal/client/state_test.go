package client

import (
	"os"
	"strings"
	"testing"
	"time"

	"github.com/baton-cluster/baton/internal/wire"
)

// TestStateTableMatchesDesign compares every cell of the state table with DESIGN.md.
func TestStateTableMatchesDesign(t *testing.T) {
	states := [stateCount]string{
		stateConnecting: "Connecting", stateServing: "Serving", stateDoubting: "Doubting", stateLost: "Lost",
		stateFrozen: "Frozen", stateFrozenDoubting: "FrozenDoubting", stateFrozenLost: "FrozenLost", stateEnded: "Ended",
	}
	events := [eventCount]string{
		eventAttached: "Attached", eventDoubted: "Doubted", eventConfirmed: "Confirmed", eventLost: "Lost",
		eventFrozen: "Frozen", eventUnfrozen: "Unfrozen", eventEnded: "Ended",
	}
	want := "| state | " + strings.Join(events[:], " | ") + " |\n" + strings.Repeat("|---", len(events)+1) + "|\n"
	for from := range stateCount {
		want += "| " + states[from] + " |"
		for e := range eventCount {
			cell := "-"
			if s := from; s.apply(e) {
				cell = states[s]
			} else if s != from {
				t.Errorf("the ignored event %s changed state %s", events[e], states[from])
			}
			want += " " + cell + " |"
		}
		want += "\n"
	}
	design, err := os.ReadFile("DESIGN.md")
	if err != nil {
		t.Fatal(err)
	}
	if !strings.Contains(string(design), want) {
		t.Errorf("DESIGN.md lacks this table:\n%s", want)
	}
}

// checkState fails unless the machine's routes and lookup agree with its state.
func checkState(t *testing.T, m *sessionMachine) {
	t.Helper()
	if m.state.hasOwner() != (m.serving != nil) || (m.state == stateEnded) != (m.ended != nil) ||
		!m.state.searching() && m.lookup != (lookup{}) {
		t.Fatalf("state %d with serving route %v, lookup %+v, end %v", m.state, m.serving, m.lookup, m.ended)
	}
}

// TestStatesOfALateMove follows a session whose move stalls and whose owner then dies.
func TestStatesOfALateMove(t *testing.T) {
	s := attached(t)
	for i, step := range []struct {
		do   func()
		want state
	}{
		{func() { s.frame(1, frozenFrame(7)) }, stateFrozen},
		{func() { s.pass(time.Second) }, stateFrozenDoubting},
		{func() { s.frame(1, unfrozenFrame(7)) }, stateDoubting},
		{func() { s.lost(1) }, stateLost},
		{func() { s.opened(2); s.frame(2, attachedFrame("b", 6)) }, stateServing},
		{func() { s.frame(2, byeFrame(wire.Code_SESSION_CLOSED)) }, stateEnded},
	} {
		step.do()
		if s.m.state != step.want {
			t.Fatalf("step %d: state %d, want %d", i, s.m.state, step.want)
		}
	}
}
