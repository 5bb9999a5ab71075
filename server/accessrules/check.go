// Package accessrules checks and follows the access rules of a cluster: the settings for logins, web origins and trusted
// proxies. The package is not a stable API.
package accessrules

import (
	"context"
	"encoding/pem"
	"errors"
	"fmt"
	"maps"
	"net/url"
	"path"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/server/auth"
	"github.com/baton-cluster/baton/worker/admission"
)

const (
	// The values of the rule auth that name no keys.
	authTokens = "tokens"
	authAnyone = "anyone"
	// none gives any other rule its default.
	none = "none"

	valueBytesMax = 16 << 10
)

// Names lists the names of all rules.
var Names = wire.AccessNames

// Default returns the value of a rule that nobody has set.
func Default(name string) string {
	switch name {
	case wire.RuleAuth:
		return authTokens
	case wire.RuleUserClaim:
		return "sub"
	}
	return none
}

// NamesKeys reports whether a value of the rule auth stands for the keys of JSON Web Tokens.
func NamesKeys(value string) bool { return value != "" && value != authTokens && value != authAnyone }

// Check returns values, which are keyed by name, as the cluster stores them. Its error is BAD_REQUEST, and does not
// quote the value of auth, which might be a secret.
func Check(values map[string]string) (map[string]string, error) {
	values = maps.Clone(values)
	for _, name := range slices.Sorted(maps.Keys(values)) {
		var err error
		switch value := values[name]; {
		case !slices.Contains(Names, name):
			err = errors.New("want one of the settings " + strings.Join(Names, ", "))
		case value == "" || len(value) > valueBytesMax:
			err = fmt.Errorf("want a value of 1 to %d bytes", valueBytesMax)
		case name == wire.RuleAuth && strings.Contains(value, "-----BEGIN"):
			values[name], err = extractPublicKeys(value)
		default:
			err = checkText(name, value)
		}
		if err != nil {
			return nil, wire.Errorf(wire.Code_BAD_REQUEST, "%s: %s", name, wire.AsError(err).Message)
		}
	}
	return values, nil
}

// extractPublicKeys returns the PEM blocks in text, without the text around them. It fails unless all are public keys.
func extractPublicKeys(text string) (string, error) {
	var keys []byte
	for block, rest := pem.Decode([]byte(text)); block != nil; block, rest = pem.Decode(rest) {
		keys = append(keys, pem.EncodeToMemory(&pem.Block{Type: block.Type, Bytes: block.Bytes})...)
	}
	_, err := auth.JWT{Keys: text}.Authorize(context.Background())
	return string(keys), err
}

func checkText(name, value string) error {
	switch {
	case !utf8.ValidString(value) || strings.ContainsFunc(value, func(r rune) bool { return !unicode.IsPrint(r) }):
		return errors.New("want printable characters") // others could hide a line of a lock-out in a terminal
	case name == wire.RuleAuth && NamesKeys(value):
		u, err := url.ParseRequestURI(value)
		if err != nil || u.Host == "" || u.User != nil || !strings.HasPrefix(value, "https://") && !strings.HasPrefix(value, "http://") {
			return errors.New("want tokens, anyone, public keys in PEM format, or the URL of a key set without a password")
		}
	case name == wire.RuleTrustedProxies:
		_, err := admission.ParseProxies(splitList(value))
		return err
	case name == wire.RuleWebOrigins:
		for _, p := range splitList(value) {
			if _, err := path.Match(p, ""); err != nil || p != "*" && p != "null" && !strings.Contains(p, "://") {
				return fmt.Errorf("write %q as the browser sends it, for example https://app.example.com or https://*.example.com", p)
			}
		}
	}
	return nil
}

func splitList(value string) []string {
	if value == none {
		return nil
	}
	return strings.FieldsFunc(value, func(r rune) bool { return r == ',' || r == ' ' })
}
