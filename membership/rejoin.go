package membership

import (
	"bytes"
	"net"
	"net/netip"
	"slices"
	"sync"
)

// rejoinAtOnce bounds the concurrent dials. Each unreachable peer costs a
// timeout, which must not delay all other peers.
const rejoinAtOnce = 4

// SetPeers sets the function that returns the other nodes' management
// addresses, from the Raft configuration. Peers that gossip does not consider
// alive are then redialled every few seconds: after a long partition,
// memberlist alone would never find them again. peers must be quick and must
// not call Members.
func (m *Members) SetPeers(peers func() []string) {
	m.mu.Lock()
	m.peers = peers
	m.mu.Unlock()
	m.RedialNow()
}

// RedialNow dials the missing peers without waiting for the next round. It does not block.
func (m *Members) RedialNow() {
	select {
	case m.rejoinNow <- struct{}{}:
	default:
	}
}

// RefreshKeys makes gossip use exactly the keys that Config.Keys returns now.
func (m *Members) RefreshKeys() {
	m.keysMu.Lock()
	defer m.keysMu.Unlock()
	keys := m.cfg.Keys()
	for _, key := range keys {
		_ = m.keys.AddKey(key) // fails only for a wrong length
	}
	_ = m.keys.UseKey(keys[0])
	// From the end, because RemoveKey shifts the later keys within a slice that other goroutines read.
	for _, old := range slices.Backward(m.keys.GetKeys()) {
		if !slices.ContainsFunc(keys, func(key []byte) bool { return bytes.Equal(key, old) }) {
			_ = m.keys.RemoveKey(old)
		}
	}
}

// rejoinLoop periodically redials missing peers, and applies changes of this
// node's gossip key and cluster id.
func (m *Members) rejoinLoop() {
	tick := make(chan struct{}, 1)
	for {
		timer := m.cfg.Clock.AfterFunc(m.cfg.Profile.RejoinEvery, func() { tick <- struct{}{} })
		select {
		case <-m.ctx.Done():
			timer.Stop()
			return
		case <-m.rejoinNow:
			if !timer.Stop() {
				<-tick
			}
		case <-tick:
		}
		m.RefreshKeys()
		m.announceClusterID()
		m.mu.Lock()
		peers := m.peers
		m.mu.Unlock()
		m.table.forgetGone(peers())
		m.resolveUnresponsive()
		m.redialMissingPeers()
	}
}

// announceClusterID adds the cluster's id to this node's gossiped metadata once the id is
// known.
func (m *Members) announceClusterID() {
	id := string(m.cfg.ClusterID())
	m.mu.Lock()
	news := id != m.cluster && len(id) <= clusterBytesMax && !m.leaving
	if news {
		m.cluster = id
	}
	m.mu.Unlock()
	if news {
		_ = m.ml.UpdateNode(announceTimeout) // after a timeout the update stays queued
	}
}

// resolveUnresponsive resolves the host names of members that do not respond.
// memberlist sends packets to the IP address that a member resolved for itself
// at startup, which may be stale: the name of a pod, for example, resolves to
// its predecessor for some seconds.
func (m *Members) resolveUnresponsive() {
	var wg sync.WaitGroup
	slots := make(chan struct{}, rejoinAtOnce)
	for _, member := range m.table.list() {
		host, port, err := splitAddr(member.Addr)
		if err != nil || member.State == Alive || net.ParseIP(host) != nil {
			continue
		}
		slots <- struct{}{}
		wg.Go(func() {
			defer func() { <-slots }()
			if ips, err := m.cfg.resolveHost(m.ctx, host); err == nil && len(ips) > 0 {
				addrs := make([]string, len(ips))
				for i, ip := range ips {
					addrs[i] = netip.AddrPortFrom(ip, port).String()
				}
				m.table.setResolved(member.ID, addrs)
			}
		})
	}
	wg.Wait()
}

// redialMissingPeers redials the peers that are missing.
func (m *Members) redialMissingPeers() {
	m.mu.Lock()
	peers, leaving := m.peers, m.leaving
	m.mu.Unlock()
	if leaving {
		return
	}
	present := m.aliveAddrs()
	before := len(present)
	var wg sync.WaitGroup
	slots := make(chan struct{}, rejoinAtOnce)
	for _, addr := range peers() {
		if present[addr] {
			continue
		}
		present[addr] = true // dial each address once
		slots <- struct{}{}
		if m.ctx.Err() != nil {
			break
		}
		wg.Go(func() {
			defer func() { <-slots }()
			if err := m.join(addr); err != nil {
				m.cfg.Log.Debug("a peer is still missing from gossip", "addr", addr, "err", err)
			}
		})
	}
	wg.Wait()
	if now := len(m.aliveAddrs()); now > before { // a name that resolves to all nodes is always dialled
		m.cfg.Log.Info("peers are back in gossip", "members", now)
	}
}

// aliveAddrs returns the addresses of the members that seem alive, including this
// node's.
func (m *Members) aliveAddrs() map[string]bool {
	out := map[string]bool{m.cfg.Advertise: true}
	for _, member := range m.table.list() {
		if member.State == Alive || member.State == Suspect {
			out[member.Addr] = true
		}
	}
	return out
}
