package server

import (
	"net/netip"
	"sync"
	"time"

	"github.com/baton-cluster/baton/internal/wire"
)

// The log counts the sessions and bytes of each identity and each address. How often they
// come is counted here, by each node for itself, so that a refusal costs no log entry.

// addressOf returns what a client's address counts as: IPv4, or the first half of IPv6, as a
// customer usually has all addresses that begin with it.
func addressOf(remote string) []byte {
	addr, err := netip.ParseAddrPort(remote)
	if err != nil {
		return nil
	}
	b := addr.Addr().Unmap().AsSlice()
	return b[:min(len(b), wire.AddressBytesMax)]
}

// opens counts who has come within the present second.
type opens struct {
	mu     sync.Mutex
	second int64
	counts map[string]uint64
}

// exceeds counts one more for a key, and reports whether that is above max. 0: there is no
// maximum, and nothing is counted.
func (o *opens) exceeds(now time.Duration, key string, max uint64) bool {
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
