package cli

import (
	"errors"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/baton-cluster/baton/internal/input"
)

// pathFlags names the flags whose values are paths.
var pathFlags = strings.Fields(`audit-log backup-key-file clone config data dir join-token-file ledger nodes-ca out page pki
	redis-password-file redis-tls-cert redis-tls-key redis-users secret-file web-cert web-key web-page baton`)

// typedValue is a flag's value that first brings its text into the form that the inner value reads.
type typedValue struct {
	pflag.Value
	normalize func(text string) (string, error)
}

func (v typedValue) Set(text string) error {
	text, err := v.normalize(text)
	if err != nil {
		return err
	}
	return v.Value.Set(text)
}

// typeFlags makes the flags of a command, and of all its subcommands, parse their values with the package input.
func typeFlags(cmd *cobra.Command) {
	typeFlag := func(f *pflag.Flag) {
		_, isTyped := f.Value.(typedValue)
		if normalize := normalizerOf(f); normalize != nil && !isTyped {
			f.Value = typedValue{f.Value, normalize}
			if f.DefValue == "0s" || f.DefValue == "[]" { // the help no longer recognizes these as empty
				f.DefValue = ""
			}
		}
	}
	cmd.Flags().VisitAll(typeFlag)
	cmd.PersistentFlags().VisitAll(typeFlag)
	for _, sub := range cmd.Commands() {
		typeFlags(sub)
	}
}

// normalizerOf returns nil for a flag that takes its text as it is.
func normalizerOf(f *pflag.Flag) func(string) (string, error) {
	_, hasOwnParser := f.Value.(*ttlFlag)
	switch kind := f.Value.Type(); {
	case slices.Contains(pathFlags, f.Name):
		return func(text string) (string, error) { return text, input.Path(text) }
	case kind == "duration" && !hasOwnParser:
		return func(text string) (string, error) {
			d, err := input.Duration(text)
			return d.String(), err
		}
	case kind == "stringSlice" && f.Name != "keep": // the names that lock-out keeps may have spaces
		return func(text string) (string, error) { return strings.Join(input.List(text), ","), nil }
	case strings.HasPrefix(kind, "int"), strings.HasPrefix(kind, "uint"):
		return toDecimal
	}
	return nil
}

// toDecimal removes leading zeros, with which pflag would read a number as octal.
func toDecimal(text string) (string, error) {
	text = input.Trim(text)
	if n, err := strconv.ParseUint(text, 10, 64); err == nil {
		return strconv.FormatUint(n, 10), nil
	}
	if n, err := strconv.ParseInt(text, 10, 64); err == nil {
		return strconv.FormatInt(n, 10), nil
	}
	return "", errors.New("want a whole number")
}
