package cli

import (
	"log/slog"
	"path/filepath"
	"testing"

	"github.com/baton-cluster/baton/internal/pki/pkitest"
)

// TestRedisCertificateIsRenewed: clients of the Redis port get the new certificate without
// a restart of the node.
func TestRedisCertificateIsRenewed(t *testing.T) {
	dir := t.TempDir()
	r := redisFlags{tlsCert: filepath.Join(dir, "crt"), tlsKey: filepath.Join(dir, "key")}
	pkitest.WriteCert(t, r.tlsCert, r.tlsKey, "one.example")
	conf, err := r.loadTLS(slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	pkitest.WriteCert(t, r.tlsCert, r.tlsKey, "the-next.example")
	cert, err := conf.GetCertificate(nil)
	if err != nil || cert.Leaf.DNSNames[0] != "the-next.example" {
		t.Errorf("clients get %v, %v", cert, err)
	}
}
