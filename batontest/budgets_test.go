package batontest_test

// budgets has what each replica may spend on one operation. TestWorkBudgets fails above a budget, and also well below it.
// Set a budget 3 % above the figure that the test prints. Lower it with each gain; a higher one needs a reason.
var budgets = map[string]work{
	"write":      {logBytes: 169, allocations: 21.9, rowOperations: 6.2, pebbleReads: 0},
	"keyed call": {logBytes: 207, allocations: 22.5, rowOperations: 12.4, pebbleReads: 0},
	"open":       {logBytes: 218, allocations: 94, rowOperations: 25.8, pebbleReads: 0},
	"append":     {logBytes: 185, allocations: 41.8, rowOperations: 7.3, pebbleReads: 0},
	"failover":   {logBytes: 26, allocations: 28.4, rowOperations: 7.5, pebbleReads: 0},
	// A step with an empty result is one command. A wait is two: its start, and the start of the next attempt.
	"step": {logBytes: 231, allocations: 94.6, rowOperations: 15.5, pebbleReads: 0},
	"wait": {logBytes: 463, allocations: 179.3, rowOperations: 29.9, pebbleReads: 0},
	// The query that wakes a session also restarts its TTL.
	"wake": {logBytes: 108, allocations: 84, rowOperations: 16.3, pebbleReads: 2.3},
	// The owner answers a query under its lease.
	"query": {logBytes: 0, allocations: 0, rowOperations: 0, pebbleReads: 0},
	// Whether a move or a drain reads pebble depends on the random ids of the migrations.
	"move":  {logBytes: 244, allocations: 128.5, rowOperations: 32, pebbleReads: 1.1},
	"drain": {logBytes: 60, allocations: 41.2, rowOperations: 9.3, pebbleReads: 0.5},
}
