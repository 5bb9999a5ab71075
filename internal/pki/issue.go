package pki

import (
	"cmp"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"math/big"
	"net"
	"net/url"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/baton-cluster/baton/internal/env/fileowner"
)

// Init creates the files of a new cluster in dir: its authority, its secret and
// the operator's certificate. It creates dir if necessary. If a file exists,
// Init fails with kind Exists and leaves dir unchanged.
func Init(dir string) error { return initAt(dir, time.Now()) }

func initAt(dir string, now time.Time) error {
	if err := fileowner.MkdirAll(dir, 0o700); err != nil {
		return newError(Unreadable, dir, "cannot create %s: %w", dir, err)
	}
	signer, secret, err := newAuthority(now)
	if err != nil {
		return err
	}
	caPEM, err := encodeKey(signer.key)
	if err != nil {
		return newError(Invalid, "", "cannot encode the authority's key: %w", err)
	}
	admin, err := signer.issue(RoleAdmin, adminName, nil, now)
	if err != nil {
		return err
	}
	return createAllOrNone(dir, append([]newFile{
		{caName + certSuffix, encodeCert(signer.cert.Raw), 0o644},
		{caName + keySuffix, caPEM, 0o600},
		secrets{secret}.encodeAsFile(),
	}, admin...))
}

// Issue creates NAME.crt and NAME.key in dir for a node. The certificate is
// valid as server and as client, for the DNS name "baton" and for hosts (names
// or IP addresses). dir must hold ca.crt and ca.key. Issue overwrites nothing.
//
// A name has 1 to 63 letters, digits, dots, dashes and underscores, and begins
// with a letter or digit; "ca" and "cluster" are reserved. The name "admin",
// without hosts, issues the operator's certificate. Init has done that already,
// so it is needed only if the key was lost or leaked.
func Issue(dir, name string, hosts []string) error { return issueAt(dir, name, hosts, time.Now()) }

func issueAt(dir, name string, hosts []string, now time.Time) error {
	role := RoleNode
	if name == adminName && len(hosts) == 0 {
		role = RoleAdmin
	} else if err := checkName(name); err != nil {
		return err
	}
	signer, err := loadAuthority(dir, now)
	if err != nil {
		return err
	}
	files, err := signer.issue(role, name, hosts, now)
	if err != nil {
		return err
	}
	return createAllOrNone(dir, files)
}

// IssueInto writes all files that a node's machine needs to the directory out, which it
// creates if necessary: ca.crt, cluster.key, and new keys and certificates for the node and
// for an operator. It replaces earlier files. dir must hold ca.crt, ca.key and cluster.key,
// and is only read; ca.key is not copied. name and hosts are as for Issue.
func IssueInto(dir, out, name string, hosts []string) error {
	if err := checkName(name); err != nil {
		return err
	}
	now := time.Now()
	signer, err := loadAuthority(dir, now)
	if err != nil {
		return err
	}
	if exists(out, caName+keySuffix) {
		return newError(Exists, out, "%s holds an authority, whose files are never overwritten; choose another directory", out)
	}
	all, err := readSecrets(dir)
	if err != nil {
		return err
	}
	common := []newFile{signer.trusts.encodeAsFile(), all.encodeAsFile()}
	if s, err := readSuccession(dir); err != nil {
		return err
	} else if s != nil {
		common = append(common, s.encodeAsFile(""))
	}
	operator, err := signer.issue(RoleAdmin, adminName, nil, now)
	if err != nil {
		return err
	}
	node, err := signer.issue(RoleNode, name, hosts, now)
	if err != nil {
		return err
	}
	if err := fileowner.MkdirAll(out, 0o700); err != nil {
		return newError(Unreadable, out, "cannot create %s: %w", out, err)
	}
	return replaceFiles(out, slices.Concat(common, operator, node))
}

// authority is a certificate authority with its signing key.
type authority struct {
	cert   *x509.Certificate
	key    *ecdsa.PrivateKey
	trusts authorities   // all authorities in ca.crt, including cert
	life   time.Duration // of the certificates that it signs; 0: leafLife
}

// newAuthority creates an authority and its secret for cluster.key. The
// certificate contains the secret's check value, so a node that was given files
// of two clusters fails at startup instead of waiting for peers that cannot
// decrypt its messages.
func newAuthority(now time.Time) (a *authority, secret []byte, err error) {
	secret = make([]byte, clusterKeyBytes)
	rand.Read(secret)
	key, err := newKey()
	if err != nil {
		return nil, nil, err
	}
	ca := &x509.Certificate{
		SerialNumber:          newSerial(),
		Subject:               pkix.Name{CommonName: "baton cluster CA", SerialNumber: secretFingerprint(secret)},
		NotBefore:             now.Add(-backdate),
		NotAfter:              now.Add(caLife),
		KeyUsage:              x509.KeyUsageCertSign | x509.KeyUsageDigitalSignature,
		BasicConstraintsValid: true,
		IsCA:                  true,
		MaxPathLen:            -1, // each lock-out adds a link to the chain
	}
	der, err := x509.CreateCertificate(rand.Reader, ca, ca, key.Public(), key)
	if err != nil {
		return nil, nil, newError(Invalid, "", "cannot create the authority's certificate: %w", err)
	}
	if ca, err = x509.ParseCertificate(der); err != nil {
		return nil, nil, newError(Invalid, "", "cannot read back the authority's certificate: %w", err)
	}
	return &authority{cert: ca, key: key, trusts: authorities{ca}}, secret, nil
}

