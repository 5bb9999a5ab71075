package rpcnet

import (
	"crypto/tls"
	"errors"
	"sync"

	"github.com/quic-go/quic-go"
)

// dialTickets is the ticket cache of one dial. crypto/tls removes the ticket
// that it used whenever the handshake fails, because the ticket may be the
// reason. All nodes share one ticket, so a dead node would cost the client its
// 0-RTT at every other node. dialTickets defers the removal until the reason is
// known.
type dialTickets struct {
	tls.ClientSessionCache

	mu      sync.Mutex
	removed []string // cache keys of the tickets whose removal is deferred
}

// withDialTickets returns a copy of conf for one dial, with its ticket cache; the
// cache is nil if conf has none.
func withDialTickets(conf *tls.Config) (*tls.Config, *dialTickets) {
	if conf == nil || conf.ClientSessionCache == nil {
		return conf, nil
	}
	t := &dialTickets{ClientSessionCache: conf.ClientSessionCache}
	conf = conf.Clone()
	conf.ClientSessionCache = t
	return conf, t
}

// Put stores a ticket, or records a removal for later.
func (t *dialTickets) Put(key string, s *tls.ClientSessionState) {
	if s != nil {
		t.ClientSessionCache.Put(key, s)
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.removed = append(t.removed, key)
}

// handleFailedDial handles a failed dial. It removes the ticket only if TLS itself
// failed: a node that did not respond, or refused the connection, has not
// examined the ticket.
func (t *dialTickets) handleFailedDial(err error) {
	if t == nil {
		return
	}
	if refusal, ok := errors.AsType[*quic.TransportError](err); !ok || !refusal.ErrorCode.IsCryptoError() {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, key := range t.removed {
		t.ClientSessionCache.Put(key, nil)
	}
}
