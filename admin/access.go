package admin

import "github.com/baton-cluster/baton/pki"

// Access says what a method does. It determines who may call the method, and whether the audit log records the calls.
type Access uint8

const (
	// Inspects is for methods that change nothing and return no values or secrets. They may return the ids of
	// sessions, identities, and the names of keys.
	Inspects Access = iota + 1
	// BacksUp is for methods that return a backup.
	BacksUp
	// ReadsData is for other methods that may return users' values.
	ReadsData
	// Changes is for methods that change something or create a credential.
	Changes
)

// Allows reports whether a role may call the method.
func (a Access) Allows(role pki.Role) bool {
	switch role {
	case pki.RoleAdmin, pki.RoleNode:
		return true
	case pki.RoleBackup:
		return a == Inspects || a == BacksUp
	}
	return role == pki.RoleReadOnly && a == Inspects
}

// IsAudited reports whether the audit log records all calls of the method, and not only the refused ones.
func (a Access) IsAudited() bool { return a != Inspects }
