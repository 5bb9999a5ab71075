package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"

	"github.com/baton-cluster/baton/test/bench/counter"
)

// build holds the programs of one revision.
type build struct {
	name        string // new or old
	revision    string // empty: the working tree
	description string
	root        string // the repository
	dir         string // a temporary directory for all files
	source      string // the revision's files
	program     string // baton
	script      string // the counter's app, or empty without Node.js
}

// prepare checks the revision out into dir, and builds it.
func (b *build) prepare(ctx context.Context, dir string) (err error) {
	b.dir = dir
	b.program = filepath.Join(dir, "baton")
	if err := os.Mkdir(dir, 0o700); err != nil {
		return err
	}
	if b.root, err = runCommand(ctx, ".", "git", "rev-parse", "--show-toplevel"); err != nil {
		return err
	}
	if b.revision == "" {
		b.source = b.root
		b.description = "the working tree"
	} else if err := b.checkOut(ctx); err != nil {
		return err
	}
	// With -trimpath, the build cache serves each temporary directory.
	if _, err := runCommand(ctx, b.source, "go", "build", "-trimpath", "-o", b.program, "./cmd/baton"); err != nil {
		return err
	}
	b.script, err = counter.Bundle(ctx, b.root, b.source, dir)
	if errors.Is(err, counter.ErrNoSDK) {
		return nil
	}
	return err
}

func (b *build) checkOut(ctx context.Context) (err error) {
	b.source = filepath.Join(b.dir, "source")
	if b.description, err = runCommand(ctx, b.root, "git", "log", "-1", "--format=%h, %s", b.revision, "--"); err != nil {
		return err
	}
	if err := os.Mkdir(b.source, 0o700); err != nil {
		return err
	}
	return b.extract(ctx, b.revision)
}

// extract writes the files of a revision into b.source: those with the given paths, or all.
func (b *build) extract(ctx context.Context, revision string, paths ...string) error {
	archive := filepath.Join(b.dir, "source.tar")
	if _, err := runCommand(ctx, b.root, append([]string{"git", "archive", "-o", archive, revision}, paths...)...); err != nil {
		return err
	}
	_, err := runCommand(ctx, b.source, "tar", "-xf", archive)
	return err
}

// runCommand returns the standard output of a command that runs in dir.
func runCommand(ctx context.Context, dir string, command ...string) (string, error) {
	cmd := exec.CommandContext(ctx, command[0], command[1:]...)
	cmd.Dir = dir
	var stderr bytes.Buffer
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("%s: %w\n%s%s", strings.Join(command, " "), err, out, &stderr)
	}
	return strings.TrimSpace(string(out)), nil
}
