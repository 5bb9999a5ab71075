package keyring

import (
	"context"
	"log/slog"
	"time"

	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/pki"
)

const (
	// certEvery is how often a node looks whether its certificate was renewed: an
	// operator who copied one waits for no more than this.
	certEvery = time.Minute
	// certWarning is how long before its end a certificate is warned of, each day.
	certWarning      = 30 * 24 * time.Hour
	certWarningEvery = 24 * time.Hour
)

// watchCertificate takes up a renewed certificate without a restart, and says in
// time that one is needed.
func WatchCertificate(ctx context.Context, id *pki.Identity, name string, clock env.Clock, log *slog.Logger) {
	w := certWatch{identity: id, name: name, clock: clock, log: log}
	for {
		w.look()
		if env.Sleep(ctx, clock, certEvery) != nil {
			return
		}
	}
}

type certWatch struct {
	identity *pki.Identity
	name     string // of the node
	clock    env.Clock
	log      *slog.Logger
	told     string        // the last error, logged once
	warned   time.Duration // when the end was last warned of; 0: never
}

func (w *certWatch) look() {
	renewed, err := w.identity.Refresh()
	switch {
	case err == nil:
		w.told = ""
	case err.Error() != w.told:
		w.told = err.Error()
		w.log.Warn("the certificate on disk cannot be loaded; the node continues with the former one", "err", err)
	}
	leaf, authority := w.identity.NotAfter()
	if renewed {
		w.warned = 0
		w.log.Info("the certificate was renewed", "until", leaf)
	}
	now := w.clock.Now()
	if w.warned != 0 && now-w.warned < certWarningEvery {
		return
	}
	wall := w.clock.Wall()
	if leaf.Sub(wall) < certWarning {
		w.log.Warn("the node's certificate ends: run `baton pki renew` where the authority's key is, and copy "+w.name+".crt here", "at", leaf)
		w.warned = now
	}
	if authority.Sub(wall) < certWarning {
		w.log.Warn("the authority's certificate ends, and all others with it: replace it with `baton pki replace`", "at", authority)
		w.warned = now
	}
}
