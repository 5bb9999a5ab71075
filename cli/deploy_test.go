package cli

import (
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// TestDeployFiles: the examples for service managers set flags that exist, to valid values.
func TestDeployFiles(t *testing.T) {
	start := (&program{}).newStartCmd().Flags()
	flags := 0
	for _, file := range []string{"Dockerfile", "baton.service", "baton.env", "compose.yaml", "compose.redis.yaml"} {
		text, err := os.ReadFile("../deploy/" + file)
		if err != nil {
			t.Fatal(err)
		}
		for _, m := range regexp.MustCompile(`BATON_([A-Z_]+)=(\S*)`).FindAllStringSubmatch(string(text), -1) {
			if slices.Contains(nonFlagVariables, "BATON_"+m[1]) {
				continue
			}
			name := strings.ReplaceAll(strings.ToLower(m[1]), "_", "-")
			flags++
			if err := start.Set(name, m[2]); err != nil {
				t.Errorf("%s: baton start does not accept --%s=%s: %v", file, name, m[2], err)
			}
		}
	}
	if flags < 9 {
		t.Errorf("only %d flags were found", flags)
	}
}

// TestRestorePod: the pod that restores a backup in Kubernetes runs valid commands.
func TestRestorePod(t *testing.T) {
	text, err := os.ReadFile("../deploy/kubernetes-restore.yaml")
	if err != nil {
		t.Fatal(err)
	}
	var names []string
	for _, m := range regexp.MustCompile(`args: \[(.*)\]`).FindAllStringSubmatch(string(text), -1) {
		cmd, args, err := (&program{}).newRootCmd().Find(strings.Split(m[1], ", "))
		if err == nil {
			err = cmd.ParseFlags(args)
		}
		if err == nil {
			err = cmd.ValidateRequiredFlags()
		}
		if err != nil {
			t.Errorf("%s: %v", cmd.CommandPath(), err)
		}
		names = append(names, cmd.Name())
	}
	if !slices.Equal(names, []string{"issue", "restore"}) {
		t.Errorf("the pod runs %v", names)
	}
}
