package client

import "crypto/tls"

// ticketCache is a TLS session cache that stores and returns copies. quic-go
// writes to the state of a session that it resumes, and several connections may
// resume from one ticket at the same time.
type ticketCache struct{ kept tls.ClientSessionCache }

func newTicketCache(max int) tls.ClientSessionCache {
	return ticketCache{kept: tls.NewLRUClientSessionCache(max)}
}

func (t ticketCache) Get(key string) (*tls.ClientSessionState, bool) {
	kept, ok := t.kept.Get(key)
	if !ok {
		return nil, false
	}
	s := copyOfTicket(kept)
	return s, s != nil
}

func (t ticketCache) Put(key string, s *tls.ClientSessionState) {
	t.kept.Put(key, copyOfTicket(s))
}

// copyOfTicket returns a deep copy of s, or nil if s is nil or invalid. Putting
// nil in a cache removes the entry.
func copyOfTicket(s *tls.ClientSessionState) *tls.ClientSessionState {
	if s == nil {
		return nil
	}
	ticket, state, err := s.ResumptionState()
	if err != nil || state == nil {
		return nil
	}
	b, err := state.Bytes()
	if err != nil {
		return nil
	}
	if state, err = tls.ParseSessionState(b); err != nil {
		return nil
	}
	c, err := tls.NewResumptionState(ticket, state)
	if err != nil {
		return nil
	}
	return c
}

// Limits of a client's caches of address tokens and session tickets. Each
// connection uses up one token and receives new tokens. All nodes count as one
// origin, because they share a DNS name.
const (
	tokensMax       = 8
	tokenOriginsMax = 16
	ticketsMax      = 16
)
