package admin

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/baton-cluster/baton/internal/wire"
)

// Advice returns warnings that need an operator's action even if the cluster is healthy:
// failed work, full budgets, quotas and disks, refused sites, unreadable sessions, drained nodes, damaged files, wrong clocks,
// and whatever ends soon.
func (st *Status) Advice() (out []string) {
	takes := "no sessions"
	if !slices.ContainsFunc(st.Nodes, func(n NodeStatus) bool { return n.State == "active" }) {
		takes = "sessions only while no other node does"
	}
	if n := st.Sessions.Unreadable; n > 0 {
		out = append(
			out,
			fmt.Sprintf(
				"%s without an owner, because no active node can read the state version: start a build that can",
				plural(n, "session"),
			),
		)
	}
	for _, former := range st.Backup.Former {
		out = append(out, former.Advice())
	}
	if st.DeadLetters > 0 {
		out = append(
			out,
			fmt.Sprintf("messages that cannot return, and tasks of deleted sessions: %d; see baton session dead-letters", st.DeadLetters),
		)
	}
	if st.FailedWork > 0 {
		out = append(out, fmt.Sprintf("failed work, held tasks included: %d; see baton session list --failures", st.FailedWork))
	}
	switch {
	case st.FeatureLevel == 0:
	case st.FeatureLevel < wire.OldestPeerLevel:
		out = append(out, "logins are off until each node runs this build: start the others with it, or run baton leave --dead")
	case st.BuildFeatureLevel > st.FeatureLevel:
		out = append(out, "the upgrade is not final, so the previous build can return and new features are off: baton upgrade finalize")
	}
	if len(st.Nodes) == 1 && st.NodesMissing > 0 {
		out = append(out, "this node expects others to join: to run it alone, baton settings set target-voters=1")
	}
	if st.ShortOfDisk {
		out = append(
			out,
			"too few voters have room on their disks, so sessions cannot grow, and large writes are refused: enlarge the disks, or close sessions",
		)
	}
	out = slices.Concat(out, st.RedisBudget.advice("Redis budget", redisRemedy), st.refusalAdvice(), st.expiryAdvice(time.Now()))
	for _, s := range st.Sites {
		out = append(out, s.advice()...)
	}
	for _, t := range st.Tokens {
		out = append(out, t.quotaAdvice()...)
	}
	if len(st.Cells) == 0 {
		out = slices.Concat(out, st.DiskBudget.advice("disk budget", diskRemedy))
	}
	for _, c := range st.Cells {
		out = slices.Concat(out, c.DiskBudget.advice("disk budget of cell "+c.Name, diskRemedy))
	}
	for _, n := range st.Nodes {
		if st.votesAlone(n) {
			out = append(out, "only "+n.Name+" votes, so the other nodes stop with it: "+
				"they get votes once two of them serve, and target-voters is at least 3")
		}
		if n.DrainedBy != "" && n.Sessions > 0 {
			out = append(
				out,
				fmt.Sprintf(
					"%s takes %s, because %s began to drain it, and it still has %d: baton undrain %s",
					n.Name,
					takes,
					n.DrainedBy,
					n.Sessions,
					n.Name,
				),
			)
		} else if n.DrainedBy != "" {
			out = append(
				out,
				fmt.Sprintf("%s takes %s, because it was drained by %s: baton undrain %s", n.Name, takes, n.DrainedBy, n.Name),
			)
		}
		if n.QuotaWait != "" {
			out = append(out, n.QuotaWait+": baton top --users")
		}
		if n.TaskQueue > 0 {
			out = append(
				out,
				fmt.Sprintf("tasks of %s wait for their turn on %s: more memory runs more", plural(n.TaskQueue, "session"), n.Name),
			)
		}
		for _, dir := range n.SetAside {
			out = append(out, setAsideAdvice(n.Name, dir))
		}
		out = slices.Concat(out, n.Storage.advice(n.Name), n.settingsAdvice())
		if n.ClockAheadUS != 0 {
			out = append(
				out,
				fmt.Sprintf(
					"the clock of %s differs from those of most nodes by %s: set it right",
					n.Name,
					(time.Duration(n.ClockAheadUS)*time.Microsecond).Round(time.Second),
				),
			)
		}
	}
	return out
}

