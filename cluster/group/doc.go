// Package group runs one server of a Raft group, and is not a stable API. It proposes
// commands, leads, and changes the voters. Commands are opaque to it: a StateMachine
// applies and classifies them.
//
//	Propose ─► queue ─► batch ─┬─ leader:   one Raft entry ─► apply ─► results
//	                           └─ follower: "propose" call to the leader ─► results
//
// The next batch fills while the previous batch is in flight, so the disk sets the pace.
// If the outcome of a batch is unknown, as after the loss of a leader, the same commands
// are proposed again. This is safe because every command is idempotent, and an entry that
// the new leader's log lacks when it commits the retry can never commit later.
//
// The package does not discover servers or decide when to bootstrap; package cluster does.
package group
