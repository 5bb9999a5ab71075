// Package migrate, which is not a stable API, holds the rules for moving a session between workers: the state machine
// of a move, the tokens with which clients connect to the target, the choice of a target, and the sealed (encrypted)
// snapshot that carries the session's live state. The comment of [Move] explains how a move works.
//
// The package is pure: no clock, no goroutine, no IO, and randomness only from a reader that the caller passes. The
// director on the leader runs the moves. Workers freeze, capture and activate sessions, and
// the store decides who owns a session when a command is applied.
package migrate
