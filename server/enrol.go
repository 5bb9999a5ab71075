package server

import (
	"context"
	"log/slog"
	"time"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/net/peer"
	"github.com/baton-cluster/baton/internal/pki"
	"github.com/baton-cluster/baton/internal/wire"
)

// EnrolConfig configures [Enrol], which obtains a certificate for a new node.
type EnrolConfig struct {
	Token string   // the join token that CreateJoinToken returned
	Addrs []string // management addresses of the cluster's nodes
	Name  string   // the new node's name
	Host  string   // the host at which the new node is reached; may be empty
	PKI   string   // the directory for certificates and keys; created if missing
	Log   *slog.Logger
	// Network and Clock default to the operating system's.
	Network baton.Network
	Clock   baton.Clock
}

// Enrolled reports whether the directory holds a certificate for the node already.
func Enrolled(dir, name string) bool { return pki.Enrolled(dir, name) }

// enrolPause is the pause before Enrol tries all addresses again.
const enrolPause = time.Second

// Enrol obtains the files that Open needs: ca.crt, cluster.key, and a
// certificate for a private key that is generated locally and never sent. If the
// cluster shares its authority (as after `baton start --init`), it also obtains ca.key and an
// operator's certificate. It does nothing if Name's certificate exists already.
// It retries until a node responds or ctx ends.
//
// Errors: BAD_REQUEST, WRONG_CLUSTER (before the secret is sent), TOKEN_UNKNOWN,
// TOKEN_USED, TOKEN_EXPIRED, TOKEN_REVOKED, TOKEN_WRONG_NAME, TOKEN_WRONG_CLUSTER,
// NAME_IN_USE, NO_AUTHORITY.
func Enrol(ctx context.Context, cfg EnrolConfig) error {
	if pki.Enrolled(cfg.PKI, cfg.Name) {
		return nil
	}
	if cfg.Network == nil {
		cfg.Network = env.OSNetwork{}
	}
	if cfg.Clock == nil {
		cfg.Clock = env.OSClock{}
	}
	if cfg.Log == nil {
		cfg.Log = slog.New(slog.DiscardHandler)
	}
	if len(cfg.Addrs) == 0 {
		return wire.Errorf(wire.Code_BAD_REQUEST, "no node of the cluster is named: use --join HOST:PORT")
	}
	token, err := pki.ParseJoinToken(cfg.Token)
	if err != nil {
		return err
	}
	if err := pki.CheckRequest(cfg.Name, cfg.Host); err != nil {
		return err
	}
	request, err := pki.Request(cfg.PKI, cfg.Name)
	if err != nil {
		return err
	}
	req := &wire.EnrolReq{ClusterId: token.Cluster[:], Token: token.ID[:], Secret: token.Secret[:], Name: cfg.Name, Host: cfg.Host, Request: request}
	for {
		for _, addr := range cfg.Addrs {
			resp, cs, callErr := peer.Enrol(ctx, cfg.Network, token.EnrolClient(), addr, req)
			if callErr == nil {
				return token.Enrol(cfg.PKI, cfg.Name, cs, resp)
			}
			if err = callErr; !wire.CodeOf(err).Retryable() {
				return err
			}
			cfg.Log.Warn("the certificate request failed: retrying", "addr", addr, "err", err)
		}
		if env.Sleep(ctx, cfg.Clock, enrolPause) != nil {
			return err
		}
	}
}
