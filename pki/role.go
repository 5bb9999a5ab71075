package pki

import "github.com/baton-cluster/baton/internal/pki"

// Role is the kind of holder that a certificate was issued to.
type Role string

// The role of nodes, and the roles of operators. admin.Access says what each may do.
const (
	RoleNode     = Role(pki.RoleNode)
	RoleAdmin    = Role(pki.RoleAdmin)
	RoleBackup   = Role(pki.RoleBackup)
	RoleReadOnly = Role(pki.RoleReadOnly)
)

// OperatorLifeMax is how long the credential of a named operator may be valid: five years.
const OperatorLifeMax = pki.OperatorLifeMax
