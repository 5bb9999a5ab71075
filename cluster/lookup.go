package cluster

import (
	"context"
	"strings"
	"sync"

	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/wire"
)

// resolvePeers resolves the host names in peers, a list of host:port. It returns the distinct addresses, without this
// node's own. names[i] is the element of peers from which addrs[i] was resolved.
func (c *Cluster) resolvePeers(ctx context.Context, peers []string) (addrs, names []string) {
	found := make([][]string, len(peers))
	var wg sync.WaitGroup
	for i, peer := range peers {
		wg.Go(func() { found[i] = env.ResolveAll(ctx, c.cfg.Network, peer) })
	}
	wg.Wait()
	seen := map[string]bool{c.cfg.Advertise: true}
	for i, list := range found {
		for _, addr := range list {
			if !seen[addr] {
				seen[addr] = true
				addrs, names = append(addrs, addr), append(names, peers[i])
			}
		}
	}
	return addrs, names
}

// isUnusedFamily reports whether addrs[i], which has not responded, can be ignored because its host name has responded
// only in the other IP family. For example, localhost also resolves to ::1, where nothing may listen. For each address,
// names holds the host name that it came from, and got holds the response or nil.
func isUnusedFamily(i int, addrs, names []string, got []*wire.FindResp) bool {
	other := false
	for j := range addrs {
		if names[j] != names[i] || got[j] == nil {
			continue
		}
		if isIPv6(addrs[j]) == isIPv6(addrs[i]) {
			return false
		}
		other = true
	}
	return other
}

func isIPv6(addr string) bool { return strings.HasPrefix(addr, "[") }
