package handler

import (
	"crypto/sha256"
	"encoding/binary"
	"encoding/hex"
	"math/rand/v2"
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

// IdempotencyKey returns the request's cause as 32 hexadecimal digits.
func (f Fence) IdempotencyKey() string {
	sum := sha256.Sum256(append(binary.BigEndian.AppendUint64(nil, f.Seq), f.Session+"\x00"+f.Client...))
	return hex.EncodeToString(sum[:16])
}

// NewCause returns the number of a new cause, which is not 0. It must be committed before any handler gets it.
func NewCause() uint64 { return max(rand.Uint64(), 1) }

// causeOfTask returns the cause of a task that the request starts. If a restore runs a stored request once more, and it starts
// the task with the same input, the task gets its former idempotency key.
//
// A call may be made again with the same key after its record has expired, so its tasks get new causes. So do the alarms that a
// handler sets: after a restore, one that sets itself again would otherwise get the keys of other days.
func (r Request) causeOfTask(input []byte) uint64 {
	if !r.IsStored {
		return NewCause()
	}
	sum := sha256.Sum256(append([]byte(r.Fence.IdempotencyKey()), input...))
	return max(binary.BigEndian.Uint64(sum[:]), 1)
}
