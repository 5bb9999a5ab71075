package client

import (
	"errors"
	"strings"
	"testing"

	"github.com/baton-cluster/baton/internal/wire"
)

// renewing is a script whose first credentials a node has refused as expired.
func renewing(t *testing.T, open *wire.OpenReq) *script {
	t.Helper()
	s := newScript(t, func(cfg *machineConfig) {
		cfg.renews = true
		cfg.open = open
	})
	s.start()
	s.opened(1)
	if got := s.frame(1, byeFrame(wire.Code_TOKEN_EXPIRED)); !strings.Contains(got, "renew after 0s") {
		t.Fatalf("the client does not ask for new credentials:\n%s", got)
	}
	return s
}

func (s *script) renew(credentials string, err error) string {
	s.m.setCredentials(s.now, []byte(credentials), err)
	return s.trace()
}

func TestExpiredFirstCredentialsAreRenewedOnce(t *testing.T) {
	s := renewing(t, &wire.OpenReq{Credentials: []byte("old")})
	s.renew("new", nil)
	s.pass(100 * ms)
	if got := string(s.m.cfg.open.GetCredentials()); got != "new" {
		t.Errorf("the next open has the credentials %q", got)
	}
	s.opened(2)
	s.frame(2, byeFrame(wire.Code_TOKEN_EXPIRED))
	if wire.CodeOf(s.m.ended) != wire.Code_TOKEN_EXPIRED {
		t.Errorf("after the second refusal the session's error is %v", s.m.ended)
	}
}

func TestFailedRenewalIsRepeated(t *testing.T) {
	s := renewing(t, nil)
	s.want(s.renew("", errors.New("the issuer is away")), "renew after 100ms")
	s.want(s.renew("", errors.New("the issuer is away")), "renew after 200ms")
	if got := s.renew("new", nil) + s.pass(100*ms); !strings.Contains(got, "dial 2") {
		t.Errorf("the client does not attach with its new credentials:\n%s", got)
	}
}

func TestRefusalByTheFunctionEndsTheSession(t *testing.T) {
	s := renewing(t, nil)
	s.renew("", wire.Errorf(wire.Code_NOT_AUTHORISED, "the user has logged out"))
	if s.m.ended == nil {
		t.Error("the session goes on")
	}
}
