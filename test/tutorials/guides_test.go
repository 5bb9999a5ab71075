package tutorials

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/rogpeppe/go-internal/txtar"

	"github.com/baton-cluster/baton/test/rig"
)

// The guides show fragments. testdata/LANGUAGE.txt has the programs around them, in which a line such as "@ streams 2"
// stands for the second block of that language in streams.md, in one of pageFolders. For Python and Go it also has the
// tests of examples/guides.
var (
	codeBlock   = regexp.MustCompile("(?s)```(\\w+)\n(.*?)```")
	placeholder = regexp.MustCompile(`(?m)^([ \t]*)@ (\S+ \d+)\n`)
	fences      = map[string][]string{"go": {"go"}, "python": {"python"}, "typescript": {"ts", "tsx", "js"}}
	pageFolders = []string{"concepts", "guides", "security"}

	// The fragment "tutorial 1" is a tutorial's finished room, in which refusedWork replaces the slow work of the task.
	slowWork    = regexp.MustCompile(`(?m)^([ \t]*).* your slow work.*$`)
	refusedWork = map[string]string{
		"go":         `err = fmt.Errorf("400")`,
		"python":     `await asyncio.to_thread(int, "400 Bad Request")`,
		"typescript": `await Promise.reject(new Error('400'))`,
	}
)

// readFragments returns the guides' blocks of a language, by names such as "streams 2".
func readFragments(t *testing.T, language string) map[string]string {
	var pages []string
	for _, folder := range pageFolders {
		found, err := filepath.Glob(filepath.Join(root, "docs", folder, "*.md"))
		rig.Must(t, err)
		pages = append(pages, found...)
	}
	fragments := map[string]string{}
	for _, page := range pages {
		if filepath.Base(page) == "redis-frameworks.md" {
			continue // test/redis runs its blocks
		}
		text, err := os.ReadFile(page)
		rig.Must(t, err)
		n := 0
		for _, m := range codeBlock.FindAllStringSubmatch(string(text), -1) {
			if slices.Contains(fences[language], m[1]) {
				n++
				fragments[fmt.Sprint(strings.TrimSuffix(filepath.Base(page), ".md"), " ", n)] = m[2]
			}
		}
	}
	for _, code := range readTutorial(t, language).replaced {
		fragments["tutorial 1"] = slowWork.ReplaceAllString(code, "${1}"+refusedWork[language])
	}
	return fragments
}

// writePrograms writes the programs of a language to a new directory. Each fragment must be in one of them.
func writePrograms(t *testing.T, language string) (dir string) {
	text, err := os.ReadFile(filepath.Join("testdata", language+".txt"))
	rig.Must(t, err)
	fragments, used := readFragments(t, language), map[string]bool{}
	programs := placeholder.ReplaceAllStringFunc(string(text), func(line string) (code string) {
		m := placeholder.FindStringSubmatch(line)
		indent, name := m[1], m[2]
		used[name] = true
		if fragments[name] == "" {
			t.Errorf("the guides have no %s block %q", language, name)
		}
		for line := range strings.Lines(fragments[name]) {
			code += indent + line
		}
		return code
	})
	for name := range fragments {
		if !used[name] {
			t.Errorf("add the block %q to testdata/%s.txt", name, language)
		}
	}
	dir = t.TempDir()
	rig.Must(t, txtar.Write(txtar.Parse([]byte(programs)), dir))
	return dir
}

// TestGuides checks the types of all code in the guides and in examples/guides, and runs the handlers in the test kits.
func TestGuides(t *testing.T) {
	clone, err := filepath.Abs(root)
	rig.Must(t, err)
	for language := range fences {
		t.Run(language, func(t *testing.T) {
			cmd := command(t, "sh", "-e", "check.sh", clone)
			cmd.Dir = writePrograms(t, language)
			if os.Getenv("BATON_TUTORIALS") != "" {
				run(t, cmd)
			}
		})
	}
}
