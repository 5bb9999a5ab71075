package cli

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"sort"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"gopkg.in/yaml.v3"
)

// commandLineOnly lists flags that are never filled from the environment or the configuration file,
// either for all commands or as "COMMAND FLAG". For example, in a node's container BATON_NAME is
// that node's name, and must not become the --name of "pki issue".
var commandLineOnly = map[string]bool{
	"help": true, "config": true, "force": true, "baton help all": true,
	"baton session restore overwrite": true, "baton session restore prefix": true, "baton session restore as": true,
	"baton session restore run-alarms-and-tasks": true, "baton export session": true,
	"baton session restore undo": true, "baton export from": true, "baton export prefix": true,
	"baton import overwrite": true, "baton import ttl": true, "baton import shared": true, "baton import state-version": true,
	"baton pki issue name": true, "baton pki renew name": true, "baton token create name": true,
	"baton token create nodes": true, "baton status nodes": true, // BATON_NODES has addresses, for apps and the agent
	"baton session close identity": true, "baton session close yes": true, "baton session close by-messages": true,
	"baton session close prefix": true, "baton session list identity": true, "baton top users": true,
	"baton token list kind": true, "baton token revoke kind": true,
	"baton lock-out set":        true,
	"baton leave dead":          true,
	"baton clients connections": true, "baton clients node": true,
	"baton clients disconnect all": true, "baton clients disconnect client": true,
	"baton snapshot verify restore":    true,
	"baton session dead-letters retry": true, "baton session dead-letters discard": true, "baton session dead-letters prefix": true,
}

// fillFlags fills each flag that the command line did not set from BATON_<FLAG>, or else from
// the configuration file, or else from this machine's node. It reports all invalid values at
// once.
func (p *program) fillFlags(cmd *cobra.Command) error {
	if !cmd.Flags().Changed("config") {
		if v, ok := p.console.Env("BATON_CONFIG"); ok {
			p.console.global.config = v
		}
	}
	file, err := readConfig(p.console.global.config)
	if err != nil {
		return err
	}
	var errs []error
	cmd.Flags().VisitAll(func(f *pflag.Flag) {
		if f.Changed || isCellSelector(f) || commandLineOnly[f.Name] || commandLineOnly[cmd.CommandPath()+" "+f.Name] {
			return
		}
		name := envName(f.Name)
		if v, ok := p.console.Env(name); ok {
			if err := cmd.Flags().Set(f.Name, v); err != nil {
				errs = append(errs, fmt.Errorf("environment %s: %w", name, err))
			}
			return
		}
		if v, ok := file[f.Name]; ok {
			if err := cmd.Flags().Set(f.Name, v); err != nil {
				errs = append(errs, fmt.Errorf("%s: %s: %w", p.console.global.config, f.Name, err))
			}
		}
	})
	errs = append(errs, chooseCluster(&p.console, cmd, file["data"]))
	known := knownFlags(cmd.Root())
	errs = append(errs, checkConfigNames(known, file, p.console.global.config)...)
	p.unknown = findUnknownVariables(known, os.Environ())
	return errors.Join(errs...)
}

func envName(flag string) string {
	return "BATON_" + strings.ToUpper(strings.ReplaceAll(flag, "-", "_"))
}

// readConfig reads a configuration file: a flat YAML map from flag names to values. A YAML list
// becomes a comma-separated value.
func readConfig(path string) (map[string]string, error) {
	if path == "" {
		return nil, nil
	}
	raw, err := os.ReadFile(path)
	if err != nil {
		return nil, fmt.Errorf("--config: %w", err)
	}
	var doc map[string]any
	if err := yaml.Unmarshal(raw, &doc); err != nil {
		return nil, fmt.Errorf("--config %s: %w", path, err)
	}
	out := make(map[string]string, len(doc))
	for key, v := range doc {
		name := strings.ReplaceAll(key, "_", "-")
		switch v := v.(type) {
		case []any:
			parts := make([]string, len(v))
			for i, e := range v {
				parts[i] = fmt.Sprint(e)
			}
			out[name] = strings.Join(parts, ",")
		case nil: // a name without a value
			out[name] = ""
		case map[string]any:
			return nil, fmt.Errorf("--config %s: %s must be a value or a list", path, key)
		default:
			out[name] = fmt.Sprint(v)
		}
	}
	return out, nil
}

// knownFlags returns the flag names of all commands. A name maps to true if the environment and the
// configuration file may set that flag.
func knownFlags(root *cobra.Command) map[string]bool {
	known := map[string]bool{}
	var walk func(*cobra.Command)
	walk = func(c *cobra.Command) {
		note := func(f *pflag.Flag) { known[f.Name] = !commandLineOnly[f.Name] }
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
func checkConfigNames(known map[string]bool, file map[string]string, path string) []error {
	var errs []error
	for name := range file {
		if !known[name] {
			errs = append(errs, fmt.Errorf("%s: no command has a flag %q", path, name))
		}
	}
	sort.Slice(errs, func(i, j int) bool { return errs[i].Error() < errs[j].Error() })
	return errs
}
