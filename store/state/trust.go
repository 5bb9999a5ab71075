package state

import (
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/table"
)

var trustTable = table.Declare(&table.Table[wire.Trust]{
	ID: 140, Name: "trust", Key: singleton[wire.Trust], Code: table.Message[wire.Trust], Cached: true, Valid: IsValidTrust,
})

// IsValidTrust reports whether t is within its bounds. t may be nil.
func IsValidTrust(t *wire.Trust) bool { return len(t.GetCredentials()) <= wire.CredentialsMax }

// Trust returns the credentials of operators and machines and the last lock-out, or nil if there are none.
func (r *Reader) Trust() *wire.Trust { return trustTable.Get(r, nil) }

// SetTrust replaces the result of Trust.
func (tx *Tx) SetTrust(t *wire.Trust) { trustTable.Put(tx, t) }
