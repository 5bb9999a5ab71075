package main

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/baton-cluster/baton/test/bench/harness"
)

var (
	instructionsPattern = regexp.MustCompile(`(?m)^summary: (\d+)`)
	operationsPattern   = regexp.MustCompile(`operations: (\d+)`)
)

// compareInstructions counts the instructions with which a follower decodes and applies an operation.
func compareInstructions(ctx context.Context, r *harness.Run, builds []*build) error {
	if _, err := exec.LookPath("valgrind"); err != nil {
		r.Note("SKIPPED apply: valgrind is not installed")
		return nil
	}
	if slices.ContainsFunc(builds, func(b *build) bool { return b.prebuilt }) {
		r.Note("SKIPPED apply: it needs commits, not programs")
		return nil
	}
	var sides []harness.Side
	for _, b := range builds {
		r.Logf("building the replay of %s", b.name)
		if err := b.buildTapeTest(ctx); err != nil {
			return err
		}
		sides = append(sides, harness.Side{Name: b.name, Turn: func(ctx context.Context) (figures harness.Figures, err error) {
			for _, operation := range []string{"write", "keyed call"} {
				count, err := b.countInstructions(ctx, operation)
				if err != nil {
					return nil, err
				}
				figures = append(figures, harness.Figure{Name: strings.ReplaceAll(operation, " ", "_") + "_instructions", Value: count})
			}
			return figures, nil
		}})
	}
	return r.CompareOnce(ctx, "apply", sides...)
}

// buildTapeTest builds batontest/instructions_test.go, which records and replays the entries of an operation. Each revision
// runs its own version, so that the count has the commands that its workers propose, and the path on which its followers
// apply them.
func (b *build) buildTapeTest(ctx context.Context) error {
	_, err := runCommand(ctx, b.source, "go", "test", "-trimpath", "-vet=off", "-c", "-o", filepath.Join(b.dir, "tape.test"), "./batontest")
	return err
}

// countInstructions returns the instructions of one operation: those of a replay, less those of a replay that stops
// before the counted entries.
func (b *build) countInstructions(ctx context.Context, operation string) (float64, error) {
	if _, err := runCommand(ctx, b.dir, "./tape.test", "-test.run=^TestRecordTape$", "-tape=tape", "-operation="+operation); err != nil {
		return 0, err
	}
	setup, _, err := b.replayTape(ctx, "-dry=true")
	if err != nil {
		return 0, err
	}
	all, output, err := b.replayTape(ctx, "-dry=false")
	if err != nil {
		return 0, err
	}
	operations, err := parseCount(operationsPattern, output)
	return (all - setup) / operations, err
}

func (b *build) replayTape(ctx context.Context, dryFlag string) (instructions float64, output string, err error) {
	output, err = runCommand(ctx, b.dir, "env", "GOGC=off", "GOMAXPROCS=1", "GODEBUG=asyncpreemptoff=1",
		"valgrind", "--tool=cachegrind", "--cache-sim=no", "--cachegrind-out-file=counts",
		"./tape.test", "-test.v", "-test.run=^TestReplayTape$", "-tape=tape", dryFlag)
	if err != nil {
		return 0, "", err
	}
	counts, err := os.ReadFile(filepath.Join(b.dir, "counts"))
	if err != nil {
		return 0, "", err
	}
	instructions, err = parseCount(instructionsPattern, string(counts))
	return instructions, output, err
}

func parseCount(pattern *regexp.Regexp, text string) (float64, error) {
	match := pattern.FindStringSubmatch(text)
	if match == nil {
		return 0, fmt.Errorf("the replay has printed nothing that matches %s", pattern)
	}
	return strconv.ParseFloat(match[1], 64)
}
