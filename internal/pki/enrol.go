package pki

import (
	"bytes"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/baton-cluster/baton/internal/env/fileowner"
	"github.com/baton-cluster/baton/internal/wire"
)

// Enrolled reports whether dir holds a certificate for name already.
func Enrolled(dir, name string) bool { return exists(dir, name+certSuffix) }

// Request returns a certificate request (PKCS #10, DER) for node name, signed
// with the key NAME.key in dir. It creates the key if the file is missing, and
// otherwise reuses the key of an earlier attempt.
func Request(dir, name string) ([]byte, error) {
	if err := checkName(name); err != nil {
		return nil, err
	}
	key, err := loadOrCreateKey(dir, name)
	if err != nil {
		return nil, err
	}
	der, err := x509.CreateCertificateRequest(rand.Reader, &x509.CertificateRequest{}, key)
	if err != nil {
		return nil, newError(Invalid, "", "cannot create a certificate request: %w", err)
	}
	return der, nil
}

func loadOrCreateKey(dir, name string) (*ecdsa.PrivateKey, error) {
	path := filepath.Join(dir, name+keySuffix)
	data, err := readFile(path, "")
	if err == nil {
		return parseKey(path, data)
	}
	if KindOf(err) != Missing {
		return nil, err
	}
	if err := fileowner.MkdirAll(dir, 0o700); err != nil {
		return nil, newError(Unreadable, dir, "cannot create %s: %w", dir, err)
	}
	key, err := newKey()
	if err != nil {
		return nil, err
	}
	keyPEM, err := encodeKey(key)
	if err != nil {
		return nil, newError(Invalid, "", "cannot encode the key of %q: %w", name, err)
	}
	return key, replaceFile(dir, newFile{name + keySuffix, keyPEM, 0o600})
}

// RequestKey verifies a certificate request and returns the hash of its public
// key, which identifies a retried request. It fails with BAD_REQUEST if the
// request is malformed or its sender does not hold the key.
func RequestKey(request []byte) (hash []byte, err error) {
	key, err := requestKey(request)
	if err != nil {
		return nil, err
	}
	der, err := x509.MarshalPKIXPublicKey(key)
	sum := sha256.Sum256(der)
	return sum[:], err
}

func requestKey(request []byte) (*ecdsa.PublicKey, error) {
	csr, err := x509.ParseCertificateRequest(request)
	if err == nil {
		err = csr.CheckSignature()
	}
	if err != nil {
		return nil, wire.Errorf(wire.Code_BAD_REQUEST, "the certificate request cannot be used: %w", err)
	}
	key, ok := csr.PublicKey.(*ecdsa.PublicKey)
	if !ok || key.Curve != elliptic.P256() {
		return nil, wire.Errorf(wire.Code_BAD_REQUEST, "the certificate request is not for an ECDSA key on P-256")
	}
	return key, nil
}

// CanSign reports whether dir holds the authority's key, so that Sign works. It
// returns false while the authority is being replaced, because a joining node
// would trust only one of the two authorities.
func CanSign(dir string) bool {
	signer, err := loadAuthority(dir, time.Now())
	return err == nil && len(signer.trusts) == 1
}

// Sign issues the certificate (DER) of node name for the public key in a
// certificate request; the rest of the request is ignored. dir must hold
// ca.key. host may be empty. Sign leaves a copy in dir for Renew, unless dir
// has a key of that name or is not writable.
func Sign(dir, name, host string, request []byte) ([]byte, error) {
	if err := CheckRequest(name, host); err != nil {
		return nil, err
	}
	key, err := requestKey(request)
	if err != nil {
		return nil, err
	}
	now := time.Now()
	signer, err := loadAuthority(dir, now)
	if err != nil {
		return nil, err
	}
	cert, err := signer.signCertificate(RoleNode, name, hostList(host), key, now)
	if err != nil {
		return nil, err
	}
	if _, err := os.Stat(filepath.Join(dir, name+keySuffix)); errors.Is(err, fs.ErrNotExist) {
		_ = replaceFile(dir, newFile{name + certSuffix, encodeCert(cert), 0o644})
	}
	return cert, nil
}

