package cli

import (
	"os"
	"regexp"
	"strings"
	"testing"
)

// TestDeployFiles: the examples for service managers set flags that exist, to valid values.
func TestDeployFiles(t *testing.T) {
	start := (&program{}).newStartCmd().Flags()
	flags := 0
	for _, file := range []string{"Dockerfile", "baton.service", "kubernetes.yaml"} {
		text, err := os.ReadFile("../deploy/" + file)
		if err != nil {
			t.Fatal(err)
		}
		for _, m := range regexp.MustCompile(`(?m)(?:- --([a-z-]+)|BATON_([A-Z_]+))=(\S*)`).FindAllStringSubmatch(string(text), -1) {
			name := m[1] + strings.ReplaceAll(strings.ToLower(m[2]), "_", "-")
			flags++
			if err := start.Set(name, m[3]); err != nil {
				t.Errorf("%s: baton start does not accept --%s=%s: %v", file, name, m[3], err)
			}
		}
	}
	if flags < 12 {
		t.Errorf("only %d flags were found", flags)
	}
}

// TestRestorePod: the pod that restores a backup in Kubernetes runs a valid command, with the
// image of the nodes.
func TestRestorePod(t *testing.T) {
	read := func(file, pattern string) string {
		text, err := os.ReadFile("../deploy/" + file)
		if err != nil {
			t.Fatal(err)
		}
		m := regexp.MustCompile(pattern).FindSubmatch(text)
		if m == nil {
			t.Fatalf("%s has no %s", file, pattern)
		}
		return string(m[1])
	}
	cmd, args, err := (&program{}).newRootCmd().Find(strings.Split(read("kubernetes-restore.yaml", `args: \[(.*)\]`), ", "))
	if err == nil {
		err = cmd.ParseFlags(args)
	}
	if err == nil {
		err = cmd.ValidateRequiredFlags()
	}
	if err != nil || cmd.Name() != "restore" {
		t.Errorf("%s: %v", cmd.CommandPath(), err)
	}
	const image = `image: (\S+)`
	if got, want := read("kubernetes-restore.yaml", image), read("kubernetes.yaml", image); got != want {
		t.Errorf("the image is %s, that of the nodes %s", got, want)
	}
}
