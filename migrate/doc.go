// Package migrate, which is not a stable API, holds the rules for moving a session
// between workers: the state machine of a move (Move), tokens, requests, placement and
// the sealed snapshot.
//
// It is pure: no clock, no goroutine, no IO, and randomness only from a reader that the
// caller passes. The director on the leader runs the moves (internal/leader/director). Workers
// freeze, capture and activate sessions, and the store decides who owns them when a
// command is applied.
package migrate
