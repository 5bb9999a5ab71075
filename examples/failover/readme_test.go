package main

import (
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/baton-cluster/baton/test/rig"
)

// TestReadmeShowsTheExamples makes sure that the README's Go code compiles. cli.TestDev runs this example.
func TestReadmeShowsTheExamples(t *testing.T) {
	read := func(path string) string {
		text, err := os.ReadFile(path)
		rig.Must(t, err)
		return string(text)
	}
	examples := strings.ReplaceAll(read("main.go")+read("../logins/main.go"), "\n\t", "\n")
	blocks := regexp.MustCompile("(?s)```go\n(.*?)```").FindAllStringSubmatch(read("../../README.md"), -1)
	if len(blocks) == 0 {
		t.Error("README.md has no Go code")
	}
	for _, block := range blocks {
		if !strings.Contains(examples, block[1]) {
			t.Errorf("no example has this code of README.md:\n%s", block[1])
		}
	}
}
