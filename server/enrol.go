package server

import (
	"context"
	"log/slog"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/internal/ctxerr"
	"github.com/baton-cluster/baton/internal/pki"
	"github.com/baton-cluster/baton/server/recovery"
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
	err := recovery.Enrol(ctx, recovery.EnrolConfig{
		Token:   cfg.Token,
		Addrs:   cfg.Addrs,
		Name:    cfg.Name,
		Host:    cfg.Host,
		PKI:     cfg.PKI,
		Log:     cfg.Log,
		Network: cfg.Network,
		Clock:   cfg.Clock,
	})
	return ctxerr.Wrap(ctx, err)
}
