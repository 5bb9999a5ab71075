//go:build !linux

package env

import "net"

// RefuseConnections does nothing here: only Linux can make a socket stop listening and
// keep its port.
func RefuseConnections(net.Listener) {}

// ResumeListening does nothing here.
func ResumeListening(net.Listener) error { return nil }