func (st *Status) refusalAdvice() []string {
	var names []string
	for _, n := range st.Nodes {
		names = append(names, n.RedisRefusals...)
	}
	if len(names) == 0 {
		return nil
	}
	slices.Sort(names)
	return []string{
		"the Redis port has refused " + strings.Join(
			slices.Compact(names),
			", ",
		) + " within the last hour: see docs/reference/redis-commands.md",
	}
}

// votesAlone reports whether n is the only voter of a cell that has further nodes.
func (st *Status) votesAlone(n NodeStatus) bool {
	others := slices.DeleteFunc(
		slices.Clone(st.Nodes),
		func(o NodeStatus) bool { return o.ID == n.ID || o.Cell != n.Cell || o.State == "fenced" && !o.Voter },
	)
	return n.Voter && len(others) > 0 && !slices.ContainsFunc(others, func(o NodeStatus) bool { return o.Voter })
}

// budgetWarningPercent is the use of a budget from which Advice warns about it.
const budgetWarningPercent = 80

const (
	diskRemedy  = "sessions cannot grow beyond it: close sessions, add a cell, or raise it with baton settings set disk-budget=SIZE"
	redisRemedy = "Redis keys cannot grow beyond it: delete keys, or raise it with baton settings set redis-budget=SIZE"
)

// advice warns if the budget is nearly full.
func (b Budget) advice(name, remedy string) []string {
	percent := 100 * float64(b.Used) / float64(b.Limit)
	if b.Limit == 0 || percent < budgetWarningPercent {
		return nil
	}
	return []string{fmt.Sprintf("the %s is %.0f%% full, and %s", name, percent, remedy)}
}

// quotaAdvice warns if the token's quota is nearly full. Anonymous logins do not count, because they yield.
func (t APITokenInfo) quotaAdvice() []string {
	const remedy = "its holder cannot store more beyond it: give it a token with a larger quota"
	return slices.Concat(
		Budget{t.Usage.Sessions.firm(), t.Limits.Sessions}.advice("quota of sessions of token "+t.Name, remedy),
		Budget{t.Usage.Bytes.firm(), t.Limits.Bytes}.advice("quota of bytes of token "+t.Name, remedy),
	)
}

func setAsideAdvice(node, dir string) string {
	if wire.IsOutvotedDir(dir) {
		return fmt.Sprintf(
			"%s had another state than most voters, and has set it aside: check that no data is missing, report it, then delete %s",
			node,
			dir,
		)
	}
	return fmt.Sprintf("%s had damaged files, and has replaced them: check its disk, then delete %s", node, dir)
}

// PlainPortsRemedy says what to do about NodeStatus.PlainPorts.
const PlainPortsRemedy = "give the port a certificate, or start the node with --allow-plaintext if you trust the network"

func (n NodeStatus) settingsAdvice() (out []string) {
	if names := strings.Join(n.PlainPorts, " and "); names != "" {
		out = append(out, n.Name+" is not allowed to serve other machines without TLS ("+names+"): "+PlainPortsRemedy)
	}
	if names := strings.Join(n.DifferingSettings, ", "); names != "" {
		out = append(out, n.Name+" follows the cluster, not its own --set, for "+names+": correct that flag, or use baton settings set")
	}
	if n.KeysProblem != "" {
		out = append(out, n.Name+" cannot fetch the keys that verify users ("+n.KeysProblem+"): check the setting auth, and the issuer")
	}
	if n.Stopping {
		out = append(out, n.Name+" is stopping, and first waits for its moves and tasks")
	}
	if n.IgnoresAuth {
		out = append(out, n.Name+" ignores the setting auth, because its program has its own Authorize")
	}
	return out
}

// plural returns a number with a noun whose plural ends in s.
func plural[N int | uint64](n N, noun string) string {
	if n == 1 {
		return "1 " + noun
	}
	return fmt.Sprintf("%d %ss", n, noun)
}
