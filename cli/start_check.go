package cli

import (
	"cmp"
	"crypto/tls"
	"fmt"
	"io"
	"log/slog"
	"net/url"
	"strings"

	"github.com/spf13/pflag"
)

// checkedValue is a line of "start --check".
type checkedValue struct {
	Name   string `json:"name"`
	Value  string `json:"value"`
	Source string `json:"source"` // "flag", "default", or the name of a variable or of the configuration file
}

// checkStart validates the flags and the files of the web and Redis ports, and prints each flag as it was understood.
func (p *program) checkStart(flags *pflag.FlagSet, s *startFlags) error {
	mux, _, err := s.validate(p.mux)
	if err != nil {
		return err
	}
	config, err := p.convertFlags(*s, mux, slog.New(slog.DiscardHandler))
	if err != nil {
		return err
	}
	if err := config.Check(); err != nil && p.configure == nil { // the option Configure may correct it
		return toUsageError(err, "baton start")
	}
	if err := s.checkAuthority(); err != nil {
		return localError{err}
	}
	if s.webCert != "" {
		if _, err := tls.LoadX509KeyPair(s.webCert, s.webKey); err != nil {
			return usageError{fmt.Errorf("--web-cert and --web-key: %w", err), "baton start"}
		}
	}
	var values []checkedValue
	flags.VisitAll(func(f *pflag.Flag) {
		source := "default"
		if f.Changed {
			source = cmp.Or(p.configured[f.Name].source, "flag")
		}
		text := f.Value.String()
		switch {
		case f.Hidden, !isConfigurable("baton start", f), f.Name == "json", f.Name == "quiet":
		case f.Name == "set":
			for _, arg := range splitSettings(s.firstValues) {
				name, value := cutSetting(arg)
				values = append(values, checkedValue{"set " + name, withoutSecrets(cmp.Or(s.access[name], value)), source})
			}
		case f.Value.Type() == "stringSlice":
			values = append(values, checkedValue{f.Name, strings.TrimSuffix(strings.TrimPrefix(text, "["), "]"), source})
		default:
			values = append(values, checkedValue{f.Name, withoutSecrets(text), source})
		}
	})
	for _, name := range []string{"BATON_JOIN_TOKEN", "BATON_REDIS_PASSWORD"} {
		if secret, _ := p.console.Env(name); secret != "" {
			values = append(values, checkedValue{strings.ToLower(strings.ReplaceAll(name, "_", "-"))[len("baton-"):], "(secret)", name})
		}
	}
	printList(
		&p.console,
		values,
		printTable,
		"NAME SOURCE VALUE",
		func(v checkedValue) []string { return []string{v.Name, v.Source, v.Value} },
	)
	for _, name := range p.unknown {
		s.warnings = append(s.warnings, "the variable "+name+" matches no flag")
	}
	for _, warning := range s.warnings {
		_, _ = io.WriteString(p.console.Stderr, "warning: "+warning+"\n")
	}
	return nil
}

// withoutSecrets hides the password and the query of a URL.
func withoutSecrets(text string) string {
	u, err := url.Parse(text)
	if err != nil || u.Host == "" || u.User == nil && u.RawQuery == "" {
		return text
	}
	if u.RawQuery != "" {
		u.RawQuery = "hidden"
	}
	return u.Redacted()
}
