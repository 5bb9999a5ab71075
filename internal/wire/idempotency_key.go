package wire

import (
	"crypto/sha256"
	"encoding/binary"
	"encoding/hex"
	"fmt"
)

// IdempotencyKey returns the key that a handler passes to other systems, from the fields of its handler.Fence.
func IdempotencyKey(session, client string, seq uint64) string {
	sum := sha256.Sum256(append(binary.BigEndian.AppendUint64(nil, seq), session+"\x00"+client...))
	return hex.EncodeToString(sum[:16])
}

// ClientOfTask returns the Client in the handler.Fence of a task's attempts.
func ClientOfTask(task *TimerID) string { return "task " + task.Label() }

// Client returns the Client in the handler.Fence of a call with a key.
func (k *KeyedCall) Client() string {
	return fmt.Sprintf("key %016x%016x", k.GetKeyHigh(), k.GetKeyLow())
}
