// Package tutorials follows the tutorials as a reader does, and checks the code of the manual and of examples/guides.
package tutorials

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/baton-cluster/baton/lab/scaffold"
	"github.com/baton-cluster/baton/test/rig"
)

const root = "../.."

var (
	// fileBlock is a block of code whose first line is a comment with the name of its file.
	fileBlock = regexp.MustCompile("(?s)```\\w+\n(?://|#|<!--) ([\\w/.]+\\.\\w+)(?: -->)?\n(.*?)```")
	// curlBlock is a block of shell commands that calls the nodes.
	curlBlock = regexp.MustCompile("```sh\n([^`]*curl [^`]*)```")
	// clonePath is a path in Baton's clone. A project's README cannot link there, because the clone may be anywhere.
	clonePath = regexp.MustCompile("`((?:docs|examples)/[^`]+)`")
)

// tutorial holds the code of a page.
type tutorial struct {
	shown    map[string]string // the first version of each file, by name
	replaced map[string]string // the versions that the reader saves later
	// killScript calls the first room through a kill, and guestScript calls the finished room.
	killScript, guestScript string
}

// readTutorialText returns the tutorial that "baton new" names.
func readTutorialText(t *testing.T, language string) string {
	dir := t.TempDir()
	rig.Must(t, scaffold.Write(dir, language))
	text, err := os.ReadFile(scaffold.TutorialPath(dir, root, language))
	rig.Must(t, err)
	return string(text)
}

func readTutorial(t *testing.T, language string) tutorial {
	page := readTutorialText(t, language)
	tut := tutorial{shown: map[string]string{}, replaced: map[string]string{}}
	for _, m := range fileBlock.FindAllStringSubmatch(page, -1) {
		if name, code := m[1], m[2]; tut.shown[name] == "" {
			tut.shown[name] = code
		} else {
			tut.replaced[name] = code
		}
	}
	scripts := curlBlock.FindAllStringSubmatch(page, -1)
	if len(tut.shown) != 4 || len(tut.replaced) != 1 || len(scripts) != 2 {
		t.Fatalf(
			"the tutorial for %s shows %d files, replaces %d, and has %d scripts; want 4, 1 and 2",
			language,
			len(tut.shown),
			len(tut.replaced),
			len(scripts),
		)
	}
	tut.killScript, tut.guestScript = scripts[0][1], scripts[1][1]
	return tut
}

func TestPagesShowTheTemplates(t *testing.T) {
	for _, language := range scaffold.Languages {
		dir := t.TempDir()
		rig.Must(t, scaffold.Write(dir, language))
		for name, shown := range readTutorial(t, language).shown {
			written, err := os.ReadFile(filepath.Join(dir, name))
			rig.Must(t, err)
			if string(written) != shown {
				t.Errorf("the tutorial for %s does not show %s as it is in a new project", language, name)
			}
		}
	}
}

func TestTutorialsNameExistingPaths(t *testing.T) {
	for _, language := range scaffold.Languages {
		for _, m := range clonePath.FindAllStringSubmatch(readTutorialText(t, language), -1) {
			if _, err := os.Stat(filepath.Join(root, m[1])); err != nil {
				t.Errorf("the tutorial for %s: %v", language, err)
			}
		}
	}
}

func TestTutorials(t *testing.T) {
	if testing.Short() || os.Getenv("BATON_TUTORIALS") == "" {
		t.Skip("installs packages: make test-tutorials")
	}
	for _, language := range scaffold.Languages {
		t.Run(language, func(t *testing.T) {
			tut, p := readTutorial(t, language), newProject(t, language)
			p.checkSelfContained(t)
			run(t, p.makeCommand(t, "test"))
			t.Run("first room", func(t *testing.T) { checkFirstRoom(t, p.startDev(t), tut) })

			for name, code := range tut.replaced {
				rig.Must(t, os.WriteFile(filepath.Join(p.dir, name), []byte(code), 0o644))
			}
			run(t, p.makeCommand(t, "test"))
			t.Run("finished room", func(t *testing.T) { checkFinishedRoom(t, p.startDev(t), tut) })
		})
	}
}

func checkFirstRoom(t *testing.T, dev devCluster, tut tutorial) {
	if page := get(t, dev.appURL()); page != tut.shown["public/index.html"] {
		t.Errorf("the page is %q", page)
	}
	if out := dev.runScript(t, tut.killScript); strings.Join(strings.Fields(out), "") != "112" {
		t.Errorf("the calls around the kill returned %q; want 1, 1 and 2", out)
	}
}

func checkFinishedRoom(t *testing.T, dev devCluster, tut tutorial) {
	if out := dev.runScript(t, tut.guestScript); strings.Count(out, `"permission_denied"`) != 1 {
		t.Errorf("want one refusal of Bob, got %s", out)
	}
	dev.runScript(t, `curl -f -H 'Baton-Credentials: ada' -d '"Hello"' "http://127.0.0.1:7400/v1/sessions/room:lobby/calls/say?open"`)
	if lobby := get(t, dev.URLs[0]+"/v1/sessions/room:lobby/queries/history"); !strings.Contains(lobby, `"Hello"`) {
		t.Errorf("Bob's tab is locked out of the lobby: %s", lobby)
	}
	survivor := dev.killOwner(t, "room:team")
	var history string
	await(t, "the alarm and the task", func() (string, bool) {
		history = get(t, survivor+"/v1/sessions/room:team/queries/history")
		return history, strings.Contains(history, `"reminder"`) && strings.Contains(history, `"summary"`)
	})
	for _, text := range []string{`"Hello"`, `"Hi"`, "Tea is ready", "Messages so far"} {
		if strings.Count(history, text) != 1 {
			t.Errorf("want %s once in %s", text, history)
		}
	}
}
