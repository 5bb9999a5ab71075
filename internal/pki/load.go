package pki

import (
	"bytes"
	"cmp"
	"crypto"
	"crypto/hkdf"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"encoding/hex"
	"net/url"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

// Identity holds the credentials of a node or operator: the authorities that it
// trusts, its own certificate, and the cluster's secrets. Refresh changes the
// certificate, and Install all three. It is safe for concurrent use.
type Identity struct {
	dir     string
	name    string
	role    Role
	mu      sync.Mutex // serializes changes of current and of the files
	current atomic.Pointer[material]

	passKeys atomic.Pointer[derivedKeys]       // see keysOfPasses
	hasLeft  atomic.Pointer[func(Holder) bool] // see RefuseNodes
}

// material is the content of an identity's files. It is immutable.
type material struct {
	*tls.Certificate
	// issuer is cached because finding it costs a signature check. It is nil for an operator who has
	// a newer ca.crt than certificate.
	issuer     *x509.Certificate
	trusts     authorities
	succession *succession    // nil unless a lock-out has created one of trusts
	roots      *x509.CertPool // trusts, and the authorities that lock-outs have replaced
	// secrets has all secrets of cluster.key; keys has the secret of each
	// authority in trusts. Both are empty for an operator.
	secrets secrets
	keys    secrets
}

// Load reads a node's identity from dir: ca.crt, cluster.key, NAME.crt and
// NAME.key. An error is an *Error that names the missing, foreign, expired or
// mismatched file.
func Load(dir, name string) (*Identity, error) { return loadAt(dir, name, time.Now()) }

func loadAt(dir, name string, now time.Time) (*Identity, error) {
	if err := checkName(name); err != nil {
		return nil, err
	}
	if err := finishInstall(dir, name, now); err != nil {
		return nil, err
	}
	id, err := loadLeaf(dir, RoleNode, name, now)
	if err != nil {
		return nil, err
	}
	m := id.current.Load()
	if m.secrets, err = readSecrets(dir); err != nil {
		return nil, err
	}
	for _, ca := range m.trusts {
		key := m.secrets.forAuthority(ca)
		if key == nil {
			path := filepath.Join(dir, clusterKeyFile)
			return nil, newError(
				Mismatched,
				path,
				"%s does not belong to %s; copy both from where `baton pki init` or `baton pki replace` was run last",
				path,
				caName+certSuffix,
			)
		}
		m.keys = append(m.keys, key)
	}
	return id, nil
}

// LoadAdmin reads an operator's identity from dir: ca.crt, admin.crt and
// admin.key, whatever the operator's name and role. It has no ClusterKey.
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
	s, err := readSuccession(dir)
	if err != nil {
		return nil, err
	}
	m := material{trusts: trusts, roots: trusts.pool()}
	if s != nil && trusts.contains(s.authorities[0]) {
		m.succession, m.roots = s, slices.Concat(trusts, s.authorities).pool()
	}
	id := &Identity{dir: dir, name: name, role: role}
	id.current.Store(m.withCertificate(cert, key))
	return id, nil
}

