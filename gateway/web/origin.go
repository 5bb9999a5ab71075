package web

import (
	"crypto/tls"
	"net/http"
	"net/url"
	"path"
	"strings"

	"github.com/baton-cluster/baton/rpcnet/httphost"
)

// origins lists patterns of the page origins that may connect, besides the
// node's own host. For example https://app.example.com, https://*.example.com,
// or * for all.
type origins []string

// allowsRequest reports whether the page that sends a request may connect. Requests
// without an origin come from other programs than browsers, and are allowed: a
// session is protected by its secret.
//
// A page may connect to its own host if isOwn accepts that host. Without that
// check any page could connect, by making its name resolve to the node.
func (o origins) allowsRequest(r *http.Request, isOwn func(host string) bool) bool {
	origin := strings.ToLower(r.Header.Get("Origin"))
	if origin == "" {
		return true
	}
	for _, p := range o {
		if ok, _ := path.Match(strings.ToLower(p), origin); ok || p == "*" {
			return true
		}
	}
	u, err := url.Parse(origin)
	host := httphost.HostOf(r.Host)
	return err == nil && u.Hostname() != "" && sameHost(u.Hostname(), host) && isOwn(host)
}

// sameHost reports whether two addresses have the same host. It ignores ports, because nodes
// on one machine differ only in their ports.
func sameHost(a, b string) bool {
	return strings.EqualFold(a, b) || httphost.IsLoopback(a) && httphost.IsLoopback(b)
}

func (g *Gateway) allowOrigin(r *http.Request) bool {
	return origins(g.cfg.Origins()).allowsRequest(r, g.isOwnHost)
}

// AllowOrigin reports whether the page that sends r may use the node, and logs a refusal. It is true
// for requests without an origin.
func (g *Gateway) AllowOrigin(r *http.Request) bool {
	ok := g.allowOrigin(r)
	if !ok {
		g.logRefusedPage(r, "a page may not use this node: allow its origin in the setting web-origins")
	}
	return ok
}

// isOwnHost reports whether host is an address, the advertised name, or a name in the public
// certificate.
func (g *Gateway) isOwnHost(host string) bool {
	if httphost.IsTrusted(host, g.cfg.Host) {
		return true
	}
	if !g.hasPublicCert() {
		return false
	}
	cert, err := g.cert(&tls.ClientHelloInfo{})
	return err == nil && cert.Leaf != nil && cert.Leaf.VerifyHostname(host) == nil
}
