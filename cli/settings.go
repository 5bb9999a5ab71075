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

// notSettings are flags that only make sense on a command line. In a node's container
// BATON_NAME is that node's name, which these commands do not mean.
var notSettings = map[string]bool{
	"help": true, "config": true,
	"baton pki issue name": true, "baton pki renew name": true, "baton join-token create name": true,
}

// layer fills the flags that the command line left alone: from BATON_<FLAG>,
// else from the YAML file. All faults are reported at once.
func (p *program) layer(cmd *cobra.Command) error {
	if !cmd.Flags().Changed("config") {
		if v, ok := p.console.Env("BATON_CONFIG"); ok {
			p.console.global.config = v
		}
	}
	file, err := readSettings(p.console.global.config)
	if err != nil {
		return err
	}
	var faults []error
	cmd.Flags().VisitAll(func(f *pflag.Flag) {
		if f.Changed || notSettings[f.Name] || notSettings[cmd.CommandPath()+" "+f.Name] {
			return
		}
		name := envName(f.Name)
		if v, ok := p.console.Env(name); ok {
			if err := cmd.Flags().Set(f.Name, v); err != nil {
				faults = append(faults, fmt.Errorf("environment %s: %w", name, err))
			}
			return
		}
		if v, ok := file[f.Name]; ok {
			if err := cmd.Flags().Set(f.Name, v); err != nil {
				faults = append(faults, fmt.Errorf("%s: %s: %w", p.console.global.config, f.Name, err))
			}
		}
	})
	known := knownFlags(cmd.Root())
	faults = append(faults, unknownSettings(known, file, p.console.global.config)...)
	p.unknown = unknownVariables(known, os.Environ())
	return errors.Join(faults...)
}

func envName(flag string) string {
	return "BATON_" + strings.ToUpper(strings.ReplaceAll(flag, "-", "_"))
}

// readSettings reads a flat YAML map of flag names to values. A list stands for
// a comma-separated value.
func readSettings(path string) (map[string]string, error) {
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

// knownFlags returns the flags of all commands that may be set in other ways.
func knownFlags(root *cobra.Command) map[string]bool {
	known := map[string]bool{}
	var walk func(*cobra.Command)
	walk = func(c *cobra.Command) {
		note := func(f *pflag.Flag) { known[f.Name] = !notSettings[f.Name] }
		c.Flags().VisitAll(note)
		c.PersistentFlags().VisitAll(note)
		for _, sub := range c.Commands() {
			walk(sub)
		}
	}
	walk(root)
	return known
}

// noFlags are variables that are no flag's: secrets, which no argument may hold.
var noFlags = []string{"BATON_CONFIG", "BATON_SECRET", "BATON_JOIN_TOKEN", "BATON_REDIS_PASSWORD"}

// unknownVariables returns the names in environ that look like settings and are none. It
// leaves out those that Kubernetes makes for services, and the supervisor's.
func unknownVariables(known map[string]bool, environ []string) (unknown []string) {
	for _, v := range environ {
		name, _, _ := strings.Cut(v, "=")
		flag, ours := strings.CutPrefix(name, "BATON_")
		if !ours || slices.Contains(noFlags, name) || known[strings.ToLower(strings.ReplaceAll(flag, "_", "-"))] ||
			strings.Contains(name, "_PORT") || strings.Contains(name, "_SERVICE_") || strings.HasPrefix(name, "BATON_SUPERVISOR") {
			continue
		}
		unknown = append(unknown, name)
	}
	return unknown
}

// unknownSettings reports settings that are no command's flag: a typing
// mistake in a file must not pass in silence. One file serves all commands, so
// another command's flag is fine.
func unknownSettings(known map[string]bool, file map[string]string, path string) []error {
	var faults []error
	for name := range file {
		if !known[name] {
			faults = append(faults, fmt.Errorf("%s: no command has a flag %q", path, name))
		}
	}
	sort.Slice(faults, func(i, j int) bool { return faults[i].Error() < faults[j].Error() })
	return faults
}
