package admission

import (
	"net/http"
	"net/netip"
	"slices"
	"strings"

	"github.com/baton-cluster/baton/internal/wire"
)

// Address returns the key under which a client with the address host:port counts: the IPv4 address, or the /64 prefix of
// an IPv6 address, because one customer usually has the whole prefix.
func Address(remote string) []byte {
	addr, err := netip.ParseAddrPort(remote)
	if err != nil {
		return nil
	}
	b := addr.Addr().Unmap().AsSlice()
	return b[:min(len(b), wire.AddressBytesMax)]
}

// FormatAddress returns a result of Address as text.
func FormatAddress(address []byte) string {
	if len(address) == wire.AddressBytesMax {
		var ip [16]byte
		copy(ip[:], address)
		return netip.PrefixFrom(netip.AddrFrom16(ip), 8*len(address)).String()
	}
	if ip, ok := netip.AddrFromSlice(address); ok {
		return ip.String()
	}
	return ""
}

// Proxies holds the networks of the proxies whose header X-Forwarded-For is believed.
type Proxies []netip.Prefix

// ParseProxies parses IP addresses, and networks such as 10.0.0.0/8. Its error is BAD_REQUEST.
func ParseProxies(texts []string) (p Proxies, _ error) {
	for _, text := range texts {
		network, err := netip.ParsePrefix(text)
		if ip, ipErr := netip.ParseAddr(text); ipErr == nil {
			network, err = ip.Unmap().Prefix(ip.Unmap().BitLen())
		}
		if err != nil {
			return nil, wire.Errorf(wire.Code_BAD_REQUEST, "invalid proxy %q: give an IP address, or a network such as 10.0.0.0/8", text)
		}
		p = append(p, network)
	}
	return p, nil
}

// Has reports whether a trusted proxy has the address.
func (p Proxies) Has(ip netip.Addr) bool {
	return slices.ContainsFunc(p, func(network netip.Prefix) bool { return network.Contains(ip.Unmap().WithZone("")) })
}

// Client returns the address, as host:port, of the client that has sent a request. Each proxy appends the address of its
// peer to X-Forwarded-For, and the client may have written anything before that. So Client reads the header from its end,
// for as long as the addresses are those of trusted proxies.
func (p Proxies) Client(r *http.Request) string {
	client, err := netip.ParseAddrPort(r.RemoteAddr)
	if err != nil || !p.Has(client.Addr()) {
		return r.RemoteAddr
	}
	for _, text := range slices.Backward(strings.Split(strings.Join(r.Header.Values("X-Forwarded-For"), ","), ",")) {
		text = strings.TrimSpace(text)
		if ip, err := netip.ParseAddr(text); err == nil {
			client = netip.AddrPortFrom(ip, 0)
		} else if withPort, err := netip.ParseAddrPort(text); err == nil {
			client = withPort
		} else {
			break
		}
		if !p.Has(client.Addr()) {
			break
		}
	}
	return client.String()
}
