package mutants

func init() { All = append(All, itemCopies...) }

// itemCopies takes out the rules by which the items of a large session reach another cell (D8).
var itemCopies = []Mutant{
	{
		Name: "import-any-copy", Fault: "a session arrives with copied items that lack a change", Package: "store", Tests: "TestImportNeedsAllCopiedItems",
		Edits: []Edit{{"store/state/parcels.go", "slices.IndexFunc(unused, want.HasSameRows)", "slices.IndexFunc(unused, func(*table.Space) bool { return true })"}},
	},
	{
		Name: "staged-items-stay", Fault: "copied items stay after a handoff that has ended without their session", Package: "store", Tests: "TestHandoffEndsWithoutTheCopiedSession",
		Edits: []Edit{{"store/state/parcels.go", "func(s *stagedItems) bool { return s.number < arrivals }", "func(s *stagedItems) bool { return false }"}},
	},
	{
		Name: "late-piece", Fault: "a delayed piece replaces later items", Package: "store", Tests: "TestRandomCopiesOfItems",
		Edits: []Edit{{"store/parcel.go", "case slices.ContainsFunc(c.GetPieces(), cells.HasLaterPiece):", "case false:"}},
	},
	{
		Name: "piece-settles-later-change", Fault: "a piece counts as having a change that came after it", Package: "store", Tests: "TestRandomCopiesOfItems",
		Edits: []Edit{{"store/state/item_copy.go", "if v.position <= c.GetPosition() {", "if true {"}},
	},
	{
		Name: "writer-outruns-copy", Fault: "a writer is not slowed, and the copy of its items never completes", Package: "store", Tests: "TestCopySlowsItsWriterWhileItMakesProgress",
		Edits: []Edit{{"store/collection.go", "if len(changes) > 0 && tx.WaitsForCopy(s.ID) {", "if false {"}},
	},
}
