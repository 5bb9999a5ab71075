package cli

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"sort"
	"strconv"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/baton-cluster/baton/internal/input"
)

// configurableCommands are those whose flags may come from a variable or from the configuration file, and configurableFlags the
// flags of other commands that may. No flag that confirms or widens an action belongs here.
var (
	configurableCommands = []string{"baton start", "baton agent", "baton dev", "baton demo", "baton bench"}
	configurableFlags    = strings.Fields(`addr pki timeout json quiet data name cell mgmt-addr user-addr join init host http
		backup-endpoint backup-key-file encrypt-to redis-password-file redis-user nodes-ca node node-db secret-file disk-budget redis-budget
		concurrency deadline max-moves max-pause placement rate limit window since watch wide wait-healthy ledger lang clone
		dry-run bytes for handler identity match out permission prefix session sessions site ttl user`)
)

// otherMeanings lists the exceptions as "COMMAND FLAG". For example, in a node's container BATON_NAME is that node's name, and
// must not become the --name of "pki issue".
var otherMeanings = map[string]bool{
	"baton start check": true, "baton pki issue name": true, "baton pki renew name": true, "baton token create name": true,
	"baton session restore prefix": true, "baton export session": true, "baton export prefix": true, "baton import ttl": true,
	"baton session close identity": true, "baton session close prefix": true, "baton session list identity": true,
	"baton clients node": true, "baton session dead-letters prefix": true,
}

func isConfigurable(command string, f *pflag.Flag) bool {
	isDeclared := slices.Contains(configurableCommands, command) || slices.Contains(configurableFlags, f.Name)
	return isDeclared && f.Name != "help" && f.Name != "config" && !isCellSelector(f) && !otherMeanings[command+" "+f.Name]
}

// fillFlags fills each configurable flag that the command line did not set from BATON_<FLAG>, or else from
// the configuration file, or else from this machine's node. It reports all invalid values at
// once.
func (p *program) fillFlags(cmd *cobra.Command) error {
	if v, ok := p.console.Env("BATON_CONFIG"); ok && !cmd.Flags().Changed("config") {
		p.console.global.config = input.Trim(v)
	}
	file, err := readConfig(p.console.global.config)
	if err != nil {
		return err
	}
	var errs []error
	p.configured = map[string]configured{}
	cmd.Flags().VisitAll(func(f *pflag.Flag) {
		v, ok := file[f.Name]
		where := v.source + ": " + f.Name
		if text, isSet := p.console.Env(envName(f.Name)); isSet {
			v, ok, where = configured{input.Trim(text), text, envName(f.Name)}, true, "environment "+envName(f.Name)
		}
		if !ok || f.Changed || !isConfigurable(cmd.CommandPath(), f) {
			return
		}
		if f.Name == "data" && v.former != v.text && hasNodeData(v.former) {
			v.text = v.former
		}
		if on, err := input.Bool(v.text); err == nil && f.Value.Type() == "bool" {
			v.text = strconv.FormatBool(on)
		}
		p.configured[f.Name] = v
		if err := cmd.Flags().Set(f.Name, v.text); err != nil {
			errs = append(errs, fmt.Errorf("%s: %w", where, err))
		}
	})
	errs = append(errs, chooseCluster(&p.console, cmd, file["data"].text))
	known := knownFlags(cmd.Root())
	errs = append(errs, checkConfigNames(known, file, p.console.global.config)...)
	p.unknown = findUnknownVariables(known, os.Environ())
	return errors.Join(errs...)
}

func envName(flag string) string {
	return "BATON_" + strings.ToUpper(strings.ReplaceAll(flag, "-", "_"))
}

// knownFlags returns the flag names of all commands. A name maps to true if the environment and the
// configuration file may set that flag.
func knownFlags(root *cobra.Command) map[string]bool {
	known := map[string]bool{}
	var walk func(*cobra.Command)
	walk = func(c *cobra.Command) {
		note := func(f *pflag.Flag) { known[f.Name] = known[f.Name] || isConfigurable(c.CommandPath(), f) }
		c.Flags().VisitAll(note)
		c.PersistentFlags().VisitAll(note)
		for _, sub := range c.Commands() {
			walk(sub)
		}
	}
	walk(root)
	return known
}

// nonFlagVariables are the BATON_* variables that do not set an ordinary flag: the path of the
// configuration file, and secrets.
var nonFlagVariables = []string{"BATON_CONFIG", "BATON_SECRET", "BATON_JOIN_TOKEN", "BATON_REDIS_PASSWORD"}

// findUnknownVariables returns the BATON_* variables in environ that match no flag. It ignores the
// variables that Kubernetes creates for services, and the supervisor's variables.
func findUnknownVariables(known map[string]bool, environ []string) (unknown []string) {
	for _, v := range environ {
		name, _, _ := strings.Cut(v, "=")
		flag, ours := strings.CutPrefix(name, "BATON_")
		if !ours || slices.Contains(nonFlagVariables, name) || known[strings.ToLower(strings.ReplaceAll(flag, "_", "-"))] ||
			strings.Contains(name, "_PORT") || strings.Contains(name, "_SERVICE_") || strings.HasPrefix(name, "BATON_SUPERVISOR") {
			continue
		}
		unknown = append(unknown, name)
	}
	return unknown
}

// checkConfigNames returns an error for each key of the configuration file that is not a flag of
// any command, to catch typing mistakes. Flags of other commands are accepted, because all commands
// share one file.
func checkConfigNames(known map[string]bool, file map[string]configured, path string) []error {
	var errs []error
	for name := range file {
		if isAllowed, exists := known[name]; !exists {
			errs = append(errs, fmt.Errorf("%s: no command has a flag %q", path, name))
		} else if !isAllowed {
			errs = append(errs, fmt.Errorf("%s: give --%s on the command line", path, name))
		}
	}
	sort.Slice(errs, func(i, j int) bool { return errs[i].Error() < errs[j].Error() })
	return errs
}
