package pki

import (
	"bytes"
	"crypto/ecdh"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/hpke"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/hex"
	"os"
	"path/filepath"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/baton-cluster/baton/internal/wire"
)

const (
	// lockOutsMax bounds the lock-outs until the authority is replaced by hand. Each adds a link of about 550 bytes
	// to the chain that nodes present, and quic-go accepts a handshake of 16 KiB.
	lockOutsMax = 24
	// privateKeyBytes is the size of a raw private key of P-256.
	privateKeyBytes = 32
)

// succession is a parsed wire.Succession. DESIGN.md describes lock-outs.
type succession struct {
	record      *wire.Succession
	authorities authorities // at least two, the newest first
}

func parseSuccession(record *wire.Succession) (*succession, error) {
	all, err := x509.ParseCertificates(bytes.Join(record.GetAuthorities(), nil))
	if err != nil || len(all) < 2 || len(record.GetLinks()) != len(all)-1 {
		return nil, newError(Unreadable, "", "the record of the last lock-out is damaged; copy %s from another node", successionFile)
	}
	return &succession{record, all}, nil
}

// readSuccession reads ca.succession in dir. It returns nil if there is none.
func readSuccession(dir string) (*succession, error) {
	path := filepath.Join(dir, successionFile)
	data, err := readFile(path, "")
	if KindOf(err) == Missing {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	record := &wire.Succession{}
	if err := proto.Unmarshal(data, record); err != nil {
		return nil, newError(Unreadable, path, "%s is damaged (%w); copy it from another node", path, err)
	}
	return parseSuccession(record)
}

// encodeAsFile encodes ca.succession, with the sealed keys of only one credential.
func (s *succession) encodeAsFile(credential string) newFile {
	record := proto.CloneOf(s.record)
	record.Sealed = slices.DeleteFunc(record.Sealed, func(k *wire.SealedKeys) bool { return k.GetCredential() != credential })
	data, _ := proto.Marshal(record) // its strings are hexadecimal, or were decoded before
	return newFile{successionFile, data, 0o644}
}

// replaces reports whether the lock-out has replaced one of trusts.
func (s *succession) replaces(trusts authorities) bool {
	return slices.ContainsFunc(trusts, s.authorities[1:].contains)
}

// Succession returns the last lock-out that the identity has installed, or nil. The caller must not modify it.
func (id *Identity) Succession() *wire.Succession {
	if s := id.current.Load().succession; s != nil {
		return s.record
	}
	return nil
}

// Authority returns Fingerprint in hex.
func (id *Identity) Authority() string { return hex.EncodeToString(id.Fingerprint()) }

// Accepts reports whether a handshake accepts the certificate with the given Holder.ID and Holder.Authority.
func (id *Identity) Accepts(credential, authority string) bool {
	isAuthority := func(ca *x509.Certificate) bool { return wire.Fingerprint(ca.Raw) == authority }
	return slices.ContainsFunc(id.current.Load().trusts, isAuthority) ||
		slices.Contains(id.Succession().GetKept(), credential)
}

// RefuseNodes makes CheckPeer fail for the nodes of which hasLeft reports true. hasLeft must not block.
func (id *Identity) RefuseNodes(hasLeft func(Holder) bool) { id.hasLeft.Store(&hasLeft) }

// CheckPeer fails with NOT_AUTHORISED if RefuseNodes or a lock-out excludes the certificate that a handshake has verified. All handshakes
// of the identity call it. Call it again for connections that are older than an Install.
func (id *Identity) CheckPeer(cs tls.ConnectionState) error {
	if hasLeft := id.hasLeft.Load(); hasLeft != nil && len(cs.PeerCertificates) > 0 {
		if h := HolderOf(
			cs.PeerCertificates[0],
		); h.Role == RoleNode && !bytes.Equal(cs.PeerCertificates[0].Raw, id.Certificate()) &&
			(*hasLeft)(h) {
			return wire.Errorf(
				wire.Code_NOT_AUTHORISED,
				"node %s has left the cluster: it joins again with an empty PKI directory and a token",
				h.Name,
			)
		}
	}
	m := id.current.Load()
	if m.succession == nil || len(cs.PeerCertificates) == 0 {
		return nil
	}
	// A chain may have the current authority's key in a link, or continue from it to a later authority.
	hasCurrentKey := func(cert *x509.Certificate) bool {
		return slices.ContainsFunc(m.trusts, func(ca *x509.Certificate) bool {
			return bytes.Equal(ca.RawSubjectPublicKeyInfo, cert.RawSubjectPublicKeyInfo)
		})
	}
	for _, chain := range cs.VerifiedChains {
		if slices.ContainsFunc(chain[1:], hasCurrentKey) {
			return nil
		}
	}
	h := HolderOf(cs.PeerCertificates[0])
	if slices.Contains(m.succession.record.GetKept(), h.ID) {
		return nil
	}
	return wire.Errorf(wire.Code_NOT_AUTHORISED, "the certificate of %s (%s) was locked out", describeHolder(h.Role, h.Name), h.ID)
}

// IsShared reports whether the identity's directory has ca.shared; see InitShared.
func (id *Identity) IsShared() bool { return exists(id.dir, sharedFile) }

// CheckInstall returns the reason why the node cannot take part in a lock-out, or nil.
func (id *Identity) CheckInstall() error {
	const byHand = "replace the authority by hand, as `baton pki replace --help` describes"
	switch {
	case !id.IsShared() || !exists(id.dir, caName+keySuffix):
		return newError(
			Invalid,
			"",
			"node %s does not manage its own certificates, as the nodes of a cluster do that began with --init: %s",
			id.name,
			byHand,
		)
	case !CanSign(id.dir) || len(id.current.Load().trusts) > 1:
		return newError(Invalid, "", "node %s cannot sign with its ca.key: finish `baton pki replace` if it has begun", id.name)
	case len(id.Succession().GetLinks()) >= lockOutsMax:
		return newError(Invalid, "", "the cluster has had %d lock-outs, which is the most: %s", lockOutsMax, byHand)
	}
	probe, err := os.CreateTemp(id.dir, "probe")
	if err != nil {
		return newError(Invalid, "", "node %s cannot write to %s (%w): make it writable, or %s", id.name, id.dir, err, byHand)
	}
	_ = probe.Close()
	return os.Remove(probe.Name())
}

// Succeed creates the authority and the cluster secret of a lock-out, and encrypts them to the nodes among kept (HPKE,
// RFC 9180). It also returns a root key as NewRoot does, but wrapped with the new secret. It changes no file.
func (id *Identity) Succeed(kept []*wire.Credential, clusterID []byte, generation uint64) (s *wire.Succession, root []byte, err error) {
	id.mu.Lock()
	defer id.mu.Unlock()
	now := time.Now()
	former, err := loadAuthority(id.dir, now)
	if err != nil {
		return nil, nil, err
	}
	next, secret, err := newAuthority(now)
	if err != nil {
		return nil, nil, err
	}
	link, err := x509.CreateCertificate(rand.Reader, next.cert, former.cert, next.cert.PublicKey, former.key)
	if err != nil {
		return nil, nil, newError(Invalid, "", "cannot sign the new authority: %w", err)
	}
	s = &wire.Succession{Authorities: [][]byte{next.cert.Raw, former.cert.Raw}, Links: [][]byte{link}}
	if last := id.Succession(); last != nil {
		s.Authorities, s.Links = append(s.Authorities, last.GetAuthorities()[1:]...), append(s.Links, last.GetLinks()...)
	}
	key, _ := next.key.Bytes() // a generated key is valid
	for _, c := range kept {
		s.Kept = append(s.Kept, c.GetId())
		if Role(c.GetRole()) != RoleNode {
			continue
		}
		ciphertext, err := sealTo(c.GetPublicKey(), next.cert, slices.Concat(key, secret, id.Secret()))
		if err != nil {
			return nil, nil, newError(Invalid, "", "cannot encrypt to the key of node %s: %w", c.GetName(), err)
		}
		s.Sealed = append(s.Sealed, &wire.SealedKeys{Credential: c.GetId(), Ciphertext: ciphertext})
	}
	root, err = newRoot(clusterKey(secret, purposeWrap), clusterID, generation, rand.Reader)
	return s, root, err
}

// sealInfo binds sealed keys to their purpose and their authority.
func sealInfo(ca *x509.Certificate) []byte {
	return []byte("baton lock-out " + wire.Fingerprint(ca.Raw))
}

func sealTo(publicKey []byte, ca *x509.Certificate, plaintext []byte) ([]byte, error) {
	to, err := hpke.DHKEM(ecdh.P256()).NewPublicKey(publicKey)
	if err != nil {
		return nil, err
	}
	return hpke.Seal(to, hpke.HKDFSHA256(), hpke.AES256GCM(), sealInfo(ca), plaintext)
}

func openWith(key *ecdsa.PrivateKey, ca *x509.Certificate, ciphertext []byte) ([]byte, error) {
	exchanger, err := key.ECDH()
	if err != nil {
		return nil, err
	}
	own, err := hpke.NewDHKEMPrivateKey(exchanger)
	if err != nil {
		return nil, err
	}
	return hpke.Open(own, hpke.HKDFSHA256(), hpke.AES256GCM(), sealInfo(ca), ciphertext)
}

// unseal returns the new authority and all secrets, for the node whose key is in dir.
func (s *succession) unseal(dir, name string) (*authority, secrets, error) {
	own, err := readKey(dir, name)
	if err != nil {
		return nil, nil, err
	}
	ca := s.authorities[0]
	for _, sealed := range s.record.GetSealed() {
		plain, err := openWith(own, ca, sealed.GetCiphertext())
		if err != nil || len(plain) < privateKeyBytes {
			continue
		}
		key, err := ecdsa.ParseRawPrivateKey(elliptic.P256(), plain[:privateKeyBytes])
		all := secrets(slices.Collect(slices.Chunk(plain[privateKeyBytes:], clusterKeyBytes)))
		if err == nil && key.PublicKey.Equal(ca.PublicKey) && all.forAuthority(ca) != nil {
			return &authority{cert: ca, key: key, trusts: s.authorities}, all, nil
		}
	}
	return nil, nil, newError(
		Foreign,
		dir,
		"the keys of node %s in %s were locked out of the cluster; to use this machine again, delete that directory and the node's data, and join with a new token",
		name,
		dir,
	)
}

// Install makes the node use the authority and the secret of a lock-out, on disk and for later handshakes. It reports
// false and does nothing if record is nil or does not replace the node's authority, so an older log or backup cannot
// undo a lock-out. It fails with kind Foreign, and changes nothing, if the lock-out excludes this node.
func (id *Identity) Install(record *wire.Succession) (bool, error) {
	if record == nil {
		return false, nil
	}
	id.mu.Lock()
	defer id.mu.Unlock()
	m := id.current.Load()
	s, err := parseSuccession(record)
	if err != nil || !s.replaces(m.trusts) {
		return false, err
	}
	if _, _, err := s.unseal(id.dir, id.name); err != nil {
		return false, err
	}
	// This write commits the installation: Load derives the other files from it, also after a crash.
	if err := replaceFile(id.dir, s.encodeAsFile(HolderOf(m.Leaf).ID)); err != nil {
		return false, err
	}
	fresh, err := Load(id.dir, id.name)
	if err != nil {
		return false, err
	}
	id.current.Store(fresh.current.Load())
	return true, nil
}

// finishInstall rewrites the files in dir if ca.succession is newer than ca.crt. It writes ca.crt last, so that it
// runs again after a crash.
func finishInstall(dir, name string, now time.Time) error {
	trusts, err := loadAuthorities(dir, now)
	if err != nil {
		return err
	}
	s, err := readSuccession(dir)
	if s == nil || !s.replaces(trusts) {
		return err
	}
	signer, all, err := s.unseal(dir, name)
	if err != nil {
		return err
	}
	key, err := encodeKey(signer.key)
	if err != nil {
		return newError(Invalid, "", "cannot encode the authority's key: %w", err)
	}
	if err := replaceFiles(dir, []newFile{all.encodeAsFile(), {caName + keySuffix, key, 0o600}}); err != nil {
		return err
	}
	if err := signer.renewCertificate(dir, name, now); err != nil {
		return err
	}
	if err := signer.reissueBuiltInOperator(dir, s.record.GetKept(), now); err != nil {
		return err
	}
	return replaceFile(dir, s.authorities[:1].encodeAsFile())
}

// reissueBuiltInOperator keeps the commands on a node's machine working. The operator gets a new key unless it is
// among kept, because the locked-out machine may have a copy.
func (a *authority) reissueBuiltInOperator(dir string, kept []string, now time.Time) error {
	h, ok := builtInOperator(dir)
	switch {
	case !ok:
		return nil
	case slices.Contains(kept, h.ID):
		return a.renewCertificate(dir, adminName, now)
	}
	files, err := a.issue(RoleAdmin, adminName, nil, now)
	if err != nil {
		return err
	}
	return replaceFiles(dir, files)
}
