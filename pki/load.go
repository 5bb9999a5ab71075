package pki

import (
	"bytes"
	"crypto/hkdf"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"encoding/hex"
	"net/url"
	"path/filepath"
	"strings"
	"sync/atomic"
	"time"
)

// Identity holds the credentials of a node or operator: the authorities that it
// trusts, its own certificate, and the cluster's secrets. Only the certificate
// changes, by Refresh.
type Identity struct {
	dir    string
	name   string
	role   Role
	trusts authorities
	cert   atomic.Pointer[issued]
	// secrets has all secrets of cluster.key; keys has the secret of each
	// authority in trusts. Both are empty for an operator.
	secrets secrets
	keys    secrets
}

// issued is a certificate with its key and its issuer. The issuer is cached
// because finding it costs a signature check.
type issued struct {
	*tls.Certificate
	issuer *x509.Certificate
}

// Load reads a node's identity from dir: ca.crt, cluster.key, NAME.crt and
// NAME.key. An error is an *Error that names the missing, foreign, expired or
// mismatched file.
func Load(dir, name string) (*Identity, error) { return loadAt(dir, name, time.Now()) }

func loadAt(dir, name string, now time.Time) (*Identity, error) {
	if err := checkName(name); err != nil {
		return nil, err
	}
	id, err := loadLeaf(dir, RoleNode, name, now)
	if err != nil {
		return nil, err
	}
	if id.secrets, err = readSecrets(dir); err != nil {
		return nil, err
	}
	for _, ca := range id.trusts {
		key := id.secrets.forAuthority(ca)
		if key == nil {
			path := filepath.Join(dir, clusterKeyFile)
			return nil, newError(Mismatched, path, "%s does not belong to %s; copy both from where `baton pki init` or `baton pki replace` was run last", path, caName+certSuffix)
		}
		id.keys = append(id.keys, key)
	}
	return id, nil
}

// LoadAdmin reads an operator's identity from dir: ca.crt, admin.crt and
// admin.key. It has no ClusterKey.
func LoadAdmin(dir string) (*Identity, error) {
	return loadLeaf(dir, RoleAdmin, adminName, time.Now())
}

func loadLeaf(dir string, role Role, name string, now time.Time) (*Identity, error) {
	trusts, err := loadAuthorities(dir, now)
	if err != nil {
		return nil, err
	}
	hint := "issue it with `baton pki issue " + dir + " --name " + name + "` where the authority's key is, and copy it here"
	if role == RoleAdmin {
		hint = "copy it from where `baton pki init` was run"
	}
	certPath := filepath.Join(dir, name+certSuffix)
	data, err := readFile(certPath, hint)
	if err != nil {
		return nil, err
	}
	cert, err := parseCert(certPath, data)
	if err != nil {
		return nil, err
	}
	if err := checkLeaf(certPath, trusts, cert, role, name, now); err != nil {
		return nil, err
	}
	keyPath := filepath.Join(dir, name+keySuffix)
	if data, err = readFile(keyPath, hint); err != nil {
		return nil, err
	}
	key, err := parseKey(keyPath, data)
	if err != nil {
		return nil, err
	}
	if !key.PublicKey.Equal(cert.PublicKey) {
		return nil, newError(Mismatched, keyPath, "%s is not the key of %s; %s", keyPath, certPath, hint)
	}
	id := &Identity{dir: dir, name: name, role: role, trusts: trusts}
	id.cert.Store(&issued{&tls.Certificate{Certificate: [][]byte{cert.Raw}, PrivateKey: key, Leaf: cert}, trusts.issuer(cert)})
	return id, nil
}

// authorities lists the authorities that a process trusts: one, or two during a
// replacement (see Replace).
type authorities []*x509.Certificate

// issuer returns the authority that issued a certificate, nil if none of them did.
func (a authorities) issuer(cert *x509.Certificate) *x509.Certificate {
	for _, ca := range a {
		if cert.CheckSignatureFrom(ca) == nil {
			return ca
		}
	}
	return nil
}

func (a authorities) pool() *x509.CertPool {
	pool := x509.NewCertPool()
	for _, ca := range a {
		pool.AddCert(ca)
	}
	return pool
}

// loadAuthorities reads ca.crt. It skips expired authorities, and fails if all
// have expired.
func loadAuthorities(dir string, now time.Time) (authorities, error) {
	path := filepath.Join(dir, caName+certSuffix)
	data, err := readFile(path, "make a cluster's files with `baton pki init "+dir+"`, copy them from where that was done, or name their directory (--pki, BATON_PKI)")
	if err != nil {
		return nil, err
	}
	certs, err := parseCerts(path, data)
	if err != nil {
		return nil, err
	}
	var valid authorities
	var ended error
	for _, ca := range certs {
		if !ca.IsCA || !bytes.Equal(ca.RawIssuer, ca.RawSubject) || ca.CheckSignatureFrom(ca) != nil {
			return nil, newError(Foreign, path, "%s is not a cluster's authority; copy the one that `baton pki init` made", path)
		}
		if err := checkValidityPeriod(path, ca, now); err != nil {
			ended = err
			continue
		}
		valid = append(valid, ca)
	}
	if len(valid) == 0 {
		return nil, ended
	}
	return valid, nil
}

