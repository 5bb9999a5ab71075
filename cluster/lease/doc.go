// Package lease computes when a worker may serve reads from memory and when it may be
// fenced. It implements rules L1 to L7 of DESIGN.md, which also shows why they suffice.
// It is pure: no goroutine, no clock, no randomness, no IO, and no output that depends
// on a map's order. Callers supply the time and do the locking. The package is not a stable API.
//
// The parts interact only through messages:
//
//	Holder  a worker's side: sends renewals, counts grants, and computes
//	        when its lease ends
//	Server  a voter's side: its promises not to agree to a fence, and its
//	        withdrawals, which are permanent
//	Poll    the leader's side: once a majority has no promise left, it requests
//	        withdrawals, after which the incarnation may be fenced
//	Voters  the former sets of voters that the leader must poll as well
//
// All times are elapsed times on one process's boot-time clock; they are never
// compared with another process's.
package lease
