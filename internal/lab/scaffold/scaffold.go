// Package scaffold writes the projects with which the tutorials begin: a chat room with a page and a test.
//
// It installs nothing. Baton's packages are in no registry, so a project's Makefile installs them from a clone.
package scaffold

import (
	"embed"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// templates has a folder for each language, and one for the files that all share. The suffix .tmpl hides the files
// from the tools that build this repository.
//
//go:embed all:templates
var templates embed.FS

const (
	// clonePlaceholder stands for the absolute path of the clone in a template.
	clonePlaceholder = "@CLONE@"
	// unsafeInPath has the characters that a Makefile, the shell, JSON or npm would interpret in that path.
	unsafeInPath = "\"`$#%?\\\t\r\n"
)

// Languages are the languages that have a template.
var Languages = []string{"typescript", "python", "go"}

// Errors of Write and FindClone.
var (
	ErrLanguage  = errors.New("the language must be typescript, python or go")
	ErrNotEmpty  = errors.New("the directory is not empty: choose another")
	ErrNoClone   = errors.New("found no clone of Baton")
	ErrClonePath = errors.New("the path of the clone has a special character: move the clone")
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

// Write writes a project into dir, which must be missing or empty. clone is a result of FindClone. After ErrLanguage,
// ErrClonePath or ErrNotEmpty nothing has been written.
func Write(dir, language, clone string) error {
	if !slices.Contains(Languages, language) {
		return fmt.Errorf("%w, not %q", ErrLanguage, language)
	}
	if strings.ContainsAny(clone, unsafeInPath) {
		return fmt.Errorf("%q: %w", clone, ErrClonePath)
	}
	dir = filepath.Clean(dir) // as filepath.Join does, so that the directory that is checked is the one that is written
	entries, err := os.ReadDir(dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if len(entries) > 0 {
		return fmt.Errorf("%s: %w", dir, ErrNotEmpty)
	}
	if err := writeFolder(dir, "templates/common", clone); err != nil {
		return err
	}
	return writeFolder(dir, "templates/"+language, clone)
}

func writeFolder(dir, folder, clone string) error {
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
		return os.WriteFile(target, []byte(strings.ReplaceAll(string(text), clonePlaceholder, clone)), 0o644)
	})
}
