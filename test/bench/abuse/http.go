package main

import (
	"bytes"
	"context"
	"crypto/rand"
	"fmt"
	"io"
	"net/http"
	"strings"
	"time"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/server"
	"github.com/baton-cluster/baton/test/bench/harness"
)

// httpSessions is the number of sessions that an HTTP caller abuses, and httpParallel that of its requests at once.
const httpSessions, httpParallel = 6, 192

// httpAbuses holds the requests of an HTTP caller, by the names of abuses. Many short values are the slowest JSON to parse.
var httpAbuses = map[string]struct {
	method, path string
	body         []byte
}{
	"small-writes": {http.MethodPut, "/keys/small", []byte("1")},
	"large-writes": {http.MethodPut, "/keys/large", largeJSON},
	"large-reads":  {http.MethodGet, "/keys/large", nil},
	"attachments":  {http.MethodPost, "/listen-tokens", nil},
}

var largeJSON = []byte("[" + strings.Repeat("1,", 500<<10) + "1]")

// beHTTPCaller is beUser for the HTTP API.
func beHTTPCaller(ctx context.Context) error {
	a, ok := httpAbuses[*user]
	if !ok {
		return fmt.Errorf("unknown abuse %q", *user)
	}
	sessions, err := prepareHTTP(ctx)
	if err != nil {
		return err
	}
	client := &http.Client{Transport: &http.Transport{MaxIdleConnsPerHost: httpParallel}}
	nodes := strings.Split(*attack, ",")
	return runUntilInputEnds(ctx, harness.Load{Clients: httpParallel, Do: func(ctx context.Context, i int) error {
		s := sessions[i%httpSessions]
		url := "http://" + nodes[i/httpSessions%len(nodes)] + "/v1/sessions/" + s.id + a.path
		return harness.Retry(ctx, 0, func(ctx context.Context) error { // nodes may close an abuser's connection
			req, _ := http.NewRequestWithContext(ctx, a.method, url, bytes.NewReader(a.body))
			req.Header = http.Header{"Authorization": {"Bearer " + s.bearer}, "Baton-Credentials": {s.credentials}}
			resp, err := client.Do(req)
			if err != nil {
				return err
			}
			_, _ = io.Copy(io.Discard, resp.Body)
			return resp.Body.Close()
		})
	}})
}

type httpSession struct{ id, bearer, credentials string }

// prepareHTTP opens sessions with a large value, and returns the caller's access to them.
func prepareHTTP(ctx context.Context) (sessions []httpSession, _ error) {
	operator, err := admin.Dial(ctx, admin.Config{Addrs: strings.Split(*mgmt, ","), PKI: *certs})
	if err != nil {
		return nil, err
	}
	client, err := baton.Dial(
		ctx,
		baton.ClientConfig{Addrs: strings.Split(*attack, ","), PKI: *certs, Credentials: openTokens(operator, "")},
	)
	if err != nil {
		return nil, err
	}
	defer client.Close()
	name := rand.Text()
	token, _, err := operator.CreateAPIToken(
		ctx,
		admin.APITokenRequest{Name: name, Prefix: name, Permission: "call", Limits: admin.TokenLimits{Rate: server.UserRateDefault}},
	)
	for i := 0; i < httpSessions && err == nil; i++ {
		var s *baton.Session
		if s, err = client.Open(ctx, baton.OpenOptions{ID: fmt.Sprint(name, i), Shared: true, TTL: time.Minute}); err != nil {
			break
		}
		access := httpSession{id: s.ID(), bearer: baton.Ticket(s.ID(), s.Secret())}
		switch _, err = s.Put(ctx, "large", largeJSON); {
		case err != nil, *overHTTP == "anonymous":
		case *overHTTP == "token":
			access.bearer = token
		case *overHTTP == "page":
			var credentials []byte
			credentials, err = openTokens(operator, name)(ctx, s.ID())
			access.credentials = string(credentials)
		default:
			err = fmt.Errorf("unknown caller %q", *overHTTP)
		}
		sessions = append(sessions, access)
	}
	return sessions, err
}
