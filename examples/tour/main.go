// Command tour walks through one part of how sessions move, step by step:
//
//	go run ./examples/tour lifecycle|session|service|token [--json]
//
// The first three tours run three nodes of their own. The exit code is 5 if a step fails.
package main

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"os/signal"
	"slices"
	"time"

	"github.com/baton-cluster/baton/cli"
)

const usage = `usage: tour NAME [--json]

  lifecycle  one move through all its states, and requests that end without a move
  session    a session and its client, moved while attached and while detached
  service    an operator's requests for moves, and the reasons to refuse them
  token      tokens and sealed snapshots, and each way to be refused; without a cluster
`

// report is a tour's result.
type report struct {
	Tour  string `json:"tour"`
	OK    bool   `json:"ok"`
	Steps []Step `json:"steps"`
}

func main() {
	if len(os.Args) > 1 && os.Args[1] == "start" { // the nodes are processes of this program
		cli.Main(nil)
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	code := run(ctx, os.Args[1:], os.Stdout, os.Stderr)
	stop()
	os.Exit(code)
}

// run runs the tour that args name, and returns the exit code.
func run(ctx context.Context, args []string, stdout, stderr io.Writer) int {
	asJSON := len(args) == 2 && args[1] == "--json"
	if len(args) != 1 && !asJSON || args[0] != "token" && walks[args[0]] == nil {
		fmt.Fprint(stderr, usage)
		return 2
	}
	r := report{Tour: args[0]}
	if r.Tour == "token" {
		r.Steps = tourTokens()
	} else {
		r.Steps = tourCluster(ctx, walks[r.Tour])
	}
	r.OK = !slices.ContainsFunc(r.Steps, func(s Step) bool { return !s.OK })
	if asJSON {
		_ = json.NewEncoder(stdout).Encode(r)
	} else {
		r.print(stdout)
	}
	if !r.OK {
		return 5
	}
	return 0
}

func (r report) print(w io.Writer) {
	for _, s := range r.Steps {
		result, detail := "ok", ""
		if !s.OK {
			result = "FAIL"
		}
		if s.Detail != "" {
			detail = " (" + s.Detail + ")"
		}
		fmt.Fprintf(w, "%-4s %12s  %s%s\n", result, micros(s.TookUS), s.Name, detail)
	}
}

func micros[T int64 | uint64](us T) time.Duration { return time.Duration(us) * time.Microsecond }