// checkLeaf verifies a node's or operator's certificate when it is loaded, to report a
// specific problem where a handshake would only fail with a general TLS alert.
func checkLeaf(path string, trusts authorities, cert *x509.Certificate, role Role, name string, now time.Time) error {
	if trusts.issuer(cert) == nil {
		return newError(Foreign, path, "%s was not issued by the authority in %s; copy both again from where `baton pki init` was run", path, caName+certSuffix)
	}
	if err := checkValidityPeriod(path, cert, now); err != nil {
		return err
	}
	gotRole, gotName := roleOfCert(cert)
	if gotRole != role || gotName != name {
		return newError(Foreign, path, "%s is the certificate of %s, not of %s; issue a certificate under that name instead of renaming files", path, describeHolder(gotRole, gotName), describeHolder(role, name))
	}
	return nil
}

func checkValidityPeriod(path string, cert *x509.Certificate, now time.Time) error {
	if now.After(cert.NotAfter) {
		return newError(Expired, path, "%s expired on %s; renew it with `baton pki renew` where the authority's key is, and copy it here (or correct this machine's clock: it shows %s)",
			path, cert.NotAfter.UTC().Format(time.RFC3339), now.UTC().Format(time.RFC3339))
	}
	if now.Before(cert.NotBefore) {
		return newError(Expired, path, "%s is not valid before %s; correct this machine's clock: it shows %s",
			path, cert.NotBefore.UTC().Format(time.RFC3339), now.UTC().Format(time.RFC3339))
	}
	return nil
}

// Fingerprint returns the SHA-256 of the issuing authority's certificate. It
// identifies the cluster until the cluster has an id.
func (id *Identity) Fingerprint() []byte {
	sum := sha256.Sum256(id.cert.Load().issuer.Raw)
	return sum[:]
}

// ClusterKey derives 32 bytes from the cluster's secret (HKDF, RFC 5869). Each
// purpose has its own key, which is the same on all nodes. During a replacement
// (see Replace) the key is derived from the former secret, which all nodes
// have. ClusterKey returns nil for an operator, which has no secret.
func (id *Identity) ClusterKey(purpose string) []byte {
	if len(id.keys) == 0 {
		return nil
	}
	return clusterKey(id.keys[len(id.keys)-1], purpose)
}

// ClusterKeys returns the current keys for a purpose: one, or two during a
// replacement. The first key belongs to the authority that issued the node's
// certificate. A node gets a certificate from the new authority only after all
// nodes have both keys.
func (id *Identity) ClusterKeys(purpose string) [][]byte {
	keys := [][]byte{clusterKey(id.secrets.forAuthority(id.cert.Load().issuer), purpose)}
	for _, secret := range id.keys {
		if key := clusterKey(secret, purpose); !bytes.Equal(key, keys[0]) {
			keys = append(keys, key)
		}
	}
	return keys
}

// FirstKey returns the key for a purpose that is derived from the cluster's
// oldest secret. Use it to identify the cluster, not to protect data.
func (id *Identity) FirstKey(purpose string) []byte {
	return clusterKey(id.secrets[len(id.secrets)-1], purpose)
}

func clusterKey(secret []byte, purpose string) []byte {
	return deriveKey(secret, "baton key: "+purpose)
}

// generationZeroKey returns the key for a purpose in generation 0 of the key ring.
func (id *Identity) generationZeroKey(purpose string) []byte {
	return id.ClusterKey(purpose + ", generation 0")
}

// purposeReset, followed by a node's id, is the label from which that node's ResetKey is
// derived.
const purposeReset = "stateless reset of "

// ResetKey returns the key of the stateless resets by which a restarted node ends
// its former connections. Each node has its own, and keeps it across restarts. If
// all nodes shared one, an observer of a packet could have another node end the
// connection (RFC 9000, section 21.11). Do not call ResetKey for an operator:
// operators have no cluster secret.
func (id *Identity) ResetKey(node string) [32]byte {
	return [32]byte(id.generationZeroKey(purposeReset + node))
}

// secretFingerprint returns a value that identifies a cluster secret. It is safe to publish:
// an HKDF output reveals nothing about 256 random bits.
func secretFingerprint(secret []byte) string {
	return hex.EncodeToString(deriveKey(secret, "baton check value")[:16])
}

func deriveKey(secret []byte, info string) []byte {
	key, err := hkdf.Key(sha256.New, secret, nil, info, 32)
	if err != nil {
		// Only a length over 255 hashes can fail, and it is a constant.
		panic("pki: " + err.Error())
	}
	return key
}

// roleURI returns the URI name that records a role and name in a certificate.
func roleURI(role Role, name string) *url.URL {
	return &url.URL{Scheme: "baton", Host: string(role), Path: "/" + name}
}

// roleOfCert returns the role and name in a certificate's baton:// URI. A
// certificate without exactly one such URI has no role.
func roleOfCert(cert *x509.Certificate) (Role, string) {
	role, name := RoleNone, ""
	for _, u := range cert.URIs {
		if u.Scheme != "baton" {
			continue
		}
		if role != RoleNone {
			return RoleNone, ""
		}
		switch Role(u.Host) {
		case RoleNode:
			role = RoleNode
		case RoleAdmin:
			role = RoleAdmin
		default:
			return RoleNone, ""
		}
		name = strings.TrimPrefix(u.Path, "/")
	}
	return role, name
}

func describeHolder(role Role, name string) string {
	switch role {
	case RoleNode:
		return "node " + name
	case RoleAdmin:
		return "operator " + name
	}
	return "without a role"
}
