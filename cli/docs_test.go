package cli

import (
	"fmt"
	"go/scanner"
	"go/token"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

var (
	// fullCommand is a command line with the program's name, up to the end of its sentence or quotation.
	fullCommand = regexp.MustCompile("(?m)(?:^|[\\s`'\"(=]|bin/)baton ([a-z][^`'\"|;&#()\n]*?)(?:[,.:]\\s|[,.:]?$|[`'\"|;&#()])")
	// codeSpan may be a command line without the program's name.
	codeSpan = regexp.MustCompile("`([a-z][a-z-]* [^`\n]+)`")
	longFlag = regexp.MustCompile("(?:^|[\\s`(\\[])--([a-z][a-z0-9-]*)")
)

// foreignFlags are flags of other programs that the texts mention.
var foreignFlags = strings.Fields(
	"answers build-arg cacert cert connect-to decrypt fail-with-body for force-confold from from-file from-literal scan global graceful-timeout import interval key max-old-space-size no-build-isolation no-index now port preload python replicas reuse-values rounds set start-period stat system timeout-graceful-shutdown user wait workers",
)

// notCommands matches texts that follow the program's name and are no command: a log message, a
// condition of HAProxy, and the chart after the name of a Helm release.
var notCommands = regexp.MustCompile(`^(failed$|if \{|deploy/helm/)`)

// TestDocumentedCommandsExist checks each command and flag that documents, deployment files, help
// texts and error messages name.
func TestDocumentedCommandsExist(t *testing.T) {
	root := (&program{}).newRootCmd()
	root.InitDefaultHelpCmd()
	root.InitDefaultCompletionCmd()
	flags, checked := allFlags(root), 0
	for file, text := range userTexts(t) {
		text = strings.ReplaceAll(text, "\\\n", " ")
		var lines []string
		for _, m := range fullCommand.FindAllStringSubmatch(text, -1) {
			if !notCommands.MatchString(m[1]) {
				lines = append(lines, strings.TrimRight(m[1], ". "))
			}
		}
		for _, m := range codeSpan.FindAllStringSubmatch(text, -1) {
			if subcommand(root, strings.Fields(m[1])[0]) != nil {
				lines = append(lines, m[1])
			}
		}
		for _, line := range lines {
			checked++
			if err := checkCommand(root, strings.Fields(line)); err != nil {
				t.Errorf("%s: %q: %v", file, line, err)
			}
		}
		for _, m := range longFlag.FindAllStringSubmatch(text, -1) {
			if !slices.Contains(flags, m[1]) && !slices.Contains(foreignFlags, m[1]) {
				t.Errorf("%s: no command has the flag --%s; if another program has, add it to foreignFlags", file, m[1])
			}
		}
	}
	if checked < 300 {
		t.Errorf("only %d commands were found", checked)
	}
	for _, wrong := range []string{"moves NUMBER", "stauts", "status --nothing", "session list --web"} {
		if checkCommand(root, strings.Fields(wrong)) == nil {
			t.Errorf("%q passes the check", wrong)
		}
	}
}

// checkCommand checks the subcommands and flags of a command line, but no values.
func checkCommand(cmd *cobra.Command, words []string) error {
	for len(words) > 0 && subcommand(cmd, words[0]) != nil {
		cmd, words = subcommand(cmd, words[0]), words[1:]
	}
	// A word with a % is filled in by the program.
	if cmd.HasSubCommands() && len(words) > 0 && !strings.ContainsAny(words[0][:1], "-%") && words[0] != "…" {
		for name := range strings.SplitSeq(words[0], "|") {
			if subcommand(cmd, strings.TrimSuffix(name, `\`)) == nil {
				return fmt.Errorf("%s has no command %s", cmd.CommandPath(), name)
			}
		}
	}
	cmd.InitDefaultHelpFlag()
	for _, word := range words {
		if word == "--" {
			break
		}
		if m := longFlag.FindStringSubmatch(word); m != nil && cmd.Flag(m[1]) == nil {
			return fmt.Errorf("%s has no flag --%s", cmd.CommandPath(), m[1])
		}
	}
	return nil
}

func subcommand(cmd *cobra.Command, name string) *cobra.Command {
	for _, sub := range cmd.Commands() {
		if sub.Name() == name || sub.HasAlias(name) {
			return sub
		}
	}
	return nil
}

func allFlags(cmd *cobra.Command) []string {
	names := []string{"help"}
	cmd.LocalFlags().VisitAll(func(f *pflag.Flag) { names = append(names, f.Name) })
	for _, sub := range cmd.Commands() {
		names = append(names, allFlags(sub)...)
	}
	return names
}

// userTexts returns the texts that users read, by file: of Go files the string literals.
func userTexts(t *testing.T) map[string]string {
	texts, repo := map[string]string{}, os.DirFS("..")
	err := fs.WalkDir(repo, ".", func(path string, d fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		if d.IsDir() {
			if slices.Contains([]string{".git", "bin", "dist", "run", "test", "tools", "testdata", "node_modules"}, d.Name()) {
				return fs.SkipDir
			}
			return nil
		}
		ext := filepath.Ext(path)
		isSource := ext == ".go" && !strings.HasSuffix(path, "_test.go") && !strings.HasSuffix(path, ".pb.go")
		if !isSource && ext != ".md" && ext != ".ts" && (ext == ".sh" || !strings.HasPrefix(path, "deploy/")) {
			return nil
		}
		data, err := fs.ReadFile(repo, path)
		texts[path] = string(data)
		if isSource {
			texts[path] = stringLiterals(data)
		}
		if isSource && !strings.HasPrefix(path, "cmd/") { // there such literals are labels of keys
			texts[path] = strings.ReplaceAll("\n"+texts[path], "\nbaton ", "\n")
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	delete(texts, "CHANGELOG.md") // it names the commands of former releases
	return texts
}

func stringLiterals(source []byte) string {
	var s scanner.Scanner
	s.Init(token.NewFileSet().AddFile("", -1, len(source)), source, nil, 0)
	var all strings.Builder
	for {
		switch _, kind, literal := s.Scan(); kind {
		case token.EOF:
			return all.String()
		case token.STRING:
			text, _ := strconv.Unquote(literal)
			all.WriteString(text + "\n")
		}
	}
}
