package logins

import (
	"crypto/rand"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/url"
	"slices"
	"sync"
	"testing"

	"github.com/baton-cluster/baton/test/rig"
)

// site is a running web server.
type site struct {
	settings
	gates sync.Map // from the name of a gate to its channel, which gets one value at the arrival and is closed for the release
}

func startSite(t *testing.T, start func(*testing.T, settings), cfg settings) *site {
	s := &site{settings: cfg}
	gates := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		gate, _ := s.gates.Load(r.URL.Path[1:])
		gate.(chan bool) <- true
		<-gate.(chan bool)
	}))
	t.Cleanup(gates.Close)
	s.Addr, s.Gates = rig.FreeAddr(t), gates.URL+"/"
	start(t, s.settings)
	rig.Await(t, "the site listens", func() error {
		conn, err := net.Dial("tcp", s.Addr)
		if err != nil {
			return err
		}
		return conn.Close()
	})
	return s
}

// browser keeps the cookie of the latest response, whatever its expiry. A copy of a browser keeps the former cookie.
type browser struct {
	t      *testing.T
	site   *site
	cookie string
}

type response struct {
	page
	err     error // also for a status other than 200
	cookies []*http.Cookie
}

// logIn returns a browser whose login has the field "user", and what the further steps store.
func (s *site) logIn(t *testing.T, user string, steps ...string) *browser {
	t.Helper()
	b := &browser{t: t, site: s}
	b.do(append([]string{"renew", "put user " + user}, steps...)...)
	return b
}

func (b browser) fetch(steps ...string) (r response) {
	req, _ := http.NewRequestWithContext(rig.Context(b.t), http.MethodGet, "http://"+b.site.Addr+"/?"+url.Values{"do": steps}.Encode(), nil)
	req.Close = true // so no request is repeated
	if b.cookie != "" {
		req.AddCookie(&http.Cookie{Name: "session", Value: b.cookie})
	}
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return response{err: err}
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	r.cookies = resp.Cookies()
	if err != nil || resp.StatusCode != http.StatusOK || json.Unmarshal(body, &r.page) != nil {
		r.err = fmt.Errorf("%q: status %d, %v: %s", steps, resp.StatusCode, err, body)
	}
	return r
}

// accept takes a response that must be a success.
func (b *browser) accept(r response) response {
	b.t.Helper()
	rig.Must(b.t, r.err)
	for _, c := range r.cookies {
		b.cookie = c.Value
	}
	return r
}

func (b *browser) do(steps ...string) response {
	b.t.Helper()
	return b.accept(b.fetch(steps...))
}

// begin runs a request up to its step "wait". The result lets it finish.
func (b browser) begin(steps ...string) (finish func() response) {
	b.t.Helper()
	name, gate, done := rand.Text(), make(chan bool), make(chan response, 1)
	b.site.gates.Store(name, gate)
	steps = slices.Clone(steps)
	steps[slices.Index(steps, "wait")] += " " + name
	go func() { done <- b.fetch(steps...) }()
	select {
	case <-gate:
	case r := <-done:
		b.t.Fatal("the request has not waited:", r.err)
	}
	release := sync.OnceFunc(func() { close(gate) })
	b.t.Cleanup(release)
	return func() response {
		release()
		return <-done
	}
}

// want checks the login's fields, given as "NAME:VALUE …" in order.
func (b browser) want(fields string) {
	b.t.Helper()
	if got := fmt.Sprint(b.do().Fields); got != "map["+fields+"]" {
		b.t.Errorf("the login has %s, want %q", got, fields)
	}
}

func (b browser) wantNoCookie(r response, isError bool) {
	b.t.Helper()
	if len(r.cookies) > 0 || (r.err != nil) != isError {
		b.t.Errorf("got the cookies %v and the error %v; want no cookie, and an error: %t", r.cookies, r.err, isError)
	}
}
