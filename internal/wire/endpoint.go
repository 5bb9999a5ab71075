package wire

import (
	"strconv"
	"strings"
)

// WebURLBytesMax bounds Endpoint.WebUrl.
const WebURLBytesMax = 256

// UserAddr returns host:port at which clients reach the node.
func (e *Endpoint) UserAddr() string { return hostPort(e.GetHost(), e.GetUserPort()) }

// MgmtAddr returns host:port at which nodes and operators reach the node.
func (e *Endpoint) MgmtAddr() string { return hostPort(e.ManagementHost(), e.GetMgmtPort()) }

// ManagementHost returns the host of MgmtAddr. It differs from Host where clients
// reach the node at a public address and nodes reach it at a private one.
func (e *Endpoint) ManagementHost() string {
	if host := e.GetMgmtHost(); host != "" {
		return host
	}
	return e.GetHost()
}

// RelayAddrs returns the addresses at which other nodes reach the node's user port,
// in the order in which to try them.
func (e *Endpoint) RelayAddrs() []string {
	if e.GetRelayAddr() != "" {
		return []string{e.GetRelayAddr(), e.UserAddr()}
	}
	return []string{e.UserAddr()}
}

// hostPort is net.JoinHostPort, which is not used because this package must not import
// net.
func hostPort(host string, port uint32) string {
	if strings.Contains(host, ":") {
		host = "[" + host + "]"
	}
	return host + ":" + strconv.FormatUint(uint64(port), 10)
}
