package client

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/url"
	"slices"

	"github.com/baton-cluster/baton/rpcnet"
	"github.com/baton-cluster/baton/rpcnet/channels"
)

// checkAddrs returns an error unless each address is host:port or a URL, and either all or none are in plain text.
func checkAddrs(addrs []string) error {
	plain := 0
	for _, addr := range addrs {
		if !rpcnet.IsURL(addr) {
			if _, _, err := net.SplitHostPort(addr); err != nil {
				return fmt.Errorf("client: ClientConfig.Addrs: %q is not host:port or a URL: %w", addr, err)
			}
			continue
		}
		u, err := url.Parse(addr)
		if err != nil || u.Scheme != "https" && u.Scheme != "http" || u.Hostname() == "" || u.User != nil || u.RawQuery+u.Fragment != "" {
			return errors.New("client: ClientConfig.Addrs: write a URL like https://app.example.com, without a user or a query")
		}
		if u.Scheme == "http" {
			plain++
		}
	}
	if plain > 0 && plain < len(addrs) {
		return errors.New("client: ClientConfig.Addrs: use http:// for all addresses or for none, so that nothing falls back to plain text")
	}
	return nil
}

// UsesQUIC reports whether any of addrs is not a URL.
func UsesQUIC(addrs []string) bool { return len(withoutURLs(addrs)) > 0 }

func withoutURLs(addrs []string) []string {
	return slices.DeleteFunc(slices.Clone(addrs), rpcnet.IsURL)
}

// withURLsLast returns addrs in the order in which to try them.
func withURLsLast(addrs []string) []string {
	ordered := withoutURLs(addrs)
	for _, addr := range addrs {
		if rpcnet.IsURL(addr) {
			ordered = append(ordered, addr)
		}
	}
	return ordered
}

// dialURL implements rpcnet.PoolConfig.DialURL.
func (c *Client) dialURL(ctx context.Context, url string) (rpcnet.MuxConn, error) {
	return channels.DialWebSocket(ctx, c.cfg.Network, url, c.cfg.WebTLS, channels.Config{
		Clock: c.cfg.Clock, Workers: &c.wg, SilenceMax: c.cfg.IdleTimeout, PingEvery: c.cfg.IdleTimeout / 2,
	})
}
