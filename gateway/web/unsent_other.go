//go:build !linux && !darwin

package web

import "net"

// limitUnsent does nothing, because this system lacks TCP_NOTSENT_LOWAT.
func limitUnsent(net.Conn) {}
