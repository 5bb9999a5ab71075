package server_test

import (
	"context"
	"crypto/tls"
	"errors"
	"net"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/server"
	"github.com/baton-cluster/baton/test/rig"
	"github.com/baton-cluster/baton/test/rig/testcluster"
)

// officeNetwork drops all UDP packets, and counts its UDP sockets.
type officeNetwork struct {
	env.OSNetwork
	sockets atomic.Int32
}

func (n *officeNetwork) ListenPacket(addr string) (net.PacketConn, error) {
	n.sockets.Add(1)
	c, err := n.OSNetwork.ListenPacket(addr)
	return droppingConn{c}, err
}

type droppingConn struct{ net.PacketConn }

func (droppingConn) WriteTo(b []byte, _ net.Addr) (int, error) { return len(b), nil }

// serveHTTPS returns the URL of h, and a configuration that trusts it.
func serveHTTPS(t *testing.T, h http.Handler) (string, *tls.Config) {
	s := httptest.NewTLSServer(h)
	t.Cleanup(s.Close)
	return s.URL, s.Client().Transport.(*http.Transport).TLSClientConfig
}

// Clients without UDP keep their sessions behind an HTTPS balancer, through a move and the loss of their owner.
func TestClientsOnURLs(t *testing.T) {
	t.Parallel()
	c := startCluster(t, testcluster.Options{Edit: func(_ int, cfg *server.Config) { cfg.Web = &server.Web{} }})
	var turn atomic.Int32
	balancer, trust := serveHTTPS(t, &httputil.ReverseProxy{Rewrite: func(r *httputil.ProxyRequest) {
		r.SetURL(&url.URL{Scheme: "http", Host: c.User[int(turn.Add(1))%len(c.User)]})
	}})
	ctx := rig.Context(t)
	var office officeNetwork
	var sessions []*baton.Session
	for _, cfg := range []baton.ClientConfig{
		{Addrs: []string{balancer}, WebTLS: trust, Network: &office},
		{Addrs: []string{balancer, c.User[0]}, WebTLS: trust, Network: &officeNetwork{}, PKI: c.PKI},
	} {
		client, err := baton.Dial(ctx, cfg)
		rig.Must(t, err)
		defer client.Close()
		s, err := client.Open(ctx, baton.OpenOptions{})
		rig.Must(t, err)
		sessions = append(sessions, s)
	}
	count := func(want int64) {
		t.Helper()
		for i, s := range sessions {
			if sum, _, err := s.Incr(ctx, "n", 1); err != nil || sum != want {
				t.Fatalf("client %d counts %d, %v; want %d", i, sum, err, want)
			}
		}
	}
	count(1)
	target := 0
	for target == c.ownerIndex(sessions[0]) || target == c.ownerIndex(sessions[1]) {
		target++
	}
	for _, s := range sessions {
		c.moveTo(ctx, c.Admin(), s.ID(), c.Name(target))
	}
	count(2)
	c.Kill(target)
	count(3)
	if n := office.sockets.Load(); n > 0 {
		t.Errorf("a client with only URLs has opened %d UDP sockets", n)
	}
}

func TestURLsNeverFallBackToPlainText(t *testing.T) {
	t.Parallel()
	plain := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { t.Error("a request arrives in plain text") }))
	defer plain.Close()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	var requests atomic.Int32
	secure, trust := serveHTTPS(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if requests.Add(1) == 2 {
			cancel()
		}
		http.Redirect(w, r, plain.URL, http.StatusFound)
	}))
	for _, addrs := range [][]string{{plain.URL, secure}, {"127.0.0.1:1", plain.URL}, {secure, strings.ToUpper(plain.URL)}, {"ws://a"}} {
		if _, err := baton.Dial(ctx, baton.ClientConfig{Addrs: addrs, TLS: trust}); wire.CodeOf(err) != wire.Code_BAD_REQUEST {
			t.Errorf("Dial of %v returns %v", addrs, err)
		}
	}
	if _, err := baton.Dial(ctx, baton.ClientConfig{Addrs: []string{secure}}); !errors.Is(err, baton.ErrNotAuthorised) {
		t.Errorf("with an unknown authority, Dial returns %v", err)
	}
	if _, err := baton.Dial(ctx, baton.ClientConfig{Addrs: []string{secure}, WebTLS: trust}); !errors.Is(err, context.Canceled) {
		t.Errorf("after a redirect, Dial returns %v", err)
	}
}
