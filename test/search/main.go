// Search runs the random tests with new seeds until their shared budget of time ends. Run it with make search, in the
// repository's root.
//
// A seed that has begun runs to its end, so a search lasts a little longer than its budget. It exits with 1 if a seed has
// failed, and prints the command that repeats that seed. With -complete, each entry gets a seed even after the budget, and
// must inject a fault.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"regexp"
	"runtime"
	"slices"
	"syscall"
	"time"
)

func main() {
	minutes := flag.Float64("minutes", 20, "the budget, without the builds")
	only := flag.String("only", "", "a regular expression that selects entries by their names")
	complete := flag.Bool("complete", false, "give each entry a seed, and fail if one has had no fault")
	flag.Parse()
	if err := run(time.Duration(*minutes*float64(time.Minute)), *only, *complete); err != nil {
		fmt.Fprintln(os.Stderr, "search:", err)
		os.Exit(1)
	}
}

func run(budget time.Duration, only string, mustBeComplete bool) error {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	pattern, err := regexp.Compile(only)
	if err != nil {
		return err
	}
	selected := slices.DeleteFunc(slices.Clone(entries), func(e entry) bool { return !pattern.MatchString(e.name) })
	if len(selected) == 0 {
		return fmt.Errorf("%q matches no entry of test/search/entries.go", only)
	}
	if err := build(ctx, selected); err != nil {
		return err
	}
	s := newSearch(selected, runSeed, os.Stdout)
	s.triesAll = mustBeComplete
	s.run(ctx, budget, runtime.GOMAXPROCS(0))
	s.printTable()
	switch untried := s.untried(); {
	case len(s.failures) > 0:
		return errors.New("FAILED: repeat these seeds, and turn each fault that they show into a fixed test")
	case len(untried) > 0 && mustBeComplete:
		return fmt.Errorf("INCOMPLETE: no seed, no fault, or a part left out in %v", untried)
	case len(untried) > 0:
		fmt.Println("no seed, no fault, or a part left out in", untried)
	}
	return ctx.Err()
}
