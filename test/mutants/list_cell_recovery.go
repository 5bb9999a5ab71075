package mutants

func init() { All = append(All, cellRecovery...) }

// cellRecovery takes out the rules of the invariants C10 and C12 in internal/leader/cells/DESIGN.md.
var cellRecovery = []Mutant{
	{
		Name: "c10-keeps-given-slots", Fault: "a restored cell keeps slots that it gave away", Package: "store", Tests: "TestRestoredCells",
		Edits: []Edit{{
			"store/cell_recovery.go", "range withoutSlots(r.GetSlots(), r.GetOutgoing()) {\n",
			"range withoutSlots(r.GetSlots(), r.GetOutgoing()) {\n\t\t\tif p == reports[len(reports)-1] {\n\t\t\t\tclear(claims[run.GetFirst():][:run.GetCount()])\n\t\t\t}\n",
		}},
	},
	{
		Name: "c10-keeps-given-sessions", Fault: "a restored cell keeps the sessions of slots that it gave away", Package: "store", Tests: "TestRestoredCells",
		Edits: []Edit{{"store/cell_recovery.go", "if isForeign(s.ID) {", "if false {"}},
	},
	{
		Name: "c10-all-at-once", Fault: "two restored cells take the same unclaimed slots", Package: "store", Tests: "TestRestoredCellsTakeTurns",
		Edits: []Edit{{"store/state/cell_recovery.go", "p.GetUnreconciled() && m.GetId() < c.ID()", "false"}},
	},
	{
		Name: "c10-old-batch-numbers", Fault: "a restored cell's messages are taken for repeats", Package: "store", Tests: "TestRestoredCellRestartsItsLinks",
		Edits: []Edit{{"store/cell_recovery.go", "l.Sent, l.Batch, l.Expected = base,", "l.Sent, l.Batch, l.Expected = l.Sent,"}},
	},
	{
		Name: "c10-serves-clients", Fault: "a recovering cell judges clients by its backup", Package: "test/sim", Tests: "TestCellIsRestored",
		Edits: []Edit{{"internal/node/access/authorize.go", "err = s.Cells().CheckServing()", "_ = s"}, {"internal/leader/cells/client.go", "err = cells.CheckServing()", "_ = cells"}},
	},
	{
		Name: "c10-old-revocations", Fault: "a restored cell serves before it has the revocations since its backup", Package: "store", Tests: "TestRecoveryWaitsForRevocations",
		Edits: []Edit{{"store/cell_recovery.go", ", !cells.HasRevocationsOfRoster():", ":"}},
	},
	{
		Name: "c12-receipts-stay", Fault: "a message between two healthy cells runs twice after a third is restored", Package: "test/sim", Tests: "TestCellIsRestored",
		Edits: []Edit{{"store/parcel.go", "\tpublishReceipts(tx, s.ID)\n", ""}},
	},
}