func loadAuthority(dir string, now time.Time) (*authority, error) {
	trusts, err := loadAuthorities(dir, now)
	if err != nil {
		return nil, err
	}
	path := filepath.Join(dir, caName+keySuffix)
	data, err := readFile(path, "certificates are issued where `baton pki init` was run; run it there and copy the files")
	if err != nil {
		return nil, err
	}
	key, err := parseKey(path, data)
	if err != nil {
		return nil, err
	}
	for _, ca := range trusts {
		if key.PublicKey.Equal(ca.PublicKey) {
			return &authority{cert: ca, key: key, trusts: trusts}, nil
		}
	}
	return nil, newError(Mismatched, path, "%s is not the key of %s; they come from two clusters", path, caName+certSuffix)
}

// issue makes a certificate and its key for one role and name.
func (a *authority) issue(role Role, name string, hosts []string, now time.Time) ([]newFile, error) {
	key, err := newKey()
	if err != nil {
		return nil, err
	}
	der, err := a.signCertificate(role, name, hosts, &key.PublicKey, now)
	if err != nil {
		return nil, err
	}
	keyPEM, err := encodeKey(key)
	if err != nil {
		return nil, newError(Invalid, "", "cannot encode the key of %q: %w", name, err)
	}
	return []newFile{
		{name + certSuffix, encodeCert(der), 0o644},
		{name + keySuffix, keyPEM, 0o600},
	}, nil
}

// signCertificate signs a certificate for a public key.
func (a *authority) signCertificate(role Role, name string, hosts []string, key *ecdsa.PublicKey, now time.Time) ([]byte, error) {
	notAfter := now.Add(cmp.Or(a.life, leafLife))
	if notAfter.After(a.cert.NotAfter) {
		notAfter = a.cert.NotAfter
	}
	leaf := &x509.Certificate{
		SerialNumber:          newSerial(),
		Subject:               pkix.Name{CommonName: name},
		NotBefore:             now.Add(-backdate),
		NotAfter:              notAfter,
		KeyUsage:              x509.KeyUsageDigitalSignature,
		ExtKeyUsage:           []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth},
		BasicConstraintsValid: true,
		URIs:                  []*url.URL{roleURI(role, name)},
	}
	if role == RoleNode {
		// Only nodes are servers: an operator's certificate without this name
		// and usage cannot pose as one.
		leaf.ExtKeyUsage = append(leaf.ExtKeyUsage, x509.ExtKeyUsageServerAuth)
		leaf.DNSNames = []string{ServerName}
		if err := addHosts(leaf, hosts); err != nil {
			return nil, err
		}
	}
	der, err := x509.CreateCertificate(rand.Reader, leaf, a.cert, key, a.key)
	if err != nil {
		return nil, newError(Invalid, "", "cannot create a certificate for %q: %w", name, err)
	}
	return der, nil
}

// addHosts adds each host to the certificate, as an IP address or a DNS name.
func addHosts(leaf *x509.Certificate, hosts []string) error {
	for _, h := range hosts {
		if ip := net.ParseIP(h); ip != nil {
			leaf.IPAddresses = append(leaf.IPAddresses, ip)
			continue
		}
		if !isHostname(h) {
			return newError(Invalid, "", "%q is neither an IP address nor a host name; give it without port or scheme", h)
		}
		if h != ServerName {
			leaf.DNSNames = append(leaf.DNSNames, h)
		}
	}
	return nil
}

// isHostname accepts dotted labels of letters, digits and dashes (RFC 1123).
func isHostname(h string) bool {
	if h == "" || len(h) > 253 {
		return false
	}
	for label := range strings.SplitSeq(h, ".") {
		if label == "" || len(label) > 63 || label[0] == '-' || label[len(label)-1] == '-' {
			return false
		}
		for i := range len(label) {
			if c := label[i]; !isAlphanumeric(c) && c != '-' {
				return false
			}
		}
	}
	return true
}

func isAlphanumeric(c byte) bool {
	return 'a' <= c && c <= 'z' || 'A' <= c && c <= 'Z' || '0' <= c && c <= '9'
}

// checkName returns an error if name is not a valid node name. A name becomes
// part of two file names and a URI.
func checkName(name string) error {
	bad := func(why string) error {
		return newError(
			Invalid,
			"",
			"%q cannot be a node's name: %s; use 1 to %d letters, digits, dots, dashes and underscores, such as node-1",
			name,
			why,
			nameBytesMax,
		)
	}
	if name == "" {
		return bad("it is empty")
	}
	if len(name) > nameBytesMax {
		return bad("it is too long")
	}
	if !isAlphanumeric(name[0]) {
		return bad("it must begin with a letter or digit")
	}
	for i := range len(name) {
		if c := name[i]; !isAlphanumeric(c) && c != '.' && c != '-' && c != '_' {
			return bad("it has other characters")
		}
	}
	switch strings.ToLower(name) {
	case caName, adminName, "cluster":
		return bad("it is reserved for the cluster's own files")
	}
	return nil
}

func newKey() (*ecdsa.PrivateKey, error) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, newError(Invalid, "", "cannot create a key: %w", err)
	}
	return key, nil
}

// newSerial returns 127 random bits (RFC 5280 requires a positive number of at
// most 20 bytes).
func newSerial() *big.Int {
	b := make([]byte, 16)
	rand.Read(b)
	b[0] &= 0x7f
	return new(big.Int).SetBytes(b)
}
