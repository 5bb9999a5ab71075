//go:build !linux

package env

import "net"

// Refuse does nothing here: only Linux can make a socket stop listening and
// keep its port.
func Refuse(net.Listener) {}

// Admit does nothing here.
func Admit(net.Listener) error { return nil }
