package pki

import (
	"crypto/tls"
	"path/filepath"
	"slices"
	"time"

	"github.com/baton-cluster/baton/internal/wire"
)

// RoleOf returns the role and name in the peer's certificate, as verified by
// this connection's handshake. Without a verified certificate the role is
// RoleNone.
func RoleOf(cs tls.ConnectionState) (role Role, name string) {
	if len(cs.VerifiedChains) == 0 || len(cs.PeerCertificates) == 0 {
		return RoleNone, ""
	}
	return roleOfCert(cs.PeerCertificates[0])
}

// PeerServer returns the configuration for the management port: mutual TLS 1.3
// with the given protocols. The client must present a node certificate of this
// cluster, or, for the admin protocol, an operator certificate.
func (id *Identity) PeerServer(alpn ...string) *tls.Config {
	return &tls.Config{
		MinVersion:     tls.VersionTLS13,
		GetCertificate: id.serverCert,
		ClientAuth:     tls.RequireAndVerifyClientCert,
		ClientCAs:      id.current.Load().roots,
		NextProtos:     slices.Clone(alpn),
		// These connections live for a long time, so resumption would save
		// nothing.
		SessionTicketsDisabled: true,
		VerifyConnection:       id.withCheckPeer(verifyClient),
	}
}

// MgmtServer is like PeerServer, but also accepts clients without a
// certificate, for the enrolment protocol only. It sends them the authority's
// certificate along with the node's, so that they can check it against their
// join token.
func (id *Identity) MgmtServer(alpn ...string) *tls.Config {
	enrol := &tls.Config{
		MinVersion: tls.VersionTLS13,
		GetCertificate: func(*tls.ClientHelloInfo) (*tls.Certificate, error) {
			own := id.current.Load()
			return &tls.Certificate{Certificate: [][]byte{own.Leaf.Raw, own.issuer.Raw}, PrivateKey: own.PrivateKey, Leaf: own.Leaf}, nil
		},
		NextProtos:             []string{alpnEnrol},
		SessionTicketsDisabled: true,
	}
	conf := id.PeerServer(alpn...)
	conf.GetConfigForClient = func(hello *tls.ClientHelloInfo) (*tls.Config, error) {
		if slices.Contains(hello.SupportedProtos, alpnEnrol) {
			return enrol, nil
		}
		return id.PeerServer(alpn...), nil // a lock-out may have added an authority since
	}
	return conf
}

// PeerClient returns the configuration for dialling a management port with one
// protocol.
func (id *Identity) PeerClient(alpn string) *tls.Config {
	return &tls.Config{
		MinVersion:           tls.VersionTLS13,
		GetClientCertificate: id.clientCert,
		RootCAs:              id.current.Load().roots,
		ServerName:           ServerName,
		NextProtos:           []string{alpn},
		VerifyConnection:     id.withCheckPeer(verifyServer),
	}
}

// UserServer returns the configuration for the user port (QUIC) with the given
// protocols. Clients need no certificate, but "baton-relay/1" is for nodes
// only. Relays get a separate configuration, chosen by the protocols that they
// offer, because a server must request a certificate before the protocol is
// negotiated.
//
// Session tickets are encrypted with the ring's newest key and decrypted with
// any key of the ring, so a client can resume its TLS session at any node.
// Tickets are disabled for relay connections.
func (id *Identity) UserServer(ring *Ring, alpn ...string) *UserTLS {
	base := &tls.Config{
		MinVersion:     tls.VersionTLS13,
		GetCertificate: id.serverCert,
		NextProtos:     slices.DeleteFunc(slices.Clone(alpn), func(p string) bool { return p == alpnRelay }),
	}
	u := &UserTLS{config: base, base: base}
	u.SetRing(ring)
	if !slices.Contains(alpn, alpnRelay) {
		return u
	}
	relay := id.PeerServer(alpnRelay)
	u.config = base.Clone()
	// Otherwise a relay's handshake would fail before GetConfigForClient is
	// called.
	u.config.NextProtos = slices.Clone(alpn)
	u.config.GetConfigForClient = func(hello *tls.ClientHelloInfo) (*tls.Config, error) {
		if slices.Contains(hello.SupportedProtos, alpnRelay) {
			return relay, nil
		}
		return base, nil
	}
	return u
}

// RelayClient returns the configuration for dialling another node's user port
// to relay sessions.
func (id *Identity) RelayClient() *tls.Config { return id.PeerClient(alpnRelay) }

// LoadClient reads ca.crt from dir and returns a client configuration. It
// verifies that the server is a node of that cluster, and offers the client
// protocol.
func LoadClient(dir string) (*tls.Config, error) {
	trusts, err := loadAuthorities(filepath.Clean(dir), time.Now())
	if err != nil {
		return nil, err
	}
	return &tls.Config{
		MinVersion:       tls.VersionTLS13,
		RootCAs:          trusts.pool(),
		ServerName:       ServerName,
		NextProtos:       []string{alpnUser},
		VerifyConnection: verifyServer,
	}, nil
}

// withCheckPeer returns a function that calls verify, and then CheckPeer.
func (id *Identity) withCheckPeer(verify func(tls.ConnectionState) error) func(tls.ConnectionState) error {
	return func(cs tls.ConnectionState) error {
		if err := verify(cs); err != nil {
			return err
		}
		return id.CheckPeer(cs)
	}
}

// verifyClient runs after the chain was verified, on every connection.
func verifyClient(cs tls.ConnectionState) error {
	role, name := RoleOf(cs)
	switch {
	case cs.NegotiatedProtocol == "":
		return wire.Errorf(wire.Code_WRONG_VERSION, "the client offers no supported protocol")
	case role == RoleNode:
		return nil
	case role.IsOperator() && cs.NegotiatedProtocol == alpnAdmin:
		return nil
	}
	return wire.Errorf(wire.Code_NOT_AUTHORISED, "%s may not use protocol %s", describeHolder(role, name), cs.NegotiatedProtocol)
}

// verifyServer runs after the chain and the server's name were verified.
func verifyServer(cs tls.ConnectionState) error {
	if cs.NegotiatedProtocol == "" {
		return wire.Errorf(wire.Code_WRONG_VERSION, "no protocol was negotiated; the server may run another version")
	}
	if role, name := RoleOf(cs); role != RoleNode {
		return wire.Errorf(wire.Code_NOT_AUTHORISED, "the server's certificate (%s) is not a node certificate", describeHolder(role, name))
	}
	return nil
}
