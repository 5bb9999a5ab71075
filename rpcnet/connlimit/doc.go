// Package connlimit bounds what connections and active sessions make a node hold (P9). The package is not a stable API.
//
// A [Budget] bounds the memory and the file descriptors of the ports for clients, which share it. The management port and
// the HTTP port of monitoring each have a [Set] of their own, so that no flood of another port affects them.
package connlimit

import (
	"net"
	"net/netip"
)

// prefixBits is the length of the IPv6 prefix that counts as one address, because one customer usually has all of it.
const prefixBits = 64

// AddressOf returns the address under which a peer at remote (host:port) counts.
func AddressOf(remote string) string {
	if peer, err := netip.ParseAddrPort(remote); err == nil {
		return formatAddress(peer.Addr().Unmap())
	}
	host, _, _ := net.SplitHostPort(remote)
	return host
}

// addressOfGrant is AddressOf for the bytes of wire.Grant.Address: an IPv4 address, or an IPv6 prefix.
func addressOfGrant(b []byte) string {
	if len(b) == net.IPv4len {
		return formatAddress(netip.AddrFrom4([net.IPv4len]byte(b)))
	}
	var ip [net.IPv6len]byte
	copy(ip[:], b)
	return formatAddress(netip.AddrFrom16(ip))
}

func formatAddress(ip netip.Addr) string {
	if ip.Is4() {
		return ip.String()
	}
	return netip.PrefixFrom(ip, prefixBits).Masked().String()
}
