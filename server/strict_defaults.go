package server

import (
	"context"
	"errors"
	"fmt"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/internal/api"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/rpcnet/httphost"
	"github.com/baton-cluster/baton/store/state"
)

// The rules in this file hold from feature level 7 on. Below it, a node reports what they would refuse, and
// `baton upgrade finalize` waits until the operator has decided.

const strictLevel = 7

func (n *Node) isStrict() (isStrict bool) {
	n.cluster.FSM().View(func(st *state.Reader) { isStrict = st.IsFinal(strictLevel) })
	return isStrict
}

var errPlaintext = errors.New("this port has no TLS, so it serves only its own machine: " + admin.PlainPortsRemedy)

// checkWebClient fails if a client of the web port, which has no TLS, is on another machine. Behind a proxy that the operator
// has named, that is the proxy's business.
func (n *Node) checkWebClient(local, remote string) error {
	if len(n.rules.Proxies()) > 0 {
		return nil
	}
	return n.checkPlainClient(local, remote)
}

// checkPlainClient fails if a client of a port without TLS is on another machine, unless the operator allows that.
func (n *Node) checkPlainClient(local, remote string) error {
	host := httphost.HostOf(remote)
	if n.cfg.AllowPlaintext || httphost.IsLoopback(host) || host == httphost.HostOf(local) || !n.isStrict() {
		return nil
	}
	return errPlaintext
}

// plainPorts names the ports that other machines can reach without TLS, although the operator has not allowed that.
func (n *Node) plainPorts() (names []string) {
	if n.cfg.AllowPlaintext {
		return nil
	}
	if w := n.cfg.Web; w != nil && w.CertFile == "" && !httphost.IsLoopback(n.web.tcp.Addr().String()) && len(n.rules.Proxies()) == 0 {
		names = append(names, "web")
	}
	if r := n.cfg.Redis; r.Addr != "" && r.TLS == nil && !httphost.IsLoopback(r.Addr) {
		names = append(names, "Redis")
	}
	return names
}

// strayAudience is the claim aud of a token that was accepted although no audience was set, under the given access rules.
type strayAudience struct {
	rules *wire.AccessRules
	claim string
}

// withAudienceRule returns the context for the check of a client's credentials.
func (n *Node) withAudienceRule(ctx context.Context) context.Context {
	rules := n.cluster.FSM().AccessRules()
	return api.WithAnyAudience(ctx, func(claim []string) bool {
		if n.isStrict() {
			return false
		}
		n.lastAudience.Store(&strayAudience{rules, wire.Clip(fmt.Sprintf("%q", claim), 200)})
		return true
	})
}

// strayAudience returns admin.NodeStatus.StrayAudience.
func (n *Node) strayAudience() string {
	if seen := n.lastAudience.Load(); seen != nil && seen.rules == n.cluster.FSM().AccessRules() && !n.isStrict() {
		return seen.claim
	}
	return ""
}

var errPlainBackups = wire.Errorf(wire.Code_BAD_REQUEST,
	"backups need a key: add backup-encrypt-to=KEY from `baton snapshot keygen`, or backup-encrypt-to=none to store them unencrypted "+
		"(in Go, Config.BackupKeys or Backups.AllowPlaintext)")

// hasPlainBackups reports whether the configuration asks for backups, and says nothing about their encryption.
func (c *Config) hasPlainBackups() bool {
	return c.Backups != nil && len(c.BackupKeys) == 0 && !c.Backups.AllowPlaintext
}
