package mutants

func init() { All = append(All, collections...) }

// collections holds the mutants of lists and maps: D5, D9, and the store's rules.
var collections = []Mutant{
	{
		Name: "items-ahead-are-read", Fault: "a query reads the items of a Write whose result has not arrived (D5)", Package: "internal/worker", Tests: "TestItemsOfAWriteWithoutAResult",
		Edits: []Edit{{"internal/worker/contents.go", `session == nil || session.Change > r.change {`, `session == nil {`}},
	},
	{
		Name: "items-before-replica", Fault: "a new owner reads items from a replica that lacks the last writes (D5)", Package: "internal/worker", Tests: "TestOnlyReadsOfItemsWaitForANewOwnersReplica",
		Edits: []Edit{{"internal/worker/session.go", `act.recentItems.base = baseIndex(res)`, ``}},
	},
	{
		Name: "own-items-forgotten", Fault: "an owner drops its changes of items before its replica has them (D5)", Package: "internal/worker", Tests: "TestItemsThatTheReplicaLacks",
		Edits: []Edit{{"internal/worker/items.go", `position := (index+1)<<store.PositionBits - 1`, `position := (index+100)<<store.PositionBits - 1`}},
	},
	{
		Name: "own-clear-forgotten", Fault: "an owner reads items that it has cleared (D5)", Package: "internal/worker", Tests: "TestItemsThatTheReplicaLacks",
		Edits: []Edit{{"internal/worker/contents.go", `if layer.isCleared {`, `if false {`}},
	},
	{
		Name: "failed-read-is-a-reply", Fault: "a handler that could not read its items has an outcome (D5)", Package: "internal/worker", Tests: "TestWaitForItemsIsBounded",
		Edits: []Edit{{"internal/worker/invoke.go", `why := run.batch.state.failure(); why != nil`, `why := run.batch.state.failure(); false`}},
	},
	{
		Name: "own-items-unbounded", Fault: "an owner whose replica is stuck keeps its changes of items without a limit (D5)", Package: "internal/worker", Tests: "TestRecentItemsAreBounded",
		Edits: []Edit{{"internal/worker/items.go", `return bytes >= recentItemsBytesMax`, `return false`}},
	},
	{
		Name: "view-left-open", Fault: "a query leaves its view of the replica open", Package: "internal/worker", Tests: "TestItemsThatTheReplicaLacks",
		Edits: []Edit{{"internal/worker/read.go", `defer rd.state.close()`, ``}},
	},
	{
		Name: "item-reads-unbounded", Fault: "a handler reads any number of items (D9)", Package: "internal/worker/handler", Tests: "TestReadsOfOneRunAreBounded",
		Edits: []Edit{{"internal/worker/handler/read.go", `if b.items.Load() >= ReadItemsMax || b.bytes.Load() >= ReadBytesMax {`, `if false {`}},
	},
	{
		Name: "item-changes-unbounded", Fault: "the log applies a Write with any number of items (D9)", Package: "store", Tests: "TestMalformedChangesOfCollections",
		Edits: []Edit{{"store/collection.go", `changed > wire.ItemChangesMax || `, ``}},
	},
	{
		Name: "items-beyond-limit", Fault: "a session's items grow beyond their limit (D9)", Package: "store", Tests: "TestLimitsOfCollections",
		Edits: []Edit{{"store/collection.go", ` || p.itemBytes > 0 && uint64(s.ItemBytes()+p.itemBytes) > tx.ItemBytesMax()`, ``}},
	},
	{
		Name: "items-beyond-budget", Fault: "items count against no budget (D9)", Package: "store", Tests: "TestStoreEqualsTwin",
		Edits: []Edit{{"store/collection.go", `p.grown += p.itemBytes`, ``}},
	},
	{
		Name: "replaced-item-stays-hashed", Fault: "the hash of a collection keeps a replaced item", Package: "store", Tests: "TestStoreEqualsTwin",
		Edits: []Edit{{"store/table/blind.go", `hashRow(relative, former.ValueHash)`, `hashRow(relative, 0)`}},
	},
	{
		Name: "task-reads-later-session", Fault: "a task reads another session of the same id (S14)", Package: "test/application", Tests: "TestTaskDoesNotReadALaterSession",
		Edits: []Edit{{"internal/worker/dispatch.go", `read.GetAttempt() != nil && !v.IsCurrentAttempt(read.GetAttempt())`, `false`}},
	},
}
