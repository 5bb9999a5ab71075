package web

import (
	"bytes"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/sha256"
	"crypto/x509"
	"encoding/base64"
	"testing"
	"time"
)

// TestDerivedCertificate: all nodes make the same certificate, browsers take it, and a
// page that knows two hashes is served until the end of the next week.
func TestDerivedCertificate(t *testing.T) {
	secret := []byte("the cluster's")
	now := time.Date(2026, 3, 4, 5, 6, 7, 0, time.UTC)
	hashes, err := CertHashes(secret, now)
	must(t, err)
	for i := range 14 {
		at := now.Truncate(week).Add(time.Duration(i) * 24 * time.Hour)
		one, err := derivedCert(secret, at)
		must(t, err)
		two, err := derivedCert(secret, at.Add(time.Hour))
		must(t, err)
		if !bytes.Equal(one.Certificate[0], two.Certificate[0]) {
			t.Fatal("two nodes make two certificates")
		}
		leaf, err := x509.ParseCertificate(one.Certificate[0])
		must(t, err)
		if leaf.NotAfter.Sub(leaf.NotBefore) > 14*24*time.Hour || at.Before(leaf.NotBefore.Add(12*time.Hour)) || at.After(leaf.NotAfter.Add(-24*time.Hour)) {
			t.Errorf("at %v it is valid from %v to %v", at, leaf.NotBefore, leaf.NotAfter)
		}
		if key, ok := leaf.PublicKey.(*ecdsa.PublicKey); !ok || key.Curve != elliptic.P256() {
			t.Errorf("browsers refuse the key %T", leaf.PublicKey)
		}
		hash := sha256.Sum256(one.Certificate[0])
		if got := base64.StdEncoding.EncodeToString(hash[:]); got != hashes[i/7] {
			t.Errorf("day %d: the hash is %s, pages know %v", i, got, hashes)
		}
	}
	other, err := CertHashes([]byte("another's"), now)
	must(t, err)
	if other[0] == hashes[0] {
		t.Error("two clusters have one certificate")
	}
}

func TestHashesAreKept(t *testing.T) {
	now := time.Now()
	d := &certCache{secret: func() []byte { return []byte("secret") }, now: func() time.Time { return now }}
	first, err := d.hashes()
	must(t, err)
	if again, _ := d.hashes(); &again[0] != &first[0] {
		t.Error("the hashes were derived again")
	}
	now = now.Add(week)
	if next, _ := d.hashes(); next[0] != first[1] {
		t.Errorf("a week after %v the hashes are %v", first, next)
	}
}
