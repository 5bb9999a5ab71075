package backend_test

import (
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/baton-cluster/baton/test/rig"
)

// TestReadmeShowsTheExample makes sure that the README's Go code compiles.
func TestReadmeShowsTheExample(t *testing.T) {
	readme, err := os.ReadFile("../README.md")
	rig.Must(t, err)
	source, err := os.ReadFile("example_test.go")
	rig.Must(t, err)
	example := strings.ReplaceAll(string(source), "\n\t", "\n")
	blocks := regexp.MustCompile("(?s)```go\n(.*?)```").FindAllStringSubmatch(string(readme), -1)
	if len(blocks) == 0 {
		t.Error("README.md has no Go code")
	}
	for _, block := range blocks {
		if !strings.Contains(example, block[1]) {
			t.Errorf("example_test.go lacks this code of README.md:\n%s", block[1])
		}
	}
}
