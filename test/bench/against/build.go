package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"

	"github.com/baton-cluster/baton/test/bench/counter"
)

// build holds the programs of one revision.
type build struct {
	name                    string // new or old
	revision                string // a commit, or the path of a program; empty: the working tree
	prebuilt                bool   // revision is a path
	description             string
	root                    string // the repository
	dir                     string // a temporary directory for all files
	source                  string // the revision's files
	program                 string // baton
	script                  string // the counter's app, or empty if it is not needed or Node.js is missing
	siteScript, pagesScript string // app.ts and pages.ts, if a shape is selected
}

// prepare builds the revision in dir, unless it is a program already.
func (b *build) prepare(ctx context.Context, dir string) (err error) {
	b.dir = dir
	if err := os.Mkdir(dir, 0o700); err != nil {
		return err
	}
	if b.root, err = runCommand(ctx, ".", "git", "rev-parse", "--show-toplevel"); err != nil {
		return err
	}
	if isProgram(b.revision) {
		err = b.adoptProgram()
	} else {
		err = b.compile(ctx)
	}
	if err == nil && len(chosen(shapes)) > 0 {
		err = errors.Join(b.bundle(ctx, "app", &b.siteScript), b.bundle(ctx, "pages", &b.pagesScript))
	}
	if err != nil || !slices.Contains(*selected, "http") {
		return err
	}
	b.script, err = counter.Bundle(ctx, b.root, b.source, dir)
	if errors.Is(err, counter.ErrNoSDK) {
		return nil
	}
	return err
}

// bundle builds a TypeScript file of this folder with the revision's SDK, and stores the path of the result in script.
func (b *build) bundle(ctx context.Context, name string, script *string) (err error) {
	dir := filepath.Join(b.dir, name)
	if err := os.Mkdir(dir, 0o700); err != nil {
		return err
	}
	*script, err = counter.BundleFile(ctx, "test/bench/against/"+name+".ts", b.root, b.source, dir)
	return err
}

// isProgram reports whether revision is the path of a file. As in a shell, such a path has a slash.
func isProgram(revision string) bool {
	info, err := os.Stat(revision)
	return err == nil && info.Mode().IsRegular() && strings.Contains(revision, "/")
}

// adoptProgram takes a program that was built before. If it lies in the folder bin of a checkout, the SDK is that
// checkout's, and otherwise the working tree's.
func (b *build) adoptProgram() (err error) {
	if b.program, err = filepath.Abs(b.revision); err != nil {
		return err
	}
	b.prebuilt = true
	b.source = filepath.Dir(filepath.Dir(b.program))
	if _, err := os.Stat(filepath.Join(b.source, "sdk/typescript/src")); err != nil {
		b.source = b.root
	}
	b.description = fmt.Sprintf("%s, with the SDK in %s", b.program, b.source)
	return nil
}

func (b *build) compile(ctx context.Context) error {
	if b.revision == "" {
		b.source = b.root
		b.description = "the working tree"
	} else if err := b.checkOut(ctx); err != nil {
		return err
	}
	b.program = filepath.Join(b.dir, "baton")
	// With -trimpath, the build cache serves each temporary directory.
	_, err := runCommand(ctx, b.source, "go", "build", "-trimpath", "-o", b.program, "./cmd/baton")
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
	archive := filepath.Join(b.dir, "source.tar")
	if _, err := runCommand(ctx, b.root, "git", "archive", "-o", archive, b.revision); err != nil {
		return err
	}
	_, err = runCommand(ctx, b.source, "tar", "-xf", archive)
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
