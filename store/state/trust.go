package state

import (
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/table"
)

var trustTable = table.Declare(&table.Table[wire.Trust]{
	ID: 140, Name: "trust", Key: singleton[wire.Trust], Code: table.Message[wire.Trust], Cached: true, Valid: IsValidTrust,
})

// IsValidTrust reports whether t lists at most wire.CredentialsMax credentials. A nil t is valid.
func IsValidTrust(t *wire.Trust) bool { return len(t.GetCredentials()) <= wire.CredentialsMax }

// Trust returns the list of the credentials of operators and machines, and the record of the last lock-out, in which
// the cluster replaced its certificate authority. It returns nil if neither exists.
func (r *Reader) Trust() *wire.Trust { return trustTable.Get(r, nil) }

// SetTrust stores the list of credentials and the record of the last lock-out, which Trust returns.
func (tx *Tx) SetTrust(t *wire.Trust) { trustTable.Put(tx, t) }
