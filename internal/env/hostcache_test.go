package env

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"slices"
	"testing"
	"testing/synctest"
	"time"
)

// TestNameServersAreDown: hosts keep their addresses while no name server answers, and lose them
// only if one says so.
func TestNameServersAreDown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		first, second := netip.MustParseAddr("10.0.0.1"), netip.MustParseAddr("10.0.0.2")
		hang := func(ctx context.Context, _ string) ([]netip.Addr, error) {
			<-ctx.Done()
			return nil, &net.DNSError{Err: "i/o timeout", IsTimeout: true}
		}
		n := hostCache{hosts: map[string]*hostEntry{}}
		want := func(what string, want ...netip.Addr) {
			t.Helper()
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			if got, err := n.lookup(ctx, "n1"); !slices.Equal(got, want) || (err == nil) != (want != nil) {
				t.Errorf("%s: %v, %v, want %v", what, got, err, want)
			}
			time.Sleep(lookupTimeout) // what is under way ends
			synctest.Wait()
		}
		n.resolve = hang
		want("nothing was known")
		n.resolve = func(context.Context, string) ([]netip.Addr, error) { return []netip.Addr{first}, nil }
		want("an answer", first)
		n.resolve = hang
		want("no answer", first)
		n.resolve = func(context.Context, string) ([]netip.Addr, error) { return nil, errors.New("server misbehaving") }
		want("a server that fails", first)
		n.resolve = func(context.Context, string) ([]netip.Addr, error) {
			time.Sleep(2 * cachedLookupTimeout)
			return []netip.Addr{second}, nil
		}
		want("a slow answer", first)
		n.resolve = hang
		want("after the slow answer", second)
		n.resolve = func(context.Context, string) ([]netip.Addr, error) {
			return nil, &net.DNSError{Err: "no such host", IsNotFound: true}
		}
		want("the name is gone")
	})
}

// TestZone: an address of one link keeps the name of its interface.
func TestZone(t *testing.T) {
	want := netip.MustParseAddr("fe80::1%eth0")
	if got, err := (OSNetwork{}).LookupHost(t.Context(), want.String()); err != nil || !slices.Equal(got, []netip.Addr{want}) {
		t.Errorf("%v, %v, want %v", got, err, want)
	}
}
