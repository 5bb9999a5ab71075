package server

import (
	"context"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store"
)

// The log counts the sessions and bytes of each identity and each address. How often they
// come is counted here, by each node for itself, so that a refusal costs no log entry.

func quotaOf(q *wire.Quota) admin.Quota {
	return admin.Quota{Sessions: q.GetSessions(), Bytes: q.GetBytes(), Opens: q.GetOpens()}
}

func quotaRow(q *admin.Quota) *wire.Quota {
	if q == nil {
		return nil
	}
	return &wire.Quota{Sessions: q.Sessions, Bytes: q.Bytes, Opens: q.Opens}
}

func (n *Node) setQuotas(ctx context.Context, c admin.LimitsChange) error {
	set := &wire.SetLimits{IdentityQuota: quotaRow(c.Identity), AddressQuota: quotaRow(c.Address), By: c.By}
	if c.Keys != nil {
		set.KeyQuota = &wire.KeyQuota{Prefix: c.Keys.Prefix, Bytes: c.Keys.Limit}
	}
	err := n.proposeOne(ctx, &wire.Command{Kind: &wire.Command_SetLimits{SetLimits: set}}, "the quotas were refused: at most 100 patterns of keys have one, of 1 KiB each")
	for err == nil && n.countsKeys() { // some with each entry of the log
		err = n.proposeOne(ctx, &wire.Command{Kind: &wire.Command_Tick{Tick: &wire.Tick{}}}, "")
	}
	return err
}

// countsKeys reports whether the keys of a new quota are still being counted.
func (n *Node) countsKeys() (counts bool) {
	n.cluster.FSM().View(func(st *store.Store) {
		list, _ := st.KeyQuotas()
		counts = slices.ContainsFunc(list, func(q *wire.KeyQuota) bool { return q.GetNext() != 0 })
	})
	return counts
}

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
