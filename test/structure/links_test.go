package structure

import (
	"fmt"
	"io/fs"
	"os"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/baton-cluster/baton/test/rig"
)

var (
	codeBlock   = regexp.MustCompile("(?ms)^ *```.*?^ *```")
	codeSpan    = regexp.MustCompile("`[^`\n]*`")
	localLink   = regexp.MustCompile(`\]\(([^):\s]+)\)`)
	heading     = regexp.MustCompile(`(?m)^#+ (.*)`)
	notInAnchor = regexp.MustCompile(`[^\pL\pN_ -]`)
)

// TestLinks checks that each relative link of each Markdown file leads to a file, and to a
// heading if it names one.
func TestLinks(t *testing.T) {
	for _, link := range findBrokenLinks(t, os.DirFS(root)) {
		t.Errorf("%s leads nowhere", link)
	}
}

// sourcePath matches code such as `store/write.go`, `./worker/app` or `cluster/group.TestLead`. It captures the path, its
// first folder, and the name of the test.
var sourcePath = regexp.MustCompile("`(?:\\./)?(([a-z]+)(?:/[\\w-]+)*(?:\\.(?:go|md|proto|mk|sh))?)(?:\\.(Test\\w+))?`")

// TestPagesNameExistingPaths checks the paths and tests that pages name within the folders of Go code.
func TestPagesNameExistingPaths(t *testing.T) {
	tree := os.DirFS(root)
	for name, text := range readPages(t, tree) {
		for _, m := range sourcePath.FindAllStringSubmatch(text, -1) {
			target, folder, test := m[1], m[2], m[3]
			switch {
			case folder != "test" && !slices.Contains(layers, folder):
			case !exists(path.Join(root, target)) && !exists(path.Join(root, path.Dir(name), target)):
				t.Errorf("%s names %s, which does not exist", name, target)
			case test != "" && !hasTest(t, tree, target+"."+test):
				t.Errorf("%s names the test %s, which does not exist", name, m[0])
			}
		}
	}
}

func TestBrokenLinksAreFound(t *testing.T) {
	got := findBrokenLinks(t, fstest.MapFS{
		"a.md": {
			Data: []byte("# A cell's `id`\n[ok](sub/) [ok](https://example.com) `f[T](x)` [bad](#code)\n```\n# code\nf[T](x)\n```\n"),
		},
		"sub/b.md": {Data: []byte("[ok](../a.md#a-cells-id) [bad](a.md) [bad](../a.md#b)\n")},
	})
	if want := []string{"a.md: #code", "sub/b.md: ../a.md#b", "sub/b.md: a.md"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

func findBrokenLinks(t *testing.T, tree fs.FS) []string {
	var broken []string
	pages := readPages(t, tree)
	for name, text := range pages {
		for _, m := range localLink.FindAllStringSubmatch(codeSpan.ReplaceAllString(text, ""), -1) {
			file, anchor, _ := strings.Cut(m[1], "#")
			target := name
			if file != "" {
				target = path.Join(path.Dir(name), file)
			}
			if _, err := fs.Stat(tree, target); err != nil || (anchor != "" && !hasAnchor(pages[target], anchor)) {
				broken = append(broken, fmt.Sprintf("%s: %s", name, m[1]))
			}
		}
	}
	slices.Sort(broken)
	return broken
}

// filledDirs are the names of the directories that builds and tests fill.
var filledDirs = []string{"bin", "dist", "run", "node_modules", "vendor", "venv"}

// readPages returns the Markdown files by path, without their code blocks.
func readPages(t *testing.T, tree fs.FS) map[string]string {
	pages := map[string]string{}
	rig.Must(t, fs.WalkDir(tree, ".", func(name string, d fs.DirEntry, err error) error {
		if err != nil || name == "." {
			return err
		}
		if d.IsDir() && (d.Name()[0] == '.' || slices.Contains(filledDirs, d.Name())) {
			return fs.SkipDir
		}
		if path.Ext(name) != ".md" {
			return nil
		}
		data, err := fs.ReadFile(tree, name)
		pages[name] = codeBlock.ReplaceAllString(string(data), "")
		return err
	}))
	return pages
}

// hasAnchor reports whether GitHub derives the anchor from a heading of the page.
func hasAnchor(page, anchor string) bool {
	return slices.ContainsFunc(heading.FindAllStringSubmatch(page, -1), func(m []string) bool {
		return anchor == strings.ReplaceAll(notInAnchor.ReplaceAllString(strings.ToLower(m[1]), ""), " ", "-")
	})
}
