package group

import (
	"errors"
	"strings"
	"testing"
)

func TestPlanVoteMove(t *testing.T) {
	// A server's first letter is its zone, and x is none. The first voter leads.
	for _, c := range []struct {
		name, voters, spares string
		wanted               int
		want                 voteMove
	}{
		{"spread", "a1 b1 c1", "a2 d1", 3, voteMove{}},
		{"the leader keeps its vote", "a1 a2 b1", "b2 c1", 3, voteMove{"a2", "c1"}},
		{"two zones", "a1 a2 b1", "b2", 3, voteMove{}},
		{"five voters", "b1 a1 a2 a3 c1", "a4 c2", 5, voteMove{"a1", "c2"}},
		{"no zones", "x1 x2 x3", "c1", 3, voteMove{}},
		{"a spare without a zone", "a1 a2 b1", "x1", 3, voteMove{}},
		{"a voter is down", "a1 a2 b-down", "c1", 3, voteMove{}},
		{"no spare is ready", "a1 a2 b1", "c-down c-late c-unwilling", 3, voteMove{}},
		{"an interrupted move", "b1 a1 a2 c1", "d1", 3, voteMove{from: "a1"}},
		{"four voters in one zone", "a1 a2 a3 a4", "", 3, voteMove{}},
	} {
		var servers []statusResponse
		for id := range strings.FieldsSeq(c.voters + " " + c.spares) {
			s := statusResponse{Server: Server{ID: id, Voter: strings.Contains(c.voters, id)}, zone: strings.Trim(id[:1], "x")}
			s.willing = true
			switch id[1:] {
			case "-down":
				s.err = errors.New("unreachable")
			case "-late":
				s.behind = promoteBehindMax + 1
			case "-unwilling":
				s.willing = false
			}
			servers = append(servers, s)
		}
		if got, ok := planVoteMove(servers, servers[0].ID, c.wanted); ok != (c.want != voteMove{}) || ok && got != c.want {
			t.Errorf("%s: %+v, %v, want %+v", c.name, got, ok, c.want)
		}
	}
}
