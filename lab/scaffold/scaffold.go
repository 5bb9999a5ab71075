// Package scaffold writes the projects with which the tutorials begin: a chat room with a page and a test. The package
// is not a stable API.
//
// Baton's packages are in no registry, so a project has a copy of them. It names no path outside itself.
package scaffold

import (
	"context"
	"embed"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
)

// templates has a folder for each language, and one for the files that all share. The suffix .tmpl hides the files
// from the tools that build this repository.
//
//go:embed all:templates
var templates embed.FS

// Languages are the languages that have a template.
var Languages = []string{"typescript", "python", "go"}

// Errors of Write and FindClone.
var (
	ErrLanguage = errors.New("the language must be typescript, python or go")
	ErrNotEmpty = errors.New("the directory is not empty: choose another")
	ErrNoClone  = errors.New("found no clone of Baton")
)

// FindClone returns the absolute path of the first candidate that is the root of a clone of Baton, or ErrNoClone.
func FindClone(candidates ...string) (string, error) {
	for _, dir := range candidates {
		mod, err := os.ReadFile(filepath.Join(dir, "go.mod"))
		if err == nil && strings.HasPrefix(string(mod), "module github.com/baton-cluster/baton\n") {
			return filepath.Abs(dir)
		}
	}
	return "", fmt.Errorf("%w in %q", ErrNoClone, candidates)
}

// Write writes a project into dir, which must be missing or empty. After ErrLanguage or ErrNotEmpty nothing has been
// written. The project is complete after CopySDK.
func Write(dir, language string) error {
	if !slices.Contains(Languages, language) {
		return fmt.Errorf("%w, not %q", ErrLanguage, language)
	}
	dir = filepath.Clean(dir) // as filepath.Join does, so that the directory that is checked is the one that is written
	entries, err := os.ReadDir(dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if len(entries) > 0 {
		return fmt.Errorf("%s: %w", dir, ErrNotEmpty)
	}
	if err := writeFolder(dir, "templates/common"); err != nil {
		return err
	}
	return writeFolder(dir, "templates/"+language)
}

// TutorialPath returns the tutorial of the project in dir: for TypeScript a page of the clone's manual, and otherwise the
// project's README.
func TutorialPath(dir, clone, language string) string {
	if language == "typescript" {
		return filepath.Join(clone, "docs", "start", "tutorial.md")
	}
	return filepath.Join(dir, "README.md")
}

// CopySDK copies Baton's package from a clone into the project in dir, as its user does for an update. clone is a result of
// FindClone. It needs make, and for TypeScript npm.
func CopySDK(ctx context.Context, dir, clone string) error {
	cmd := exec.CommandContext(ctx, "make", "-s", "-C", dir, "update-baton")
	cmd.Env = append(os.Environ(), "CLONE="+clone) // make would interpret the path in an argument
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf(
			"%scannot copy Baton's package into the project (%w): when you have fixed that, run `make -C %q update-baton CLONE=%q`",
			out,
			err,
			dir,
			clone,
		)
	}
	return nil
}

func writeFolder(dir, folder string) error {
	return fs.WalkDir(templates, folder, func(name string, entry fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		target := filepath.Join(dir, strings.TrimSuffix(strings.TrimPrefix(name, folder), ".tmpl"))
		if entry.IsDir() {
			return os.MkdirAll(target, 0o755)
		}
		text, err := templates.ReadFile(name)
		if err != nil {
			return err
		}
		return os.WriteFile(target, text, 0o644)
	})
}
