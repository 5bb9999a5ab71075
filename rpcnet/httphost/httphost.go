// Package httphost checks the Host header of HTTP requests against DNS rebinding: a web page can
// make its own name resolve to any address, and then read that address as if it were its own site.
// The browser still sends the page's name as the host. The package is not a stable API.
package httphost

import (
	"net"
	"net/http"
	"net/netip"
	"slices"
	"strings"
)

// HostOf returns the host of HOST or HOST:PORT, without brackets.
func HostOf(hostport string) string {
	if host, _, err := net.SplitHostPort(hostport); err == nil {
		return host
	}
	return strings.Trim(hostport, "[]")
}

// IsLoopback reports whether HOST or HOST:PORT is localhost or a loopback address.
func IsLoopback(hostport string) bool {
	host := HostOf(hostport)
	ip, err := netip.ParseAddr(host)
	return strings.EqualFold(host, "localhost") || err == nil && ip.Unmap().IsLoopback()
}

// IsTrusted reports whether no attacker can choose the address of HOST or HOST:PORT: it is an IP
// address, localhost, or one of the server's own names.
func IsTrusted(hostport string, own ...string) bool {
	host := HostOf(hostport)
	if _, err := netip.ParseAddr(host); err == nil || IsLoopback(host) {
		return true
	}
	return host != "" && slices.ContainsFunc(own, func(name string) bool { return strings.EqualFold(HostOf(name), host) })
}

// RequireTrustedHost refuses requests whose host is not trusted, and passes the others to next. A
// request without a host is not a browser's, and passes.
func RequireTrustedHost(next http.Handler, own ...string) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Host != "" && !IsTrusted(r.Host, own...) {
			http.Error(w, "unknown host: use this server's IP address, or localhost, in the URL", http.StatusForbidden)
			return
		}
		next.ServeHTTP(w, r)
	})
}
