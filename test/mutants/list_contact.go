package mutants

func init() { All = append(All, contactRules...) }

// contactRules are faults that the simulation's demand for service (P11) must find.
var contactRules = []Mutant{
	{
		Name: "cut-off-node-keeps-sessions", Fault: "a node that no leader can dial goes on renewing its lease", Storm: "closed-port",
		Edits: []Edit{{"internal/raft/contact/contact.go", "CutOff: t.strikes >= strikesMax || t.starvedRounds >= starvedRoundsMax}", "CutOff: false}"}},
	},
	{
		Name: "undialable-leader-stays", Fault: "a leader that nobody can dial keeps its office", Storm: "closed-port",
		Edits: []Edit{{"internal/raft/contact/contact.go", "if t.addStrike(t.facts.Term) >= strikesMax {", "if false {"}},
	},
}
