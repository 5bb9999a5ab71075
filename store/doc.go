// Package store, which is not a stable API, applies the commands of the log to the replicated state. It is a pure
// function of the log: all replicas that apply the same entries hold the same tables, return the same results and have
// the same hash.
//
// It has no clock (time comes with the entry), no randomness, no goroutine and no map order in any output, because any
// of these would let replicas differ. It does not decode entries or write files (package fsm does). It does not choose
// owners; it only refuses commands that break the rules.
//
// A command is a function over a [state.Tx], declared with its properties; see command.go. Each other file has one
// family of commands. Package state has the tables and their queries, and package table keeps them on an engine.
package store
