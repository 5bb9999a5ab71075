package server

import (
	"context"
	"errors"

	"github.com/baton-cluster/baton/internal/ctxerr"
	"github.com/baton-cluster/baton/internal/env/livefile"
	"github.com/baton-cluster/baton/internal/wire"
)

// Reload loads certificates and keys again, and logs the outcome: the node's certificate and the web
// port's, and in the whole process the Redis port's certificate that package cli has loaded, and the
// keys and Redis users of package auth. New connections use them. [Run] and `baton start` call it on
// SIGHUP. The authority's certificate and the cluster key are read only at the start.
//
// If a file or URL cannot be loaded, its former content stays in use, and Reload returns BAD_REQUEST
// with all causes after it has loaded the other sources. If ctx ends first, Reload returns, and the loading goes on.
func (n *Node) Reload(ctx context.Context) error {
	if err := ctxerr.Check(ctx); err != nil {
		return err
	}
	done := make(chan error, 1)
	go func() { done <- n.reload() }()
	select {
	case err := <-done:
		return err
	case <-ctx.Done():
		return wire.Errorf(wire.Code_DEADLINE_EXCEEDED, "the reload has not finished: %w", ctx.Err())
	}
}

func (n *Node) reload() error {
	loaded, errs := livefile.ReloadAll()
	if _, err := n.identity.Refresh(); err != nil {
		errs = append(errs, err)
	} else {
		loaded = append(loaded, n.cfg.Name+".crt")
	}
	if err := errors.Join(errs...); err != nil {
		n.cfg.Log.Warn("some certificates or keys cannot be reloaded; their former content stays in use", "err", err, "reloaded", loaded)
		return wire.Errorf(wire.Code_BAD_REQUEST, "cannot reload: %w", err)
	}
	n.cfg.Log.Info("reloaded certificates and keys", "reloaded", loaded)
	return nil
}
