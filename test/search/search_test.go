package main

import (
	"context"
	"errors"
	"io"
	"os"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/baton-cluster/baton/test/rig"
)

func TestBudgetIsSharedByWeight(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		list := []entry{{name: "a", weight: 1}, {name: "b", weight: 1}, {name: "c", weight: 2}, {name: "nodes", weight: 1, runsAlone: true}}
		var running atomic.Int32
		s := newSearch(list, func(_ context.Context, name, _ string) (string, error) {
			running.Add(1)
			defer running.Add(-1)
			time.Sleep(time.Second)
			if strings.HasPrefix(name, "nodes") && running.Load() > 1 {
				t.Error("real nodes do not run alone")
			}
			return "", nil
		}, io.Discard)
		s.run(t.Context(), 100*time.Second, 2)
		nodes, heavy, all := s.tallies[3].seeds, s.tallies[2].seeds, s.tallies[0].seeds+s.tallies[1].seeds+s.tallies[2].seeds
		if nodes != 20 || all != 160 || heavy < 70 {
			t.Errorf("real nodes had %d seeds, and the others %d, of which the heaviest had %d", nodes, all, heavy)
		}
	})
}

func TestFailedAndUntriedEntriesAreNamed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		faults := regexp.MustCompile(`(\d+) faults`)
		s := newSearch([]entry{
			{name: "good", weight: 1, command: "3 faults", faultCount: faults},
			{name: "calm", weight: 1, command: "0 faults", faultCount: faults},
			{name: "bad", weight: 1, command: "fail $SEED"},
			{name: "late", weight: 9},
		}, func(_ context.Context, _, command string) (string, error) {
			time.Sleep(time.Second)
			if strings.HasPrefix(command, "fail") {
				return "", errors.New("exit status 1")
			}
			return command, nil
		}, io.Discard)
		s.run(t.Context(), 3*time.Second, 1)
		if got := s.untried(); !slices.Equal(got, []string{"calm", "late"}) {
			t.Errorf("the untried entries are %q", got)
		}
		if !regexp.MustCompile(`^fail \d+$`).MatchString(strings.Join(s.failures, "\n")) {
			t.Errorf("the failures are %q", s.failures)
		}
		s.triesAll = true
		s.run(t.Context(), 0, 2)
		if good, late := s.tallies[0].seeds, s.tallies[3].seeds; good != 1 || late != 1 {
			t.Errorf("after the budget, an entry with a seed has %d, and one without has %d", good, late)
		}
	})
}

func TestOnlyAFailedSeedKeepsItsLog(t *testing.T) {
	t.Chdir(t.TempDir())
	rig.Must(t, os.MkdirAll(logDir, 0o755))
	for _, command := range []string{"true", "false"} {
		output, err := runSeed(t.Context(), command, "echo text; "+command)
		_, missing := os.Stat(logDir + "/" + command + ".log")
		if fails := command == "false"; output != "text\n" || (err != nil) != fails || (missing == nil) != fails {
			t.Errorf("%s: got %q, %v; its log: %v", command, output, err, missing)
		}
	}
}
