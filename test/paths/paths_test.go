package paths

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"

	"github.com/baton-cluster/baton/test/rig"
)

const resultsPage = "README.md"

func TestPaths(t *testing.T) {
	all := os.Getenv("BATON_PATHS") != ""
	c, runs, limits := startCluster(t, all), 0, results{}
	t.Run("socket", func(t *testing.T) { testSocket(t, c) })
	t.Run("balancer", func(t *testing.T) { testBalancer(t, c, all) })
	for _, s := range scenarios {
		if all || !s.long {
			t.Run(s.name, func(t *testing.T) {
				for _, p := range runScenario(t, c, s, listRoutes(all), &runs) {
					limits[cell{s.name, p.route}] = p.limit
				}
			})
		}
	}
	if t.Failed() || len(limits) < len(scenarios)*len(listRoutes(true)) {
		return
	}
	if os.Getenv("WRITE_GOLDEN") != "" {
		rig.Must(t, os.WriteFile(resultsPage, limits.page(), 0o644))
	}
	if page, _ := os.ReadFile(resultsPage); !bytes.Equal(page, limits.page()) {
		t.Errorf("%s has other results: write it with WRITE_GOLDEN=1", resultsPage)
	}
}

// listRoutes returns all paths, or those that need only Go and one cell.
func listRoutes(all bool) (routes []route) {
	for i := range drivers {
		for _, handler := range languages {
			for _, place := range places {
				if all || !drivers[i].needsNode && handler == "Go" && place != "other cell" {
					routes = append(routes, route{&drivers[i], handler, place})
				}
			}
		}
	}
	return routes
}

// runScenario runs a scenario on some paths at once, however few tests may run in parallel. It returns the paths that ran.
func runScenario(t *testing.T, c *cluster, s scenario, routes []route, runs *int) []*path {
	m, paths := &meeting{running: len(routes)}, make([]*path, len(routes))
	var running sync.WaitGroup
	for i, r := range routes {
		*runs++
		p := &path{route: r, cluster: c, number: *runs, meeting: m, scenario: t}
		running.Go(func() {
			leave := sync.OnceFunc(m.leave)
			defer leave()
			t.Run(r.String(), func(t *testing.T) {
				ctx, cancel := context.WithTimeout(t.Context(), patience)
				defer cancel()
				defer leave() // before the cleanup, which may take long
				p.T, p.ctx, paths[i] = t, ctx, p
				s.run(p)
			})
		})
	}
	running.Wait()
	return slices.DeleteFunc(paths, func(p *path) bool { return p == nil })
}

// results has an entry for each run. It is empty, or says why the path keeps only a part of the promise.
type results map[cell]string

type cell struct {
	scenario string
	route
}

func (rs results) page() []byte {
	b := bytes.NewBufferString(`# The promises on each path

` + "```sh\nmake test-paths\n```" + `

You reach a session with a *client*. Its *handler* runs in Go on the nodes, or in an app in TypeScript or Python. The node that your client connects to is the session's owner, another node of the owner's cell, or a node of another cell. The command runs each scenario below on all 27 combinations with real processes, and writes this page. It also opens a back end's socket at each node of both cells, and checks there that each read of a login or of keys has the latest write, and that a revoked token is refused. Each client of the three SDKs also goes on behind a balancer with TLS that has lost its connections. On a back end's socket, a slow handler runs once, and a cancellation reaches it.

Each entry has three marks: through the owner, another node, and another cell. ✓ means that the scenario passed. A number refers to a note that says why the path keeps only a part of the promise.

| scenario | [promises](../../ARCHITECTURE.md#promises-and-invariants) |`)
	for _, d := range drivers {
		for _, handler := range languages {
			fmt.Fprintf(b, " %s client, %s handler |", d.name, handler)
		}
	}
	b.WriteString("\n|---|---|" + strings.Repeat("---|", len(drivers)*len(languages)))
	var notes []string
	for _, s := range scenarios {
		fmt.Fprintf(b, "\n| %s | %s |", s.name, s.promises)
		for i, r := range listRoutes(true) {
			mark := "✓"
			if limit := rs[cell{s.name, r}]; limit != "" {
				if !slices.Contains(notes, limit) {
					notes = append(notes, limit)
				}
				mark = strconv.Itoa(1 + slices.Index(notes, limit))
			}
			b.WriteString(" " + mark)
			if i%len(places) == len(places)-1 {
				b.WriteString(" |")
			}
		}
	}
	b.WriteString("\n\n")
	for i, note := range notes {
		fmt.Fprintf(b, "%d. %s\n", i+1, note)
	}
	b.WriteString("\n## Scenarios\n\n")
	for _, s := range scenarios {
		fmt.Fprintf(b, "- **%s.** %s\n", s.name, s.about)
	}
	return b.Bytes()
}
