package pki

import (
	"bytes"
	"crypto/rand"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"encoding/base64"
	"encoding/hex"
	"strings"

	"github.com/baton-cluster/baton/internal/wire"
)

// JoinToken lets nodes without a certificate join. It names the cluster and
// its authority, so that a node can verify the server before it sends the
// secret.
type JoinToken struct {
	Cluster   [wire.IDBytes]byte
	Authority [wire.HashBytes]byte // SHA-256 of the authority's certificate
	ID        [wire.IDBytes]byte   // not secret
	Secret    [32]byte
}

const (
	// tokenPrefix identifies a join token for people and for scanners that look
	// for leaked secrets. The number rises with the format.
	tokenPrefix = "baton-join-1."
	// tokenSumBytes is the size of the checksum, a truncated SHA-256, which
	// distinguishes a damaged token from a forged token.
	tokenSumBytes = 4
	tokenBytes    = 2*wire.IDBytes + wire.HashBytes + 32
)

// NewJoinToken returns a random token for this identity's authority. The caller
// must set Cluster.
func (id *Identity) NewJoinToken() JoinToken {
	t := JoinToken{Authority: [wire.HashBytes]byte(id.Fingerprint())}
	rand.Read(t.ID[:])
	rand.Read(t.Secret[:])
	return t
}

// SecretHash returns the hash that the cluster stores instead of the secret.
// The secret is 256 random bits, so a plain hash is sufficient.
func (t JoinToken) SecretHash() []byte { return SecretHash(t.Secret[:]) }

// SecretHash returns the hash of a secret that a joining node presented.
func SecretHash(secret []byte) []byte {
	sum := sha256.Sum256(secret)
	return sum[:]
}

// IDText returns the id in hex.
func (t JoinToken) IDText() string { return hex.EncodeToString(t.ID[:]) }

// Text returns the encoded token, which is a secret.
func (t JoinToken) Text() string {
	b := t.bytes()
	sum := sha256.Sum256(b)
	return tokenPrefix + base64.RawURLEncoding.EncodeToString(append(b, sum[:tokenSumBytes]...))
}

// String returns only the token's id, so that the secret stays out of logs.
func (t JoinToken) String() string { return "join token " + t.IDText() }

func (t JoinToken) bytes() []byte {
	return bytes.Join([][]byte{t.Cluster[:], t.Authority[:], t.ID[:], t.Secret[:]}, nil)
}

// ParseJoinToken decodes the output of Text, ignoring surrounding spaces and
// line breaks. It fails with BAD_REQUEST if the token is malformed.
func ParseJoinToken(text string) (t JoinToken, err error) {
	rest, ok := strings.CutPrefix(strings.TrimSpace(text), tokenPrefix)
	raw, err := base64.RawURLEncoding.Strict().DecodeString(rest)
	if !ok || err != nil || len(raw) != tokenBytes+tokenSumBytes {
		return t, wire.Errorf(
			wire.Code_BAD_REQUEST,
			"invalid join token: copy the whole line that `baton token create --role join` prints, from %q on",
			tokenPrefix,
		)
	}
	b, sum := raw[:tokenBytes], sha256.Sum256(raw[:tokenBytes])
	if !bytes.Equal(sum[:tokenSumBytes], raw[tokenBytes:]) {
		return t, wire.Errorf(
			wire.Code_BAD_REQUEST,
			"the join token is damaged: copy the whole line that `baton token create --role join` printed once more",
		)
	}
	for _, part := range [][]byte{t.Cluster[:], t.Authority[:], t.ID[:], t.Secret[:]} {
		b = b[copy(part, b):]
	}
	return t, nil
}

// EnrolClient returns the configuration for a node that joins with the token.
// The server must be a node of the token's authority; otherwise the handshake
// fails with WRONG_CLUSTER before the token is sent.
func (t JoinToken) EnrolClient() *tls.Config {
	return &tls.Config{
		MinVersion: tls.VersionTLS13,
		ServerName: ServerName,
		NextProtos: []string{alpnEnrol},
		// The authority's certificate arrives in the handshake: see verifyServerCert.
		InsecureSkipVerify: true,
		VerifyConnection:   func(cs tls.ConnectionState) error { _, err := t.verifyServerCert(cs); return err },
	}
}

// verifyServerCert checks the server's certificate against the token, and returns the
// authority's certificate.
func (t JoinToken) verifyServerCert(cs tls.ConnectionState) (*x509.Certificate, error) {
	if cs.NegotiatedProtocol != alpnEnrol {
		return nil, wire.Errorf(
			wire.Code_WRONG_VERSION,
			"the server does not accept join tokens: check that both nodes run the same version",
		)
	}
	for _, ca := range cs.PeerCertificates {
		if sha256.Sum256(ca.Raw) != t.Authority {
			continue
		}
		pool := x509.NewCertPool()
		pool.AddCert(ca)
		leaf := cs.PeerCertificates[0]
		if _, err := leaf.Verify(x509.VerifyOptions{Roots: pool, DNSName: ServerName}); err != nil {
			return nil, wire.Errorf(wire.Code_NOT_AUTHORISED, "the server is not a node of the token's cluster: %v", err)
		}
		if role, name := roleOfCert(leaf); role != RoleNode {
			return nil, wire.Errorf(
				wire.Code_NOT_AUTHORISED,
				"the server's certificate (%s) is not a node certificate",
				describeHolder(role, name),
			)
		}
		return ca, nil
	}
	return nil, wire.Errorf(
		wire.Code_WRONG_CLUSTER,
		"the server and the join token belong to different clusters, or the token is older than a lock-out: check --join, or create a token in that cluster",
	)
}
