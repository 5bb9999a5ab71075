package recovery

import (
	"context"
	"log/slog"
	"time"

	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/pki"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/rpcnet/peer"
)

// enrolPause is the pause before Enrol tries all addresses again.
const enrolPause = time.Second

// EnrolConfig has the fields of server.EnrolConfig, which documents them.
type EnrolConfig struct {
	Token   string
	Addrs   []string
	Name    string
	Host    string
	PKI     string
	Log     *slog.Logger
	Network env.Network
	Clock   env.Clock
}

// Enrol obtains a new node's certificate with a join token; see server.Enrol.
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
	req := &wire.EnrolReq{
		ClusterId: token.Cluster[:],
		Token:     token.ID[:],
		Secret:    token.Secret[:],
		Name:      cfg.Name,
		Host:      cfg.Host,
		Request:   request,
	}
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
