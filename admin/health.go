package admin

import (
	"fmt"
	"slices"
	"strings"
)

// WhyUnhealthy joins the results of Troubles.
func (st *Status) WhyUnhealthy(nodes int) string { return strings.Join(st.Troubles(nodes), "; ") }

// Troubles lists why the cluster is not healthy, or has fewer than the expected number of nodes. The gravest reason is first.
func (st *Status) Troubles(nodes int) (why []string) {
	if len(st.Cells) > 0 {
		return st.troublesOfCells(nodes)
	}
	if st.Leader == "" {
		why = append(why, "no leader")
	}
	if st.DiskBudget.IsUsedUp() {
		why = append(why, "the disk budget is used up: close sessions, or raise it with `baton settings set disk-budget`")
	}
	if st.RedisBudget.IsUsedUp() {
		why = append(why, "the Redis budget is used up: delete keys, or raise it with `baton settings set redis-budget`")
	}
	for _, l := range st.BrokenLinks {
		why = append(why, l.String())
	}
	for _, n := range st.Nodes { // first, because they cause faults on other nodes
		switch {
		case n.Reachable:
		case slices.ContainsFunc(st.BrokenLinks, func(l BrokenLink) bool { return l.To == n.Name }): // it runs
		case st.Leader == "":
			why = append(why, n.Name+" is unreachable (start it, or repair the network to it)")
		default:
			why = append(why, fmt.Sprintf("%s is unreachable (if it will not come back: baton leave --dead %s)", n.Name, n.Name))
		}
	}
	for _, n := range st.Nodes {
		if !n.Reachable {
			continue
		}
		if n.Suspicion != "" {
			why = append(why, fmt.Sprintf("%s is %s (%s)", n.Name, n.State, n.Suspicion))
		} else if n.State == "fenced" {
			why = append(why, n.Name+" is fenced (it was taken for lost, and owns no sessions until it has registered again)")
		} else if n.State != "active" {
			why = append(why, n.Name+" is "+n.State)
		}
		for _, f := range n.Faults {
			why = append(why, n.Name+": "+f.Message)
		}
	}
	if trouble := st.Backup.Trouble(); trouble != "" {
		why = append(why, trouble)
	}
	if st.VotesMissing > 0 {
		why = append(why, fmt.Sprintf("votes missing: %d; start as many new nodes with --join", st.VotesMissing))
	}
	if len(st.Nodes) < nodes {
		why = append(why, fmt.Sprintf("%d of %d nodes", len(st.Nodes), nodes))
	}
	if st.VotesPending > 0 {
		why = append(why, fmt.Sprintf("votes on their way to other nodes: %d", st.VotesPending))
	}
	if len(why) == 0 {
		return []string{"sessions without a valid owner, or replicas behind"}
	}
	return why
}

func (st *Status) troublesOfCells(nodes int) (why []string) {
	for _, c := range st.Cells {
		if c.Trouble != "" {
			why = append(why, fmt.Sprintf("cell %s: %s", c.Name, c.Trouble))
		}
	}
	if len(st.Nodes) < nodes {
		why = append(why, fmt.Sprintf("%d of %d nodes", len(st.Nodes), nodes))
	}
	return why
}

// Fault is one reason why a running node cannot do its work. Code is one of starting, stopped,
// disk_stalled, disk_full, snapshot_failed, no_leader, cut_off, not_committing, not_joined, no_lease, stalled,
// certificate_expired, cell_removed, recovering, behind, time_jump, no_keys and, only in a Status, disk_low, no_app,
// overloaded, slow_link, state_too_new, two_leaders and upgrade_failed.
type Fault struct {
	Code    string `json:"code"`
	Message string `json:"message"`
}

// FaultNoApp is the code of a node that lacks an app: other nodes have that app, or the node has sessions for it.
const FaultNoApp = "no_app"

// FaultCertificateExpired is the code of a node whose own certificate has ended, or that of its authority or of a port.
const FaultCertificateExpired = "certificate_expired"

// FaultNoKeys is the code of a node that has no key with which it could verify a user's token.
const FaultNoKeys = "no_keys"

// FaultOverloaded is the code of a node that has refused calls in the last ten seconds, because they would have waited too
// long.
const FaultOverloaded = "overloaded"

// FaultStateTooNew is the code of a node at which requests have met a session whose state version is above that of all
// connected apps.
const FaultStateTooNew = "state_too_new"

// FaultUpgradeFailed is the code of a node at which an app's migrate, or the upgrade hook, fails for a session.
const FaultUpgradeFailed = "upgrade_failed"

// FaultDiskLow is the code of a node whose free disk is below its reserve. The node still votes and serves.
const FaultDiskLow = "disk_low"

// FaultTwoLeaders is the code of a node that has seen two leaders of one Raft term since its start. It still serves.
const FaultTwoLeaders = "two_leaders"

// FaultSlowLink is the code of a node whose messages are often late, while those of the other nodes are not. It still serves.
const FaultSlowLink = "slow_link"
