package pki

import (
	"crypto/ecdsa"
	"crypto/sha256"
	"crypto/x509"
	"encoding/hex"
	"path/filepath"
	"slices"
	"time"

	"github.com/baton-cluster/baton/internal/wire"
)

// Holder describes the holder of a certificate.
type Holder struct {
	// ID has 32 hexadecimal digits. It is a hash of key, role and name, so a renewal keeps it, and a forged
	// certificate with the same ID is useless without the holder's private key.
	ID       string
	Name     string
	Role     Role
	NotAfter time.Time
	// PublicKey is an uncompressed point, or nil if the key is not an ECDSA key.
	PublicKey []byte
	// Authority is the SHA-256 of the issuer's certificate in hex. It is empty unless the issuer was verified.
	Authority string
}

// HolderOf returns what a certificate states. It verifies nothing.
func HolderOf(cert *x509.Certificate) Holder {
	role, name := roleOfCert(cert)
	sum := sha256.Sum256(slices.Concat(cert.RawSubjectPublicKeyInfo, []byte(roleURI(role, name).String())))
	h := Holder{ID: hex.EncodeToString(sum[:wire.IDBytes]), Name: name, Role: role, NotAfter: cert.NotAfter}
	if key, ok := cert.PublicKey.(*ecdsa.PublicKey); ok {
		h.PublicKey, _ = key.Bytes() // a parsed key is valid
	}
	return h
}

// IsNamedOperator reports whether the certificate is that of a NewOperator. The other operator is the built-in one,
// "admin", whose certificate Init and a node's first start create.
func (h Holder) IsNamedOperator() bool { return h.Role.IsOperator() && h.Name != adminName }

// Verify returns the holder of a certificate (DER). It fails with kind Foreign unless an authority in ca.crt issued it.
func (id *Identity) Verify(certificate []byte) (Holder, error) {
	cert, err := x509.ParseCertificate(certificate)
	if err != nil {
		return Holder{}, newError(Invalid, "", "the certificate cannot be read: %w", err)
	}
	h, issuer := HolderOf(cert), id.current.Load().trusts.issuer(cert)
	if issuer == nil {
		return h, newError(
			Foreign,
			"",
			"the certificate of %s was not issued by the cluster's current authority",
			describeHolder(h.Role, h.Name),
		)
	}
	h.Authority = wire.Fingerprint(issuer.Raw)
	return h, nil
}

// Held returns the holders of all certificates in the identity's directory whose private keys are there too.
func (id *Identity) Held() (held []Holder, err error) {
	id.mu.Lock()
	defer id.mu.Unlock()
	m := id.current.Load()
	issuers := m.trusts
	if m.succession != nil {
		issuers = slices.Concat(issuers, m.succession.authorities)
	}
	names, err := leafNames(id.dir, issuers)
	for _, name := range names {
		cert, certErr := readCert(id.dir, name)
		key, keyErr := readKey(id.dir, name)
		if certErr == nil && keyErr == nil && key.PublicKey.Equal(cert.PublicKey) {
			h, _ := id.Verify(cert.Raw) // a replaced authority leaves Authority empty
			held = append(held, h)
		}
	}
	return held, err
}

// builtInOperator returns the holder of admin.crt in dir. ok is false if it is missing or a named operator's.
func builtInOperator(dir string) (h Holder, ok bool) {
	cert, err := readCert(dir, adminName)
	if err != nil {
		return h, false
	}
	h = HolderOf(cert)
	return h, !h.IsNamedOperator()
}

func readCert(dir, name string) (*x509.Certificate, error) {
	path := filepath.Join(dir, name+certSuffix)
	data, err := readFile(path, "restore it")
	if err != nil {
		return nil, err
	}
	return parseCert(path, data)
}

func readKey(dir, name string) (*ecdsa.PrivateKey, error) {
	path := filepath.Join(dir, name+keySuffix)
	data, err := readFile(path, "restore it")
	if err != nil {
		return nil, err
	}
	return parseKey(path, data)
}
