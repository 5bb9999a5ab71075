// Package move is a worker's part in the moves of sessions: the Source sends them away, and the Target receives them.
// ARCHITECTURE.md, "Life of a move", numbers the steps. migrate/DESIGN.md has the invariants H1 to H12.
//
// The package never touches a session's actor or its mutex. actor.go declares the few operations that it needs of the
// actors, each with its guarantee, and package worker implements them. Read that file first.
//
//	source.go        invites the clients, freezes a session, and ends the freeze as the log decides
//	source_batch.go  the same for many sessions in one migration; batch_rules.go says which of them must move alone
//	transfer.go      sends the sealed snapshot
//	idle.go          moves sessions that are not in memory, or puts them to sleep
//	target.go        knows which moves this node expects, and gives them up
//	warm.go          holds the clients that have connected ahead of the pivot
//	arrival.go       receives the snapshot
//	pivot.go         commits the pivot; target_batch.go does so for a batch, and foreign.go in another cell
//
// The package does not decide whether a session moves: the director begins a move, and the store accepts or refuses the
// pivot.
package move
