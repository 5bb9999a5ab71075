package server

import (
	"cmp"
	"context"
	"io/fs"
	"net"
	"net/http"
	"net/url"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/baton-cluster/baton/gateway/httpapi"
	"github.com/baton-cluster/baton/gateway/web"
	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/rpcnet"
	"github.com/baton-cluster/baton/server/internal/access"
	"github.com/baton-cluster/baton/worker/app"
)

// Web configures the web port, which serves browser clients, the HTTP API and apps on the TCP port with the number of the
// user port. [Config].Access has the origins and the proxies.
type Web struct {
	// CertFile and KeyFile hold a publicly trusted certificate for the node's
	// advertised host name. They are reloaded when they change. Without them the
	// port serves plain HTTP/1.1, and only to its own machine; see Config.AllowPlaintext.
	CertFile, KeyFile string
	// OwnHostOnly makes the port refuse, with status 403, each request whose Host header is not an IP address, localhost or
	// the node's advertised name. That prevents DNS rebinding, in which a web site makes its own name resolve to the node's
	// address. Set OwnHostOnly if everyone who can reach the port has access, as on a developer's machine.
	OwnHostOnly bool
	// Page, if set, holds files that the node serves to everyone at /, such as the
	// application's page.
	Page fs.FS
	// AdvertiseURL is the URL at which apps reach this node through a proxy, such as
	// https://node-1.example.com or https://example.com/node-1. It has at most 256 bytes, and must
	// lead to this node alone. By default apps connect to the advertised user address.
	AdvertiseURL string
	// AwaitedToken is the text of an API token that a script creates as soon as the cluster has formed. While it does not
	// exist, requests with it fail with a retryable error instead of token_unknown.
	AwaitedToken string
}

// isWebURL reports whether text is valid as Web.AdvertiseURL.
func isWebURL(text string) bool {
	u, err := url.Parse(text)
	return err == nil && len(text) <= wire.WebURLBytesMax && utf8.ValidString(text) && u.Hostname() != "" && u.User == nil &&
		(strings.HasPrefix(text, "http://") || strings.HasPrefix(text, "https://")) && !strings.ContainsAny(text, "?#")
}

// webPort is the browsers' side of the user port. Its methods, except bind, do nothing on a
// node without Config.Web.
type webPort struct {
	tcp     net.Listener // refuses connections until gateway serves it
	gateway *web.Gateway
	api     *httpapi.API
	views   *httpapi.Views // also without Config.Web, for the nodes of other cells
}

// bindTries is how many random ports bind tries, to find a port that is free
// for both UDP and TCP.
const bindTries = 10

// bind binds the UDP port and, if browsers is true, the TCP port of the same
// number. The TCP port refuses connections until the node serves, so that a
// browser client or a proxy tries another node at once.
func (w *webPort) bind(network env.Network, addr string, browsers bool) (packet net.PacketConn, err error) {
	for range bindTries {
		if packet, err = network.ListenPacket(addr); err != nil || !browsers {
			return packet, err
		}
		if w.tcp, err = network.Listen(packet.LocalAddr().String()); err == nil {
			env.RefuseConnections(w.tcp)
			return packet, nil
		}
		_ = packet.Close()
		if _, port, _ := net.SplitHostPort(addr); port != "0" {
			break
		}
	}
	return nil, err
}

// openWeb creates the gateway for browsers, if Config.Web is set.
func (n *Node) openWeb(auth *access.Authorizer) (err error) {
	w := n.cfg.Web
	if w == nil {
		return nil
	}
	n.web.api = n.openHTTPAPI(auth)
	n.web.gateway, err = web.New(web.Config{
		CertFile:         w.CertFile,
		KeyFile:          w.KeyFile,
		Origins:          n.rules.Origins,
		Page:             w.Page,
		Host:             cmp.Or(n.cfg.AdvertiseUser, n.cfg.AdvertiseHost),
		Proxies:          n.rules.Proxies,
		OwnHostOnly:      w.OwnHostOnly,
		CheckPlainClient: n.checkWebClient,
		Handlers: map[string]http.Handler{
			httpapi.Prefix: n.web.api,
			app.Path:       n.apps,
		},
		HasLeader: n.stale.followsLeader,
		Now:       n.wall,
		Log:       n.cfg.Log,
	})
	if err != nil {
		return wire.Errorf(wire.Code_BAD_REQUEST, "%w", err)
	}
	return nil
}

func (w *webPort) serve(s *rpcnet.Server) error {
	if w.gateway == nil {
		return nil
	}
	if err := env.ResumeListening(w.tcp); err != nil {
		return wire.Errorf(
			wire.Code_UNAVAILABLE,
			"cannot listen on the TCP port %s for browsers: %w; stop the process that uses it or choose another --user-addr",
			w.tcp.Addr(),
			err,
		)
	}
	w.gateway.Serve(s, w.tcp)
	return nil
}

// httpGrace is how long a shutdown waits for running requests of the HTTP API.
const httpGrace = 10 * time.Second

// drain ends the event streams, closes the TCP port, and lets running requests finish, also on the sockets of back ends.
func (w *webPort) drain(ctx context.Context) {
	if w.gateway == nil {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, httpGrace)
	defer cancel()
	w.api.EndStreams()
	w.gateway.Drain(ctx)
	w.api.AwaitSockets(ctx)
}

func (w *webPort) stopAccepting() {
	if w.gateway != nil {
		w.gateway.StopAccepting()
	}
}

// close releases the gateway and the TCP port. It is called after the rpcnet
// server has closed.
func (w *webPort) close() {
	if w.gateway != nil {
		w.gateway.Close()
	}
	if w.tcp != nil {
		_ = w.tcp.Close()
	}
}
