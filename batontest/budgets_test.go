package batontest_test

// budgets has what each replica may spend on one operation. TestWorkBudgets fails above a budget, and also well below it.
// Set a budget 3 % above the figure that the test prints. Lower it with each gain; a higher one needs a reason.
var budgets = map[string]work{
	"write":      {logBytes: 169, allocations: 18.8, rowOperations: 5.2, pebbleReads: 0},
	"keyed call": {logBytes: 207, allocations: 21.5, rowOperations: 10.3, pebbleReads: 0},
	"open":       {logBytes: 218, allocations: 86.8, rowOperations: 19.5, pebbleReads: 0},
	"append":     {logBytes: 185, allocations: 39.1, rowOperations: 6.2, pebbleReads: 0},
	"failover":   {logBytes: 26, allocations: 32.5, rowOperations: 7.5, pebbleReads: 0},
	// A step with an empty result is one command. A wait is two: its start, and the start of the next attempt.
	"step": {logBytes: 231, allocations: 92.8, rowOperations: 14.4, pebbleReads: 0},
	"wait": {logBytes: 463, allocations: 174.7, rowOperations: 28.8, pebbleReads: 0},
	// The query that wakes a session also restarts its TTL.
	"wake": {logBytes: 108, allocations: 77.3, rowOperations: 15.7, pebbleReads: 2.3},
	// The owner answers a query under its lease.
	"query": {logBytes: 0, allocations: 0, rowOperations: 0, pebbleReads: 0},
	// Whether a move or a drain reads pebble depends on the random ids of the migrations.
	"move":  {logBytes: 244, allocations: 129.4, rowOperations: 32, pebbleReads: 1.1},
	"drain": {logBytes: 60, allocations: 45.3, rowOperations: 9.3, pebbleReads: 0.5},
	// These begin with empty caches, so each reads its header from pebble.
	"new login":    {logBytes: 1220, allocations: 47.9, rowOperations: 13.6, pebbleReads: 2.2},
	"login change": {logBytes: 1230, allocations: 42.4, rowOperations: 7.4, pebbleReads: 1.15},
	"logout":       {logBytes: 144, allocations: 63.9, rowOperations: 19.7, pebbleReads: 2.2},
	// Like the others, a prolonging reads the site's row, because a closed site refuses it.
	"prolonging": {logBytes: 89, allocations: 38.5, rowOperations: 7.4, pebbleReads: 1.15},
	// The login is on disk, and the replica has its summary.
	"summarized login change": {logBytes: 1230, allocations: 34.8, rowOperations: 6.2, pebbleReads: 0.05},
}
