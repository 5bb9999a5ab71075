package pki

import (
	"encoding/base64"
	"strings"
	"testing"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/test/rig"
)

// TestOpenTokens: every node of a cluster reads what one has signed, also after a rotation,
// and nothing else.
func TestOpenTokens(t *testing.T) {
	_, n1, n2 := twoNodes(t)
	rows := keyRows(t, n1, 2)
	text, err := mustRing(t, n1, rows[:2]).SignOpenToken(OpenToken{Session: "cart-7", ExpiresUS: 9})
	rig.Must(t, err)
	got, err := mustRing(t, n2, rows).ReadOpenToken(text)
	if err != nil || got.Session != "cart-7" || got.ExpiresUS != 9 || len(got.Nonce) != wire.IDBytes || !IsOpenToken([]byte(text)) {
		t.Fatalf("another node reads %+v: %v", got, err)
	}
	body, sum, _ := strings.Cut(strings.TrimPrefix(text, openTokenPrefix), ".")
	plain, err := base64.RawURLEncoding.DecodeString(body)
	rig.Must(t, err)
	other := base64.RawURLEncoding.EncodeToString([]byte(strings.Replace(string(plain), "cart-7", "cart-8", 1)))
	forged := []string{
		"",
		openTokenPrefix,
		openTokenPrefix + body,
		openTokenPrefix + body + ".",
		openTokenPrefix + other + "." + sum,
		text[:len(text)-2],
		text + "AA",
	}
	for _, f := range forged {
		if got, err := mustRing(t, n2, rows).ReadOpenToken(f); wire.CodeOf(err) != wire.Code_TOKEN_UNKNOWN || got.Session != "" {
			t.Errorf("%q is read as %+v: %v", f, got, err)
		}
	}
	for name, ring := range map[string]*Ring{"a dropped key": mustRing(t, n1, rows[2:]), "another cluster": mustRing(t, n1, keyRows(t, n1, 2))} {
		if _, err := ring.ReadOpenToken(text); wire.CodeOf(err) != wire.Code_TOKEN_UNKNOWN {
			t.Errorf("with %s: %v", name, err)
		}
	}
}

// TestOpenTokensOfAFormerKey: a stolen key makes no tokens that outlast its replacement by long.
func TestOpenTokensOfAFormerKey(t *testing.T) {
	n1 := must1(Load(newCluster(t), "n1"))
	rows := keyRows(t, n1, 2)
	old := mustRing(t, n1, rows[:2])
	const replaced = 5
	rows[1].ReplacedUs = replaced
	for expires, want := range map[uint64]wire.Code{
		replaced + uint64(OpenTokenLifeMax.Microseconds()):     wire.Code_OK,
		replaced + uint64(OpenTokenLifeMax.Microseconds()) + 1: wire.Code_TOKEN_UNKNOWN,
	} {
		text := must1(old.SignOpenToken(OpenToken{Session: "s", ExpiresUS: expires}))
		if _, err := mustRing(t, n1, rows).ReadOpenToken(text); wire.CodeOf(err) != want {
			t.Errorf("valid until %d: %v, want %v", expires, err, want)
		}
	}
}
