package main

import (
	"bytes"
	"encoding/json"
	"fmt"
	"os"
	"regexp"
	"sync"

	"github.com/baton-cluster/baton/lab/mesh"
	"github.com/baton-cluster/baton/server/supervise"
	"github.com/baton-cluster/baton/test/jepsen-lite/check"
	"github.com/baton-cluster/baton/test/jepsen-lite/control"
)

// The nemesis's hand on supervisors, and what they must never do.

// KillSupervisor ends the process beside node i.
func (c *cluster) KillSupervisor(i int) error { return c.proc(i).KillChildren() }

// oldMax is how many former notices of each node are sent at a time.
const oldMax = 20

// OldProofs sends the notices of death again that are not the newest ones of their nodes.
func (c *cluster) OldProofs() (sent int, err error) {
	var wg sync.WaitGroup
	defer wg.Wait()
	for i := range c.n {
		all, err := notices(control.Notices(c.socket(i)))
		if err != nil {
			return sent, fmt.Errorf("the notices of %s: %w", mesh.Node(i), err)
		}
		old := all[:max(0, len(all)-1)]
		for _, n := range old[max(0, len(old)-oldMax):] {
			wg.Go(n.Deliver)
			sent++
		}
	}
	return sent, nil
}

// notices returns one notice for each secret in the file.
func notices(file string) (all []supervise.Notice, err error) {
	text, err := os.ReadFile(file)
	if err != nil {
		return nil, err
	}
	for line := range bytes.Lines(text) {
		var n supervise.Notice
		if err := json.Unmarshal(line, &n); err != nil {
			return nil, err
		}
		if k := len(all) - 1; k >= 0 && bytes.Equal(all[k].Datagram, n.Datagram) {
			all[k] = n // only the voters have changed
			continue
		}
		all = append(all, n)
	}
	return all, nil
}

var (
	provenDead = regexp.MustCompile(`time=(\S+) .*msg="fencing a worker".* incarnation=(\d+) why="its process has ended`)
	saysOver   = regexp.MustCompile(`time=(\S+) .*msg="this incarnation of the worker is over".* incarnation=(\d+)`)
)

// falseProofs returns a violation for each incarnation whose process was proven to have
// ended, and has written into its log afterwards. It may have done so before: a node whose
// disk hangs ends its incarnation by itself. logs has the logs of all nodes of a cell.
func falseProofs(logs []byte) (proofs int, out []check.Violation) {
	proven := map[string]string{} // when, at first
	for _, m := range provenDead.FindAllSubmatch(logs, -1) {
		at, n := string(m[1]), string(m[2])
		if first, ok := proven[n]; !ok || at < first {
			proven[n] = at
		}
	}
	alive := map[string]bool{}
	for _, m := range saysOver.FindAllSubmatch(logs, -1) {
		at, n := string(m[1]), string(m[2])
		if dead, ok := proven[n]; ok && at > dead && !alive[n] {
			alive[n] = true
			out = append(
				out,
				check.Violation{
					Check:  "false proof",
					Detail: fmt.Sprintf("incarnation %s was fenced because its process had ended, and the process went on", n),
				},
			)
		}
	}
	return len(proven), out
}

// proofs judges the logs of all nodes. Incarnations are numbered within a cell.
func (t *torture) proofs() (n int) {
	logs := make([][]byte, t.cells)
	for i := range t.nodes {
		text, err := os.ReadFile(t.cluster.logPath(i))
		if err != nil {
			t.complain(check.Violation{Check: "harness", Detail: err.Error()})
		}
		k := t.cluster.cellOf(i)
		logs[k] = append(logs[k], text...)
	}
	for _, text := range logs {
		proofs, bad := falseProofs(text)
		n += proofs
		t.complainOfRecords(bad...)
	}
	return n
}
