package mutants

func init() { All = append(All, restores...) }

// restores takes out the rules by which a session returns from a backup (S15).
var restores = []Mutant{
	{
		Name: "operator-ignores-lease", Fault: "an owner answers from a session that an operator has replaced", Package: "test/sim", Tests: "TestOperatorWaitsForTheLease",
		Edits: []Edit{{"internal/operator/release.go", "if st.IsValidOwner(owner) {", "if false {"}},
	},
	{
		Name: "former-owner-answers-for-id", Fault: "a query by id reads a session that has ended, after a write to the next session of that id",
		Package: "test/sim", Tests: "TestReopenedIDIsNotReadAtTheFormerOwner",
		Edits: []Edit{{"internal/worker/node_query.go", "if q.mayHaveEnded(rd.act) {", "if false {"}},
	},
	{
		Name: "restore-ignores-owner", Fault: "a restored session can get an owner while the replaced one is served", Package: "store", Tests: "TestRestoreReplacesOnlyTheSessionThatItFound",
		Edits: []Edit{{"store/restore.go", "owner = old.Owner", "owner = state.Owner{}"}},
	},
	{
		Name: "late-restore", Fault: "late copies of a restore's commands bring a closed session back", Package: "store", Tests: "TestLateRestoreRevivesNothing",
		Edits: []Edit{{"store/restore.go", "v != nil && v.Number == number {", "v != nil {"}},
	},
	{
		Name: "restore-repeats-item", Fault: "a page repeats an item of an earlier page", Package: "store", Tests: "TestRestoreRefusesMalformedPages",
		Edits: []Edit{{"store/restore.go", "if !v.Precedes(c) {", "if false {"}},
	},
}
