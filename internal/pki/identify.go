package pki

import "crypto/tls"

// Identify returns the role and name that the peer's certificate states.
func Identify(cs tls.ConnectionState) (role, name string) {
	r, name := RoleOf(cs)
	return string(r), name
}
