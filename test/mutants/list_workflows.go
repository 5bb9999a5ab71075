package mutants

// workflowMutants break the rules of steps and waits.
var workflowMutants = []Mutant{
	{
		Name:      "outcome-overwritten",
		Invariant: "W1",
		Fault:     "a later outcome of a step or a wait replaces the first",
		Storm:     "crash",
		Complaint: `has seen .*, and .* has seen`,
		Edits: []Edit{
			{"worker/handler/journal.go", "\t\t\tif !former.Pending {\n", "\t\t\tif false {\n"},
			{"worker/handler/journal.go", "err != nil || !former.Pending {", "err != nil || false && !former.Pending {"},
		},
	},
	{
		Name:      "late-answer-accepted",
		Invariant: "W5",
		Fault:     "a handler that resolves a wait which has ended succeeds, and its value is dropped",
		Storm:     "crash",
		Complaint: `the task has seen a timeout, and a sender has seen|a sender has seen .*, and .* has seen`,
		Edits: []Edit{
			{
				"worker/handler/journal.go",
				"\tcase t == nil || t.GetState().GetResult() != nil:\n",
				"\tcase t == nil || t.GetState().GetResult() != nil:\n\t\treturn nil\n\tcase false:\n",
			},
			{
				"worker/handler/journal.go",
				"\terr := tx.journalOf(t.GetId()).record(key, o)\n",
				"\terr := tx.journalOf(t.GetId()).record(key, o)\n\tif err == errHasOutcome {\n\t\treturn nil\n\t}\n",
			},
		},
	},
	{
		Name:      "renamed-step-runs-again",
		Invariant: "W9",
		Fault:     "a task goes on although it has not replayed all finished steps",
		Storm:     "crash",
		Complaint: `the task has seen .*, and the task has seen`,
		Edits: []Edit{
			{"worker/task/replay.go", "\t\t\tr.expected[e.Key] = e.Order\n", ""},
		},
	},
}
