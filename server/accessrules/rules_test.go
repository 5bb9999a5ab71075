package accessrules

import (
	"bytes"
	"crypto/ed25519"
	"crypto/x509"
	"encoding/base64"
	"encoding/pem"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/test/rig"
)

func TestCheck(t *testing.T) {
	key, _, err := ed25519.GenerateKey(nil)
	rig.Must(t, err)
	der, err := x509.MarshalPKIXPublicKey(key)
	rig.Must(t, err)
	public := string(pem.EncodeToMemory(&pem.Block{Type: "PUBLIC KEY", Bytes: der}))
	private := "-----BEGIN PRIVATE KEY-----\nSECRETAA\n-----END PRIVATE KEY-----\n"

	got, err := Check(map[string]string{"auth": "SECRET\n" + public, "web-origins": "*,null,https://a.b", "trusted-proxies": "none"})
	if err != nil || got["auth"] != public {
		t.Errorf("valid rules: %v, %v", got, err)
	}
	for name, values := range map[string][]string{
		"auth":            {"none", "/keys.pem", "SECRET", "https://ada:SECRET@a.test/keys", private, public + private, "-----BEGIN SECRET"},
		"auth-audience":   {"", "shop\r", strings.Repeat("a", valueBytesMax+1)},
		"web-origins":     {"example.com", "https://["},
		"trusted-proxies": {"proxy.example.com"},
		"audience":        {"shop"},
	} {
		for _, value := range values {
			_, err := Check(map[string]string{name: value})
			if wire.CodeOf(err) != wire.Code_BAD_REQUEST || strings.Contains(err.Error(), "SECRET") {
				t.Errorf("%s=%.40q: %v", name, value, err)
			}
		}
	}
}

func TestQueryOfAKeySetIsNotShown(t *testing.T) {
	issuer := httptest.NewServer(http.NotFoundHandler())
	issuer.Close()
	set := wire.NewAccessRules(map[string]string{"auth": issuer.URL + "/keys?key=SECRET"}, "")
	var log bytes.Buffer
	NewFollower(t.Context(), func() *wire.AccessRules { return set }, "", slog.New(slog.NewTextHandler(&log, nil))).FetchKeys()
	for _, text := range []string{log.String(), set.Find("auth").Describe()} {
		if !strings.Contains(text, issuer.URL) || strings.Contains(text, "SECRET") {
			t.Error(text)
		}
	}
}

func TestKeysOutlastAChangeOfOtherRules(t *testing.T) {
	var fetches atomic.Int32
	issuer := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		fetches.Add(1)
		_, _ = w.Write([]byte(`{"keys":[]}`))
	}))
	defer issuer.Close()
	set := wire.NewAccessRules(map[string]string{"auth": issuer.URL}, "")
	f := NewFollower(t.Context(), func() *wire.AccessRules { return set }, "", nil)
	f.FetchKeys()
	set = set.With(wire.NewAccessRules(map[string]string{"trusted-proxies": "10.0.0.0/8,::1"}, ""))
	f.FetchKeys()
	if f.KeysProblem() == "" {
		t.Error("a set without keys is not reported")
	}
	if len(f.Proxies()) != 2 || fetches.Load() != 1 {
		t.Errorf("the proxies are %v, after %d fetches", f.Proxies(), fetches.Load())
	}
}

func TestKeysOutlastARestartUntilAuthChanges(t *testing.T) {
	public, _, err := ed25519.GenerateKey(nil)
	if err != nil {
		t.Fatal(err)
	}
	issuer := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		fmt.Fprintf(w, `{"keys":[{"kty":"OKP","crv":"Ed25519","x":%q}]}`, base64.RawURLEncoding.EncodeToString(public))
	}))
	cache := filepath.Join(t.TempDir(), "keys")
	var set *wire.AccessRules
	var f *Follower
	want := func(why, url string, restarts, lacksKeys bool) {
		t.Helper()
		set = wire.NewAccessRules(map[string]string{"auth": url}, "")
		if restarts {
			f = NewFollower(t.Context(), func() *wire.AccessRules { return set }, cache, nil)
		}
		f.FetchKeys()
		if lacks, sinceStart := f.LacksKeys(); lacks != lacksKeys || sinceStart != restarts {
			t.Errorf("%s: the node lacks keys: %v; since its start: %v", why, lacks, sinceStart)
		}
	}
	want("the first start", issuer.URL, true, false)
	issuer.Close()
	want("a restart with another issuer", issuer.URL+"/other", true, true)
	want("a restart", issuer.URL, true, false)
	want("another issuer", issuer.URL+"/other", false, true)
	want("the former issuer", issuer.URL, true, true)
}
