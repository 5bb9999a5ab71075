// Package group runs one server of a Raft group, and is not a stable API. It proposes
// commands, leads, and changes the voters. Commands are opaque to it: a StateMachine
// applies and classifies them.
//
//	Propose ─► queue ─► batch ─┬─ leader:   one Raft entry ─► apply ─► results
//	                           └─ follower: "propose" call to the leader ─► results
//
// A server is a node in its role as a member of the Raft group. A spare is a server without a vote that could be given
// one.
//
// The next batch fills while the previous batch is in flight, so the disk sets the pace. If the outcome of a batch is
// unknown, as after the loss of a leader, the same commands are proposed again. The retry is safe for two reasons:
// every command is idempotent, and once the new leader has committed the retry, a first copy that its log lacks can
// never commit.
//
// The package does not discover servers or decide when to bootstrap; package cluster does.
package group
