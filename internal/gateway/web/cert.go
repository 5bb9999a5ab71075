package web

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/hkdf"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/base64"
	"fmt"
	"math/big"
	"sync"
	"time"
)

// A browser accepts a self-signed certificate if the page names its SHA-256,
// the key is ECDSA, and it is valid for at most 14 days. So that one hash
// serves the whole cluster, the nodes derive key, serial number, dates and
// signature from a shared secret and the week. A page that has the hashes of
// this week and the next survives the change of certificate.
const (
	week = 7 * 24 * time.Hour
	// certEarly and certLate extend the validity, for clock skew and for pages
	// that stay open across the change.
	certEarly = 24 * time.Hour
	certLate  = 5 * 24 * time.Hour
)

// derivedCert returns the certificate of the week that t is in.
func derivedCert(secret []byte, t time.Time) (*tls.Certificate, error) {
	begin := t.UTC().Truncate(week)
	key, err := derivedKey(secret, begin)
	if err != nil {
		return nil, err
	}
	template := &x509.Certificate{
		SerialNumber: big.NewInt(begin.Unix()),
		Subject:      pkix.Name{CommonName: "baton development"},
		NotBefore:    begin.Add(-certEarly), NotAfter: begin.Add(week + certLate),
		KeyUsage: x509.KeyUsageDigitalSignature, ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth},
	}
	// Without a source of randomness the signature is deterministic (RFC 6979).
	der, err := x509.CreateCertificate(nil, template, template, key.Public(), key)
	if err != nil {
		return nil, fmt.Errorf("web: cannot make the certificate for development: %w", err)
	}
	return &tls.Certificate{Certificate: [][]byte{der}, PrivateKey: key}, nil
}

// derivedKey derives the private key for the week that starts at begin. It tries successive
// seeds, because about one seed in 2^32 is not a valid key.
func derivedKey(secret []byte, begin time.Time) (*ecdsa.PrivateKey, error) {
	for try := 0; ; try++ {
		info := fmt.Sprintf("%s %d", begin.Format(time.DateOnly), try)
		seed, err := hkdf.Key(sha256.New, secret, nil, info, 32)
		if err != nil {
			return nil, err
		}
		key, err := ecdsa.ParseRawPrivateKey(elliptic.P256(), seed)
		if err == nil || try == 8 {
			return key, err
		}
	}
}

// CertHashes returns the base64 hashes of the certificates that nodes derive from
// secret this week and the next. A page passes them to WebTransport as
// serverCertificateHashes.
func CertHashes(secret []byte, now time.Time) ([]string, error) {
	var out []string
	for _, t := range []time.Time{now, now.Add(week)} {
		cert, err := derivedCert(secret, t)
		if err != nil {
			return nil, err
		}
		hash := sha256.Sum256(cert.Certificate[0])
		out = append(out, base64.StdEncoding.EncodeToString(hash[:]))
	}
	return out, nil
}

// certCache caches the current derived certificate.
type certCache struct {
	secret func() []byte
	now    func() time.Time

	mu   sync.Mutex
	from string // the secret and week from which cert and sums were derived
	cert *tls.Certificate
	sums []string
}

func (d *certCache) get(*tls.ClientHelloInfo) (*tls.Certificate, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	err := d.refresh()
	return d.cert, err
}

// hashes returns CertHashes without signing certificates for each request.
func (d *certCache) hashes() ([]string, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	err := d.refresh()
	return d.sums, err
}

// refresh derives the certificate again if the secret or the week has changed. d.mu is held.
func (d *certCache) refresh() error {
	secret, now := d.secret(), d.now()
	from := string(secret) + now.UTC().Truncate(week).String()
	if d.from == from {
		return nil
	}
	cert, err := derivedCert(secret, now)
	if err != nil {
		return err
	}
	sums, err := CertHashes(secret, now)
	if err == nil {
		d.cert, d.sums, d.from = cert, sums, from
	}
	return err
}
