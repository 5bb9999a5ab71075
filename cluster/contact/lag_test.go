package contact

import (
	"slices"
	"testing"
	"time"
)

func TestVerdictsOnLag(t *testing.T) {
	// In a phase, the leader applies one entry in each round, and the voters b and c and the non-voter d fall so many
	// rounds behind.
	type phase struct {
		rounds int
		behind [3]uint64
		want   [3]Lag
	}
	for name, phases := range map[string][]phase{
		"all keep up":           {{40, [3]uint64{0, 2, 1}, [3]Lag{}}},
		"a short stall":         {{latePings + lateCountMax, [3]uint64{0, 20, 0}, [3]Lag{}}},
		"one voter":             {{8, [3]uint64{1, 5, 1}, [3]Lag{0, Behind, 0}}},
		"a non-voter":           {{8, [3]uint64{1, 1, 5}, [3]Lag{0, 0, Behind}}},
		"all alike":             {{40, [3]uint64{6, 6, 6}, [3]Lag{}}},
		"no majority is prompt": {{40, [3]uint64{6, 12, 30}, [3]Lag{}}},
		"the majority needs it": {{20, [3]uint64{0, 20, 0}, [3]Lag{0, FarBehind, 0}}, {12, [3]uint64{30, 20, 0}, [3]Lag{}}},
		"a verdict ends only late": {
			{20, [3]uint64{0, 20, 0}, [3]Lag{0, FarBehind, 0}},
			{20, [3]uint64{0, 5, 0}, [3]Lag{0, FarBehind, 0}},
			{7, [3]uint64{}, [3]Lag{0, FarBehind, 0}},
			{1, [3]uint64{}, [3]Lag{}},
		},
	} {
		table := lagTable{round: time.Second}
		facts := Facts{Leader: "a", Voters: []string{"a", "b", "c"}}
		applied := uint64(100)
		others := []string{"b", "c", "d"}
		for n, p := range slices.Insert(phases, 0, phase{rounds: 20}) {
			for range p.rounds {
				applied++
				for i, id := range others {
					table.receivePing(Ping{From: id, Applied: applied - p.behind[i]}, applied)
				}
				table.beginRound(facts, true)
			}
			for i, id := range others {
				if got := table.replicas[id].lag; got != p.want[i] {
					t.Errorf("%s, phase %d: %s has the verdict %d, want %d", name, n, id, got, p.want[i])
				}
			}
		}
	}
}

func TestVerdictOnLagEndsWithARestart(t *testing.T) {
	const end = 100
	for isNew, want := range map[bool]Lag{false: FarBehind, true: 0} {
		table := lagTable{round: time.Second}
		for index := range uint64(end) {
			table.beginRound(Facts{Leader: "a", Voters: []string{"a", "b", "c"}}, true)
			table.receivePing(Ping{From: "b", Applied: index}, index)
			table.receivePing(Ping{From: "c"}, index)
		}
		if got := table.receivePing(Ping{From: "c", Applied: end, IsNew: isNew}, end); got != want {
			t.Errorf("new process %v: got the verdict %d, want %d", isNew, got, want)
		}
	}
}
