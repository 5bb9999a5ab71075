package server

import (
	"net/netip"
	"sync"
	"time"

	"github.com/baton-cluster/baton/internal/wire"
)

// The replicated state counts the sessions and bytes of each identity and each
// address. Each node counts the rate of opens locally, so that a refusal costs
// no log entry.

// quotaAddress returns the key under which a client's address counts for
// quotas: the IPv4 address, or the /64 prefix of an IPv6 address, because one
// customer usually has the whole prefix.
func quotaAddress(remote string) []byte {
	addr, err := netip.ParseAddrPort(remote)
	if err != nil {
		return nil
	}
	b := addr.Addr().Unmap().AsSlice()
	return b[:min(len(b), wire.AddressBytesMax)]
}

// openCounter counts the opens and resumes of sessions in the current second,
// by address and by identity.
type openCounter struct {
	mu     sync.Mutex
	second int64
	counts map[string]uint64
}

// exceeds increments the count for key, and reports whether it is above max. If
// max is 0 there is no limit, and nothing is counted.
func (o *openCounter) exceeds(now time.Duration, key string, max uint64) bool {
	if max == 0 {
		return false
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	if second := int64(now / time.Second); second != o.second || o.counts == nil {
		o.second, o.counts = second, map[string]uint64{}
	}
	o.counts[key]++
	return o.counts[key] > max
}
