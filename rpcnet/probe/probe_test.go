package probe

import (
	"context"
	"net"
	"net/netip"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/baton-cluster/baton/internal/env"
)

const (
	self   = "10.0.0.1:1"
	target = "10.0.0.2:1"
	other  = "10.0.0.3:1"
	never  = time.Hour
)

// response is what becomes of the dials to an address.
type response struct {
	after time.Duration
	err   error
	lost  int32 // the number of first dials that get no response
}

type network struct {
	env.Network
	responses map[string]response
	names     map[string][]netip.Addr
	dials     atomic.Int32 // to target
}

func (n *network) Dial(ctx context.Context, addr string) (net.Conn, error) {
	r, known := n.responses[addr]
	if !known && addr != self || addr == target && n.dials.Add(1) <= r.lost {
		r.after = never
	}
	if err := env.Sleep(ctx, env.OSClock{}, r.after); err != nil {
		return nil, err
	}
	if r.err != nil {
		return nil, &net.OpError{Op: "dial", Err: r.err}
	}
	conn, _ := net.Pipe()
	return conn, nil
}

// LookupHost is slower than a probe.
func (n *network) LookupHost(_ context.Context, host string) ([]netip.Addr, error) {
	time.Sleep(time.Second)
	return n.names[host], nil
}

func TestFindings(t *testing.T) {
	names := map[string][]netip.Addr{"node": {netip.MustParseAddr("10.0.0.3"), netip.MustParseAddr("10.0.0.2")}}
	for name, c := range map[string]struct {
		addr      string
		responses map[string]response
		want      Finding
	}{
		"accepts":                   {target, map[string]response{target: {}}, Responds},
		"accepts late":              {target, map[string]response{target: {after: 90 * time.Millisecond}}, Responds},
		"lost packets":              {target, map[string]response{target: {lost: rounds - 1}}, Responds},
		"drops":                     {target, nil, Silent},
		"refuses":                   {target, map[string]response{target: {err: syscall.ECONNREFUSED}}, Refuses},
		"a router rejects":          {target, map[string]response{target: {err: syscall.EHOSTUNREACH}}, Silent},
		"no descriptor for it":      {target, map[string]response{target: {err: syscall.EMFILE}}, Responds},
		"no descriptor for a check": {target, map[string]response{self: {err: syscall.EMFILE}}, Responds},
		"the prober is slow":        {target, map[string]response{target: {after: time.Second}, self: {after: time.Second}}, Responds},
		"an unknown name":           {"unknown:1", nil, Responds},
		"a name that accepts":       {"node:1", map[string]response{target: {after: time.Millisecond}, other: {err: syscall.ECONNREFUSED}}, Responds},
		"a name that drops":         {"node:1", map[string]response{other: {err: syscall.ENETUNREACH}}, Silent},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				p := Prober{Network: &network{responses: c.responses, names: names}, Clock: env.OSClock{}, Self: self}
				if got := p.Probe(t.Context(), c.addr); got != c.want {
					t.Errorf("finding %d, want %d", got, c.want)
				}
			})
		})
	}
}
