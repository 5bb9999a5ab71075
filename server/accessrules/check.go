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
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/baton-cluster/baton/internal/input"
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
			values[name], err = normalize(name, value)
		}
		if err != nil {
			return nil, wire.Errorf(wire.Code_BAD_REQUEST, "%s: %s", name, wire.AsError(err).Message)
		}
	}
	return values, nil
}

// extractPublicKeys returns the PEM blocks in text, without the text around them. It fails unless all are public keys.
func extractPublicKeys(text string) (string, error) {
	if _, err := (auth.JWT{Keys: text}).Authorize(context.Background()); err != nil {
		return "", err
	}
	var keys []byte
	blocks, err := input.PEM([]byte(text))
	for _, block := range blocks {
		keys = append(keys, pem.EncodeToMemory(&pem.Block{Type: block.Type, Bytes: block.Bytes})...)
	}
	return string(keys), err
}

// normalize checks a value other than keys, and returns the form that the cluster stores.
func normalize(name, value string) (_ string, err error) {
	if name == wire.RuleTrustedProxies || name == wire.RuleWebOrigins {
		list := input.List(value)
		if len(list) == 0 {
			return "", errors.New("the list is empty: write none")
		}
		for i := 0; i < len(list) && name == wire.RuleWebOrigins && value != none; i++ {
			if list[i], err = input.Origin(list[i]); err != nil {
				return "", err
			}
		}
		value = strings.Join(list, ",")
	}
	if name == wire.RuleAudience && strings.ContainsAny(value[:1], `["'`) {
		value = strings.Join(input.List(value), ",")
	}
	return value, checkText(name, value)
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
	}
	return nil
}

func splitList(value string) []string {
	if value == none {
		return nil
	}
	return strings.FieldsFunc(value, func(r rune) bool { return r == ',' || r == ' ' })
}
