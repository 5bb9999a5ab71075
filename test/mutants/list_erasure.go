package mutants

func init() { All = append(All, erasure...) }

// erasure takes out what removes deleted data from the files (P10), and what keeps that from breaking other promises.
var erasure = []Mutant{
	{
		Name: "erasure-keeps-manifest", Fault: "an erasure leaves the former manifest", Package: "internal/database", Tests: "TestEraseLeavesNoTrace",
		Edits: []Edit{{"internal/database/instance.go", `if !strings.HasPrefix(f.Name, "MANIFEST-") {`, `if !strings.HasPrefix(f.Name, "none") {`}},
	},
	{
		Name: "erasure-keeps-values", Fault: "an erasure leaves deleted values in files that are mostly in use", Package: "internal/database", Tests: "TestEraseLeavesNoTrace",
		Edits: []Edit{{"internal/database/compaction.go", `for unused := first; unused > 0; {`, `for unused := first; unused > first; {`}},
	},
	{
		Name: "erasure-copies-all-values", Fault: "an erasure copies all values to remove a few", Package: "internal/database", Tests: "TestEraseNeedsLittleRoom",
		Edits: []Edit{{"internal/database/config.go", `if db.wantsRewrite.Load() {`, `if false {`}},
	},
	{
		Name: "erasure-copies-without-room", Fault: "an erasure copies all values, whatever room there is", Package: "internal/database", Tests: "TestEraseCopiesOnlyWhatFits",
		Edits: []Edit{{"internal/database/compaction.go", ` && c.hasRoomForAllValues()`, ``}},
	},
	{
		Name: "erasure-gives-up-on-values", Fault: "an erasure ends when new garbage keeps pebble from the old", Package: "internal/database", Tests: "TestEraseBesideNewGarbage",
		Edits: []Edit{{"internal/database/compaction.go", `s.values[uint64(id)] = true`, `s.values[uint64(id)] = false`}},
	},
	{
		Name: "erasure-ignores-views", Fault: "an erasure does not wait for older views", Package: "internal/database", Tests: "TestEraseLeavesNoTrace",
		Edits: []Edit{{"internal/database/compaction.go", `c.on.views.anyUpTo(older); {`, `c.on.views.anyUpTo(0*older); {`}},
	},
	{
		Name: "erasure-keeps-log", Fault: "an erasure counts the log as erased", Package: "cluster", Tests: "TestErasure",
		Edits: []Edit{{"cluster/group/compact.go", `	return max(files.Starts[0], 1) - 1`, `	return max(files.Starts[0], math.MaxUint64)`}},
	},
	{
		Name: "erasure-keeps-records", Fault: "the sweep leaves the replies of ended sessions", Package: "store", Tests: "TestSweepErasesEndedSessions",
		Edits: []Edit{{"store/state/erasure.go", `			Records.Put(tx, v)
`, ``}},
	},
	{
		Name: "erasure-drops-records", Fault: "the sweep removes idempotency records, so calls run twice", Package: "store", Tests: "TestSweepErasesEndedSessions",
		Edits: []Edit{{"store/state/erasure.go", `			Records.Put(tx, v)
`, `			Records.Delete(tx, v)
`}},
	},
	{
		Name: "erasure-of-open-sessions", Fault: "the sweep removes the replies of open sessions", Package: "store", Tests: "TestSweepErasesEndedSessions",
		Edits: []Edit{{"store/state/erasure.go", `return s.FirstEpoch != firstEpoch`, `return true`}},
	},
	{
		Name: "erasure-misses-reused-id", Fault: "the sweep takes a later session with the same id for the ended one", Package: "store", Tests: "TestSweepErasesEndedSessions",
		Edits: []Edit{{"store/state/erasure.go", `return s.FirstEpoch != firstEpoch`, `return false`}},
	},
	{
		Name: "erasure-of-new-replies", Fault: "the sweep removes a reply that a node may still wait for", Package: "store", Tests: "TestSweepErasesOldRepliesToNodes",
		Edits: []Edit{{"store/state/erasure.go", `case p.MadeUS+RecordLifeUS <= tx.EntryTimeUS():`, `case p.MadeUS <= tx.EntryTimeUS():`}},
	},
	{
		Name: "erasure-keeps-answers", Fault: "the sweep leaves the answers to Redis gateways", Package: "store", Tests: "TestSweepErasesAnswersOfRedis",
		Edits: []Edit{{"store/erasure.go", `tx.Keyspace().EraseAnswers(e.Begun)`, `tx.Keyspace().EraseAnswers(0)`}},
	},
}
