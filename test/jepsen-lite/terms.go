package main

import (
	"bytes"
	"encoding/json"
	"fmt"
	"os"

	"github.com/baton-cluster/baton/lab/mesh"
	"github.com/baton-cluster/baton/test/jepsen-lite/check"
	"github.com/baton-cluster/baton/test/jepsen-lite/control"
)

// checkTerms checks that no term of a cell has had two leaders, at once or in turn.
func (c *cluster) checkTerms() (violations []check.Violation) {
	type cellTerm struct {
		cell int
		term uint64
	}
	leaders := map[cellTerm]string{}
	for i := range c.n {
		lines, _ := os.ReadFile(control.Terms(c.socket(i))) // a node that has never led has no file
		for line := range bytes.Lines(lines) {
			var led control.Leadership
			if err := json.Unmarshal(line, &led); err != nil {
				return append(violations, check.Violation{Check: "harness", Detail: "the terms of " + mesh.Node(i) + ": " + err.Error()})
			}
			at, leader := cellTerm{c.cellOf(i), led.Term}, fmt.Sprintf("%s (process %d)", mesh.Node(i), led.Process)
			if first, known := leaders[at]; known && first != leader {
				detail := fmt.Sprintf("term %d has two leaders: %s and %s", led.Term, first, leader)
				violations = append(violations, check.Violation{Check: "election", Detail: detail})
			}
			leaders[at] = leader
		}
	}
	if len(leaders) == 0 {
		return []check.Violation{{Check: "harness", Detail: "no node has recorded a term"}}
	}
	return violations
}
