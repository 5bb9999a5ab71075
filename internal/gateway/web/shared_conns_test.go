package web

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"testing"
	"testing/synctest"

	"github.com/baton-cluster/baton/internal/node/admission"
)

// P9: one page behind a proxy cannot take the connections of all.
func TestPagesBehindAProxyAreCountedApart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		conns := newSharedConns(admission.Proxies{netip.MustParsePrefix("192.0.2.0/24")})
		conns.perAddressMax = 1
		open, closeAll := context.WithCancel(t.Context())
		connect := func(client string) (served bool) {
			defer func() { _ = recover() }()
			r := httptest.NewRequest(http.MethodGet, Path, nil)
			r.Header.Set("X-Forwarded-For", client)
			conns.limit(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
				keepPlace(open, r)
				served = r.RemoteAddr == client+":0"
			})).ServeHTTP(nil, r)
			return served
		}
		if got := fmt.Sprint(connect("10.0.0.1"), connect("10.0.0.1"), connect("10.0.0.2")); got != "true false true" {
			t.Errorf("two connections of one page, and one of another, were served: %s", got)
		}
		closeAll()
		synctest.Wait()
		if !connect("10.0.0.1") {
			t.Error("a closed connection still counts")
		}
	})
}
