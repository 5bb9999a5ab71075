package main

import (
	"regexp"
	"strconv"
	"strings"
)

// entry is a random test.
type entry struct {
	name string
	// weight is the entry's share of the budget, relative to the other entries. It is positive.
	weight int
	// needs lists the targets of make that build the test.
	needs []string
	// command runs one seed in a shell, from the repository's root. $SEED stands for the seed.
	command string
	// faultCount captures the number of injected faults in the command's output. It is nil if the test does not count them.
	faultCount *regexp.Regexp
	// runsAlone is set for a test with real nodes, whose deadlines other tests would spoil.
	runsAlone bool
}

// entries get their first seeds in this order.
var entries = []entry{
	typeScript("pages", 2, "page-histories.js", "a page follows the model").alone(),
	typeScript("ai-sdk", 2, "ai-differential.js", "a chat has the messages").alone(),
	jepsen("jepsen", 10, "--nodes 4"),
	jepsen("jepsen-namespaces", 6, "--namespaces --duration 30s"),
	jepsen("jepsen-cells", 8, "--cells 3"),

	simulation("sim-hour", 6, "TestSeed", "BATON_SIM_GRADE=light BATON_SIM_HOURS=1"),
	simulation("sim", 10, "TestSeed", "BATON_SIM_GRADE=light BATON_SIM_HOURS=0.167"),
	simulation("sim-quic", 3, "TestSeed", "BATON_SIM_GRADE=whole BATON_SIM_HOURS=0.05"),
	simulation("sim-elections", 4, "TestOneLeaderThroughFaultsOfElections", ""),
	simulation("sim-cells", 3, "TestCellsGrowAndShrink", ""),
	simulation("sim-cell-restore", 1, "TestCellIsRestored", ""),
	simulation("sim-streams", 2, "TestStreamsThroughEachFault", ""),
	simulation("sim-workflows", 2, "Test(Workflows|Waits).*", ""),
	simulation("sim-backups", 2, "TestArchive(ReplaysToAnyIndex|OutlastsClocksAndLosses)", ""),
	simulation("sim-clocks", 1, "TestClocksStep", ""),
	simulation("sim-zones", 1, "TestZonesOf.*", ""),
	simulation("sim-blockages", 2, "TestServiceDuringEachBlockage", ""),
	simulation("sim-impairments", 2, "TestServiceDuringEachImpairment", ""),
	simulation("sim-damage", 1, "TestDamagedVoter", ""),
	typeScript("yjs", 2, "yjs-scripts.test.js", "Baton does what plain Yjs does"),
	{
		name: "langgraph", weight: 2, needs: []string{"build", "python-tools"},
		command: `BATON_SEED=$SEED BATON_BIN="$PWD/bin/baton" PYTHONPATH=sdk/python/src ` +
			"bin/python-env/bin/python sdk/python/tests/graphs/differential.py 5",
	},
	{name: "fuzz", weight: 3, needs: []string{"build"}, command: "test/search/fuzz.sh $SEED"},
}

// simulation returns an entry for the tests of test/sim that match a regular expression.
func simulation(name string, weight int, tests, env string) entry {
	return entry{
		name: name, weight: weight, needs: []string{"bin/search/sim"},
		command:    "cd test/sim && BATON_SIM_SEARCH=1 BATON_SIM_SEEDS=$SEED " + env + " ../../bin/search/sim -test.run '^" + tests + "$'",
		faultCount: regexp.MustCompile(`injected (\d+) faults`),
	}
}

func jepsen(name string, weight int, flags string) entry {
	return entry{
		name: name, weight: weight, needs: []string{"sdk", "bin/search/jepsen-lite"}, runsAlone: true,
		command:    "bin/search/jepsen-lite --node bin/search/node --seed $SEED " + flags,
		faultCount: regexp.MustCompile(`no violation in (\d+) faults`),
	}
}

// typeScript returns an entry for one test in a file of sdk/typescript/test.
func typeScript(name string, weight int, file, test string) entry {
	return entry{
		name: name, weight: weight, needs: []string{"build", "sdk"},
		command: `cd sdk/typescript && BATON_SEARCH=$SEED BATON_BIN="$PWD/../../bin/baton" ` +
			"node --test-name-pattern='" + test + "' test/" + file,
		faultCount: regexp.MustCompile(`injected (\d+) faults`),
	}
}

func (e entry) alone() entry {
	e.runsAlone = true
	return e
}

func (e entry) commandFor(seed int) string {
	return strings.ReplaceAll(e.command, "$SEED", strconv.Itoa(seed))
}

func (e entry) countFaults(output string) (total int) {
	if e.faultCount == nil {
		return 0
	}
	for _, match := range e.faultCount.FindAllStringSubmatch(output, -1) {
		n, _ := strconv.Atoi(match[1]) // the pattern captures digits
		total += n
	}
	return total
}