// withCertificate returns a copy of m with another certificate.
func (m material) withCertificate(cert *x509.Certificate, key crypto.PrivateKey) *material {
	chain := [][]byte{cert.Raw}
	if m.issuer = m.trusts.issuer(cert); m.succession != nil && m.succession.authorities[0].Equal(m.issuer) {
		chain = append(chain, m.succession.record.GetLinks()...)
	}
	m.Certificate = &tls.Certificate{Certificate: chain, PrivateKey: key, Leaf: cert}
	return &m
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

func (a authorities) contains(ca *x509.Certificate) bool { return slices.ContainsFunc(a, ca.Equal) }

// encodeAsFile encodes the authorities as ca.crt.
func (a authorities) encodeAsFile() newFile {
	f := newFile{name: caName + certSuffix, mode: 0o644}
	for _, ca := range a {
		f.data = append(f.data, encodeCert(ca.Raw)...)
	}
	return f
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
	data, err := readFile(
		path,
		"make a cluster's files with `baton pki init "+dir+"`, copy them from where that was done, or name their directory (--pki, BATON_PKI)",
	)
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
	if h := HolderOf(cert); name == adminName && h.IsNamedOperator() {
		// The issuer may be missing from ca.crt, because a lock-out keeps such certificates.
		if now.After(cert.NotAfter) {
			return newError(
				Expired,
				path,
				"%s expired on %s; ask for a new credential, which `baton token create %s --role ROLE` makes",
				path,
				cert.NotAfter.UTC().Format(time.RFC3339),
				h.Name,
			)
		}
		return checkValidityPeriod(path, cert, now)
	}
	if trusts.issuer(cert) == nil {
		return newError(
			Foreign,
			path,
			"%s was not issued by the authority in %s; copy both again from where `baton pki init` was run",
			path,
			caName+certSuffix,
		)
	}
	if err := checkValidityPeriod(path, cert, now); err != nil {
		return err
	}
	gotRole, gotName := roleOfCert(cert)
	if gotRole != role || gotName != name {
		return newError(
			Foreign,
			path,
			"%s is the certificate of %s, not of %s; issue a certificate under that name instead of renaming files",
			path,
			describeHolder(gotRole, gotName),
			describeHolder(role, name),
		)
	}
	return nil
}

func checkValidityPeriod(path string, cert *x509.Certificate, now time.Time) error {
	if now.After(cert.NotAfter) {
		return newError(
			Expired,
			path,
			"%s expired on %s; renew it with `baton pki renew` where the authority's key is, and copy it here (or correct this machine's clock: it shows %s)",
			path,
			cert.NotAfter.UTC().Format(time.RFC3339),
			now.UTC().Format(time.RFC3339),
		)
	}
	if now.Before(cert.NotBefore) {
		return newError(
			Expired,
			path,
			"%s is not valid before %s; correct this machine's clock: it shows %s (or, if that is right, renew the certificate with `baton pki renew` where the authority's key is)",
			path,
			cert.NotBefore.UTC().Format(time.RFC3339),
			now.UTC().Format(time.RFC3339),
		)
	}
	return nil
}

// Fingerprint returns the SHA-256 of the issuing authority's certificate. It
// identifies the cluster until the cluster has an id.
func (id *Identity) Fingerprint() []byte {
	m := id.current.Load()
	sum := sha256.Sum256(cmp.Or(m.issuer, m.trusts[0]).Raw)
	return sum[:]
}

// ClusterKey derives 32 bytes from the cluster's secret (HKDF, RFC 5869). Each
// purpose has its own key, which is the same on all nodes. During a replacement
// (see Replace) the key is derived from the former secret, which all nodes
// have. ClusterKey returns nil for an operator, which has no secret.
func (id *Identity) ClusterKey(purpose string) []byte {
	keys := id.current.Load().keys
	if len(keys) == 0 {
		return nil
	}
	return clusterKey(keys[len(keys)-1], purpose)
}

// ClusterKeys returns the current keys for a purpose: one, or two during a
// replacement. The first key belongs to the authority that issued the node's
// certificate. A node gets a certificate from the new authority only after all
// nodes have both keys.
func (id *Identity) ClusterKeys(purpose string) [][]byte {
	return id.current.Load().clusterKeys(purpose)
}

func (m *material) clusterKeys(purpose string) [][]byte {
	keys := [][]byte{clusterKey(m.secrets.forAuthority(m.issuer), purpose)}
	for _, secret := range m.keys {
		if key := clusterKey(secret, purpose); !bytes.Equal(key, keys[0]) {
			keys = append(keys, key)
		}
	}
	return keys
}

// FirstKey returns the key for a purpose that is derived from the cluster's
// oldest secret. Use it to identify the cluster, not to protect data.
func (id *Identity) FirstKey(purpose string) []byte {
	all := id.current.Load().secrets
	return clusterKey(all[len(all)-1], purpose)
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
		if role = Role(u.Host); role != RoleNode && !role.IsOperator() {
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
	case RoleAdmin, RoleBackup, RoleReadOnly:
		return "operator " + name
	}
	return "without a role"
}
