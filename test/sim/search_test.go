package sim

import (
	"math/rand/v2"
	"os"
	"slices"
	"testing"
	"time"
)

const (
	// envSearch is set by make search. A seed then draws a subset of the faults and the workloads, or some rows of a table.
	envSearch = "BATON_SIM_SEARCH"
	// envAllRows makes the tables of blockages, impairments and damage run all their rows.
	envAllRows = "BATON_SIM_ALL_ROWS"

	// searchCalm is the mean calm of a search's short seeds. With a longer one, they would have only one storm.
	searchCalm = time.Minute
)

func isSearch() bool     { return os.Getenv(envSearch) != "" }
func wantsAllRows() bool { return os.Getenv(envAllRows) != "" }

// firstSeed returns the seed of a test that runs only one.
func firstSeed(t *testing.T) uint64 { return parseSeeds(t, setting(envSeeds, seedDefault))[0] }

// drawHalf returns a random half of a list in a search, and otherwise the whole list. What remains happens more often, and
// nothing else hides its effects (Groce et al., "Swarm Testing", ISSTA 2012).
func drawHalf[T any](rng *rand.Rand, list []T) []T {
	if !isSearch() {
		return list
	}
	return drawSome(rng, list, (len(list)+1)/2)
}

func drawSome[T any](rng *rand.Rand, list []T, count int) (drawn []T) {
	for _, i := range rng.Perm(len(list))[:count] {
		drawn = append(drawn, list[i])
	}
	return drawn
}

// selectRows returns the rows of a table that a test runs: so many drawn ones in a search, all with envAllRows, and
// otherwise the fixed ones. Add a row to those when it has failed.
func selectRows[T any](t *testing.T, rows []T, drawn int, isFixed func(T) bool) []T {
	switch {
	case isSearch():
		return drawSome(rand.New(rand.NewPCG(firstSeed(t), uint64(len(rows)))), rows, drawn)
	case wantsAllRows():
		return rows
	}
	return slices.DeleteFunc(slices.Clone(rows), func(row T) bool { return !isFixed(row) })
}
