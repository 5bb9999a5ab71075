// Package pki is a cluster's own certificate authority, kept in a directory of
// files. It creates and loads the files, and builds TLS configurations from
// them.
//
//	ca.crt, ca.key        the authority; ca.key is needed only to issue. While a new authority
//	                      replaces the former, ca.crt has both
//	ca.shared             if it exists, nodes that join get ca.key; see InitShared
//	ca.succession         the authorities that lock-outs have replaced; see Identity.Install
//	cluster.key           32 random bytes in hex, from which keys are derived; a line for each
//	                      authority that the cluster has had, the newest first
//	NAME.crt, NAME.key    a node
//	admin.crt, admin.key  an operator
//
// A node's host needs ca.crt, cluster.key and its own two files; an operator's
// needs ca.crt, admin.crt and admin.key; a client's needs ca.crt alone.
//
// A node's files are copied to its host, or created there with a JoinToken; the
// key then never leaves the host (Request, Sign, Enrolled).
//
// A certificate's role is given by its URI name, baton://node/NAME or
// baton://ROLE/NAME, and by its key usage. All server certificates also have
// the DNS name "baton", so TLS verification does not depend on the node or
// address that a client dials. Certificates are renewed (Renew) and reloaded
// without a restart (Identity.Refresh). The authority and cluster.key can be replaced
// in a running cluster, by a lock-out (Identity.Succeed) or by hand (Replace). Keys for
// daily use are derived: see Ring.
package pki

import "time"

// ServerName is the DNS name in every node's certificate, which every client
// verifies.
const ServerName = "baton"

// The ALPN protocols that the TLS configurations treat differently. They repeat
// the constants of rpcnet, because this package must not import it.
const (
	alpnAdmin = "http/1.1"
	alpnUser  = "baton/1"
	alpnRelay = "baton-relay/1"
	alpnEnrol = "baton-enrol/1"
)

const (
	// caLife is the validity period of an authority. It is long because replacing an authority
	// means restarting every node twice.
	caLife = 20 * 365 * 24 * time.Hour
	// leafLife is the validity period of a node's or operator's certificate. It is shorter
	// than caLife because such a certificate is renewed without a restart.
	leafLife = 5 * 365 * 24 * time.Hour
	// backdate is how long before its creation a certificate becomes valid, so that a host
	// whose clock is behind can use it.
	backdate = 24 * time.Hour
	// clusterKeyBytes is the size of a secret in cluster.key.
	clusterKeyBytes = 32
	// fileBytesMax bounds the size of any file that this package reads; a
	// certificate has one or two kilobytes, and ca.succession up to 50.
	fileBytesMax = 64 << 10
	// nameBytesMax bounds a node's name: it is a file's name, a label in logs
	// and part of gossip's small messages.
	nameBytesMax = 63
)

// Names of the files.
const (
	caName         = "ca"
	adminName      = "admin"
	clusterKeyFile = "cluster.key"
	sharedFile     = "ca.shared"
	successionFile = "ca.succession"
	certSuffix     = ".crt"
	keySuffix      = ".key"
)

// Role is the kind of holder that a certificate was issued to.
type Role string

const (
	RoleNone Role = ""
	RoleNode Role = "node"
	// The roles of operators. admin.Access says what each may do.
	RoleAdmin    Role = "admin"
	RoleBackup   Role = "backup"
	RoleReadOnly Role = "read-only"
	// RoleCA is the authority itself; only Show reports it.
	RoleCA Role = "ca"
)

// IsOperator reports whether r is one of the roles of operators.
func (r Role) IsOperator() bool { return r == RoleAdmin || r == RoleBackup || r == RoleReadOnly }
