package pki

import (
	"bytes"
	"cmp"
	"crypto/ecdsa"
	"crypto/tls"
	"crypto/x509"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"
)

// Renew issues new certificates for the named nodes in dir, or for all of them
// if no name is given. The operator's is called "admin". Role, hosts and key
// stay the same, for five years or until the authority ends. Only NAME.crt
// changes: copy it over the old file on the node's host, and the node starts to
// use it. dir must hold ca.crt and ca.key. If a node's key was lost or leaked,
// use Issue.
func Renew(dir string, names ...string) error { return renewAt(dir, names, time.Now()) }

func renewAt(dir string, names []string, now time.Time) error {
	signer, err := loadAuthority(dir, now)
	if err != nil {
		return err
	}
	if len(names) == 0 {
		if names, err = leafNames(dir, signer.trusts); err != nil {
			return err
		}
	}
	for _, name := range names {
		if err := signer.renewCertificate(dir, name, now); err != nil {
			return err
		}
	}
	return nil
}

// leafNames returns the names of the certificates in dir that an authority in
// trusts issued.
func leafNames(dir string, trusts authorities) (names []string, err error) {
	entries, err := os.ReadDir(dir) // sorted by name
	if err != nil {
		return nil, newError(Unreadable, dir, "cannot list %s: %w", dir, err)
	}
	for _, e := range entries {
		name, ok := strings.CutSuffix(e.Name(), certSuffix)
		if !ok || e.IsDir() || name == caName {
			continue
		}
		path := filepath.Join(dir, e.Name())
		data, err := readFile(path, "")
		if err != nil {
			return nil, err
		}
		if cert, err := parseCert(path, data); err == nil && trusts.issuer(cert) != nil {
			names = append(names, name)
		}
	}
	return names, nil
}

func (a *authority) renewCertificate(dir, name string, now time.Time) error {
	path := filepath.Join(dir, name+certSuffix)
	data, err := readFile(path, "copy it here from the node's host, or issue one with `baton pki issue "+dir+" --name "+name+"`")
	if err != nil {
		return err
	}
	old, err := parseCert(path, data)
	if err != nil {
		return err
	}
	der, err := a.signAgain(path, old, name, now)
	if err != nil {
		return err
	}
	return replaceFile(dir, newFile{name + certSuffix, encodeCert(der), 0o644})
}

// signAgain returns a new certificate in place of old, which must have the given name. path is for errors.
func (a *authority) signAgain(path string, old *x509.Certificate, name string, now time.Time) ([]byte, error) {
	role, holder := roleOfCert(old)
	key, ours := old.PublicKey.(*ecdsa.PublicKey)
	if a.trusts.issuer(old) == nil || role == RoleNone || holder != name || !ours {
		return nil, newError(Foreign, path, "%s was not issued by this authority for that name, so it cannot be renewed", path)
	}
	var hosts []string
	if role == RoleNode {
		hosts = slices.Clone(old.DNSNames)
		for _, ip := range old.IPAddresses {
			hosts = append(hosts, ip.String())
		}
	}
	return a.signCertificate(role, name, hosts, key, now)
}

// SignAgain renews the certificate (DER) of node name for the same key and hosts. dir must hold ca.key.
func SignAgain(dir, name string, certificate []byte) ([]byte, error) {
	const what = "the certificate to renew"
	now := time.Now()
	signer, err := loadAuthority(dir, now)
	if err != nil {
		return nil, err
	}
	old, err := parseCert(what, encodeCert(certificate))
	if err == nil {
		err = checkLeaf(what, signer.trusts, old, RoleNode, name, now)
	}
	if err != nil {
		return nil, err
	}
	return signer.signAgain(what, old, name, now)
}

// Certificate returns the current certificate in DER.
func (id *Identity) Certificate() []byte { return id.current.Load().Leaf.Raw }

// SaveRenewed replaces the node's certificate on disk by the result of SignAgain, which Refresh then loads. If the
// directory has ca.key and the built-in operator's certificate, it renews that too.
func (id *Identity) SaveRenewed(certificate []byte) error {
	const what = "the renewed certificate"
	id.mu.Lock()
	defer id.mu.Unlock()
	m := id.current.Load()
	cert, err := parseCert(what, encodeCert(certificate))
	if err == nil {
		err = checkLeaf(what, m.trusts, cert, id.role, id.name, time.Now())
	}
	if err != nil {
		return err
	}
	if HolderOf(cert).ID != HolderOf(m.Leaf).ID {
		return newError(Mismatched, "", "%s is for another key", what)
	}
	if err := replaceFile(id.dir, newFile{id.name + certSuffix, encodeCert(certificate), 0o644}); err != nil {
		return err
	}
	if _, ok := builtInOperator(id.dir); ok && CanSign(id.dir) {
		return Renew(id.dir, adminName)
	}
	return nil
}

// Refresh loads a certificate that replaced the current one on disk and uses it
// for new connections. It reports whether there was one. After an error (the
// file is missing, unusable, or being copied) the current certificate stays in
// use.
func (id *Identity) Refresh() (bool, error) { return id.refreshAt(time.Now()) }

func (id *Identity) refreshAt(now time.Time) (bool, error) {
	id.mu.Lock()
	defer id.mu.Unlock()
	path := filepath.Join(id.dir, id.name+certSuffix)
	data, err := readFile(path, "the certificate loaded earlier stays in use; put a valid certificate there")
	if err != nil {
		return false, err
	}
	cert, err := parseCert(path, data)
	if err != nil || bytes.Equal(cert.Raw, id.current.Load().Leaf.Raw) {
		return false, err
	}
	fresh, err := loadLeaf(id.dir, id.role, id.name, now)
	if err != nil {
		return false, err
	}
	own := fresh.current.Load()
	next := id.current.Load().withCertificate(own.Leaf, own.PrivateKey)
	if next.issuer == nil {
		return false, newError(
			Foreign,
			path,
			"%s was issued by an authority that was not in %s when this process started; restart the process",
			path,
			caName+certSuffix,
		)
	}
	id.current.Store(next)
	return true, nil
}

// NotAfter returns the expiry times of the current certificate and of its
// authority.
func (id *Identity) NotAfter() (leaf, authority time.Time) {
	own := id.current.Load()
	return own.Leaf.NotAfter, cmp.Or(own.issuer, own.trusts[0]).NotAfter
}

// serverCert and clientCert are called at each handshake, so that Refresh takes
// effect.
func (id *Identity) serverCert(*tls.ClientHelloInfo) (*tls.Certificate, error) {
	return id.current.Load().Certificate, nil
}

func (id *Identity) clientCert(*tls.CertificateRequestInfo) (*tls.Certificate, error) {
	return id.current.Load().Certificate, nil
}
