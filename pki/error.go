package pki

import "github.com/baton-cluster/baton/internal/pki"

// Kind classifies an error about certificates. The error's text names the file and says how to
// fix the problem. Its chain has a *baton.Error, like that of any other error of the cluster.
type Kind uint8

const (
	// Missing: a required file does not exist.
	Missing = Kind(pki.Missing)
	// Exists: a file to be created exists already.
	Exists = Kind(pki.Exists)
	// Unreadable: a file cannot be read, written or parsed.
	Unreadable = Kind(pki.Unreadable)
	// Foreign: a certificate was not issued by this directory's authority, or not for this name or role.
	Foreign = Kind(pki.Foreign)
	// Expired: a certificate has expired, or is not yet valid.
	Expired = Kind(pki.Expired)
	// Mismatched: two files do not belong together.
	Mismatched = Kind(pki.Mismatched)
	// Invalid: a name or host cannot be put into a certificate.
	Invalid = Kind(pki.Invalid)
)

// KindOf returns the kind of an error about certificates, and 0 for any other error.
func KindOf(err error) Kind { return Kind(pki.KindOf(err)) }
