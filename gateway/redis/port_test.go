package redis

import (
	"crypto/tls"
	"log/slog"
	"net"
	"path/filepath"
	"strings"
	"testing"

	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/pki/pkitest"
)

// Clients that use TLS are sent only to an address that is in the certificate of its node. They
// would refuse another one, and fail their commands until the notification has expired.
func TestRedisClientsAreSentToNamesInCertificates(t *testing.T) {
	t.Parallel()
	certFile, keyFile := filepath.Join(t.TempDir(), "cert"), filepath.Join(t.TempDir(), "key")
	pkitest.WriteCert(t, certFile, keyFile, "localhost")
	cert, err := tls.LoadX509KeyPair(certFile, keyFile)
	if err != nil {
		t.Fatal(err)
	}
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	config := &tls.Config{Certificates: []tls.Certificate{cert}}
	go func() {
		for {
			c, err := l.Accept()
			if err != nil {
				return
			}
			_ = tls.Server(c, config).Handshake()
			_ = c.Close()
		}
	}()
	p := NewPort(t.Context(), PortConfig{Network: env.OSNetwork{}, Log: slog.New(slog.DiscardHandler), TLS: config})
	byIP := l.Addr().String()
	if byName := strings.Replace(byIP, "127.0.0.1", "localhost", 1); !p.acceptsClients(t.Context(), byName) {
		t.Errorf("no client is sent to %s, which the certificate names", byName)
	}
	if p.acceptsClients(t.Context(), byIP) {
		t.Errorf("clients are sent to %s, which the certificate does not name", byIP)
	}
	p.cfg.TLS = nil
	if !p.acceptsClients(t.Context(), byIP) {
		t.Errorf("no client is sent to %s, though they use no TLS", byIP)
	}
}
