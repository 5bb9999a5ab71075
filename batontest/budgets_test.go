package batontest_test

// budgets has what each replica may spend on one operation. TestWorkBudgets fails above a budget, and also well below it.
// Set a budget 3 % above the figure that the test prints. Lower it with each gain; a higher one needs a reason.
var budgets = map[string]work{
	"write":      {logBytes: 169, allocations: 28.3, rowOperations: 8.2, pebbleReads: 0},
	"keyed call": {logBytes: 207, allocations: 60.5, rowOperations: 20.6, pebbleReads: 0.7},
	"open":       {logBytes: 218, allocations: 143, rowOperations: 36, pebbleReads: 3.4},
	"append":     {logBytes: 185, allocations: 48.2, rowOperations: 10.3, pebbleReads: 0},
	"wake":       {logBytes: 99, allocations: 89, rowOperations: 20.7, pebbleReads: 2.4},
	"failover":   {logBytes: 200, allocations: 138, rowOperations: 27.1, pebbleReads: 0},
	// A worker of batontest has no lease, so an entry confirms each query.
	"query": {logBytes: 30, allocations: 19.6, rowOperations: 4.1, pebbleReads: 0},
	// Whether a move reads pebble depends on its random id.
	"move": {logBytes: 244, allocations: 204, rowOperations: 47.4, pebbleReads: 1.1},
}
