// Package upgradecheck finds what stands between a running cluster and this build. It changes nothing, and uses only
// the admin API of the former release. It is not a stable API.
package upgradecheck

import (
	"context"
	"fmt"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/internal/wire"
)

// Problem is something that the operator must put right.
type Problem struct {
	What   string `json:"what"`
	Remedy string `json:"remedy"`
}

func (p Problem) String() string { return p.What + ": " + p.Remedy }

// Report is the result of Run.
type Report struct {
	// Upgrade has the feature levels of the cluster and of this build.
	admin.Upgrade
	Problems []Problem `json:"problems"`
	// Unchecked says what Run cannot see, and the operator must check herself.
	Unchecked []string `json:"unchecked"`
}

// Cluster is a running cluster. *admin.Client implements it.
type Cluster interface {
	Source
	Verify(context.Context) (admin.Verdict, error)
}

var unchecked = []string{
	"whether a node of 0.7 has a web or Redis port without TLS: start the new build with --allow-plaintext there, or give the port a certificate",
	"the flags, variables and configuration file of each node, and the programs of your clients and apps: read CHANGELOG.md",
	"the machines that run `baton snapshot` or `baton export`: give them the new build before you finalize",
	"the files and indexes of each node: run `baton verify --deep`",
}

// Run checks a cluster's feature level, its nodes and its replicas, and applies rules to its settings.
func Run(ctx context.Context, c Cluster, rules Rules) (Report, error) {
	st, err := c.Status(ctx)
	if err != nil {
		return Report{}, err
	}
	r := Report{Upgrade: admin.Upgrade{From: st.FeatureLevel, To: wire.FeatureLevel}, Problems: checkLevels(st), Unchecked: unchecked}
	if len(r.Problems) > 0 {
		return r, nil // such a cluster may not understand the other requests
	}
	verdict, err := c.Verify(ctx)
	if err != nil {
		return Report{}, err
	}
	settings, err := rules.Check(ctx, c, r.From)
	r.Problems = append(checkReplicas(verdict), settings...)
	return r, err
}

func checkLevels(st admin.Status) []Problem {
	switch {
	case st.BuildFeatureLevel > wire.FeatureLevel:
		what := fmt.Sprintf("a node runs a build of feature level %d, which is newer than this program", st.BuildFeatureLevel)
		return []Problem{{what, "run the check with the build that you are upgrading to"}}
	case st.FeatureLevel < wire.OldestPeerLevel:
		what := fmt.Sprintf("the cluster has feature level %d, so its nodes cannot run beside this build", st.FeatureLevel)
		return []Problem{{what, "stop all nodes, and then start them with this build"}}
	}
	return nil
}

// checkReplicas returns what a node would find when it is asked to finalize the upgrade. The result is never nil.
func checkReplicas(v admin.Verdict) []Problem {
	problems := []Problem{}
	for _, cell := range v.UnreachableCells {
		problems = append(problems, Problem{"cell " + cell + " has no majority, or does not respond", "start its nodes"})
	}
	for _, node := range v.Unreachable {
		problems = append(
			problems,
			Problem{"node " + node + " does not respond", "start it, or take it out with `baton leave --dead " + node + "`"},
		)
	}
	for _, violation := range v.Violations {
		problems = append(problems, Problem{violation, "go no further until `baton verify` passes"})
	}
	return problems
}