// CheckRequest returns an error if no certificate can be issued for the name
// and host.
func CheckRequest(name, host string) error {
	if err := checkName(name); err != nil {
		return err
	}
	return addHosts(&x509.Certificate{}, hostList(host))
}

func hostList(host string) []string {
	if host == "" {
		return nil
	}
	return []string{host}
}

// Secret returns the secrets of cluster.key, concatenated, for a joining node.
func (id *Identity) Secret() []byte { return bytes.Join(id.current.Load().secrets, nil) }

// Enrol verifies the cluster's response to a certificate request and writes the
// node's files: ca.crt from the handshake cs, cluster.key, and last NAME.crt.
// If the response has the authority's key, it writes the files of InitShared too.
// Files that exist already must have the same content.
func (t JoinToken) Enrol(dir, name string, cs tls.ConnectionState, resp *wire.EnrolResp) error {
	certificate, secret, authorityKey := resp.GetCertificate(), resp.GetClusterKey(), resp.GetAuthorityKey()
	ca, err := t.verifyServerCert(cs)
	if err != nil {
		return err
	}
	key, err := loadOrCreateKey(dir, name)
	if err != nil {
		return err
	}
	cert, err := x509.ParseCertificate(certificate)
	if err != nil {
		return newError(Unreadable, "", "the cluster sent a certificate that cannot be read: %w", err)
	}
	if err := checkLeaf("the certificate that the cluster sent", authorities{ca}, cert, RoleNode, name, time.Now()); err != nil {
		return err
	}
	all := secrets(slices.Collect(slices.Chunk(secret, clusterKeyBytes)))
	if !key.PublicKey.Equal(cert.PublicKey) || len(secret)%clusterKeyBytes != 0 || all.forAuthority(ca) == nil {
		return newError(
			Mismatched,
			"",
			"the certificate and secret from the cluster do not match this node's key or the authority: create another token",
		)
	}
	for _, f := range []newFile{{caName + certSuffix, encodeCert(ca.Raw), 0o644}, all.encodeAsFile()} {
		if err := createIfMissing(dir, f); err != nil {
			return err
		}
	}
	if record := resp.GetSuccession(); record != nil {
		s, err := parseSuccession(record)
		if err == nil {
			err = replaceFile(dir, s.encodeAsFile(""))
		}
		if err != nil {
			return err
		}
	}
	if len(authorityKey) > 0 {
		if err := saveSharedKey(dir, authorityKey); err != nil {
			return err
		}
	}
	return createIfMissing(dir, newFile{name + certSuffix, encodeCert(cert.Raw), 0o644})
}

// createIfMissing creates a file. It fails if the file exists with different
// content.
func createIfMissing(dir string, f newFile) error {
	path := filepath.Join(dir, f.name)
	have, err := readFile(path, "")
	switch {
	case KindOf(err) == Missing:
		return replaceFile(dir, f)
	case err != nil:
		return err
	case string(have) != string(f.data):
		return newError(Exists, path, "%s belongs to another cluster; give --pki another directory", path)
	}
	return nil
}

// replaceFile writes a file atomically. If the file is a symbolic link, its
// target is replaced.
func replaceFile(dir string, f newFile) error {
	if target, err := filepath.EvalSymlinks(filepath.Join(dir, f.name)); err == nil {
		dir, f.name = filepath.Dir(target), filepath.Base(target)
	}
	temp := filepath.Join(dir, f.name+".new")
	if err := os.Remove(temp); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return newError(Unreadable, temp, "cannot remove %s: %w", temp, err)
	}
	if err := createAllOrNone(dir, []newFile{{f.name + ".new", f.data, f.mode}}); err != nil {
		return err
	}
	fileowner.Copy(temp, filepath.Join(dir, f.name))
	if err := os.Rename(temp, filepath.Join(dir, f.name)); err != nil {
		return newError(Unreadable, temp, "cannot rename %s: %w", temp, err)
	}
	return syncDir(dir)
}
