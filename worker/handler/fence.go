package handler

import (
	"crypto/sha256"
	"encoding/binary"
	"math/rand/v2"

	"github.com/baton-cluster/baton/internal/wire"
)

// Fence names one request for other systems. (Session, Epoch) is a fencing token, which rises with every
// change of owner. (Session, Client, Seq) names the request's cause: it is the same in all runs for that
// cause, and differs between causes (P3).
//
// So Client and Seq never derive from a position, an epoch or an incarnation alone. Those change with a retry or a move
// to another cell, and repeat when a backup is restored twice.
//
//	cause                        Client               Seq
//	a client's request           its random instance  the client's number
//	a node's call                its random instance  the node's first number for the call
//	a call with a key            a hash of the key    1, or a hash of the Open for a ticket
//	an alarm, task or result     kind and name        wire.TimerState.Cause
//	a commit of a task           the task and step    wire.TimerState.Cause
//	a message or an expiry       kind and peer        wire.Message.Cause
//	a join or a leave            the member           wire.Member.Cause
//	an upgrade                   a hash of the Open   the new state version
type Fence struct {
	Session string
	Epoch   uint64
	Client  string
	Seq     uint64
	// Identity is the client's identity, from the application's authorization. If
	// no client is calling, it is the identity that opened the session.
	Identity string
}

// IdempotencyKey returns a hash of Session, Client and Seq as 32 hexadecimal digits. The key is the same in every run
// of a handler for one request, so other systems can use it to detect repeats.
func (f Fence) IdempotencyKey() string { return wire.IdempotencyKey(f.Session, f.Client, f.Seq) }

// NewCause returns a random number, never 0, that identifies a new reason for running a handler, such as a newly set
// alarm. The handler's idempotency key derives from the number. So the number must be committed before any handler gets
// it; otherwise a run after a crash would get another key.
func NewCause() uint64 { return max(rand.Uint64(), 1) }

// causeOfTask returns the number from which the idempotency key derives for a task that this request starts with the
// given input.
//
// If the request is stored with the session, like an alarm or a message, the number is a hash of the request's key and
// the input. A restore from a backup may run such a request once more, and the task then gets the same idempotency key
// as before.
//
// For any other request the number is random, because a client may reuse an idempotency key for a new call after the
// key's record has expired. The alarms that a handler sets always get random numbers too: after a restore, an alarm
// that sets itself again would otherwise get the keys of its occurrences on other days.
func (r Request) causeOfTask(input []byte) uint64 {
	if !r.IsStored {
		return NewCause()
	}
	sum := sha256.Sum256(append([]byte(r.Fence.IdempotencyKey()), input...))
	return max(binary.BigEndian.Uint64(sum[:]), 1)
}
