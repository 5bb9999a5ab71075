package cli

import (
	"fmt"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/baton-cluster/baton/backup/archive"
	"github.com/baton-cluster/baton/internal/pki"
	"github.com/baton-cluster/baton/server/recovery"
	"github.com/baton-cluster/baton/server/resources"
)

// restoredJSON is the output of "snapshot restore".
type restoredJSON struct {
	recovery.Restored
	Next    []nextStep `json:"next"`
	Warning string     `json:"warning,omitempty"`
	// CountsTime is set if the time since the restored moment counts for the TTLs of sessions and the waits of tasks.
	CountsTime bool `json:"counts_time"`
}

// checkDiskBudget returns a warning if the disk of a data directory is too small for the restored disk budget, or "".
func checkDiskBudget(info recovery.SnapshotInfo, data string) string {
	disk := resources.DiskOf(data)
	if disk == 0 || info.DiskBudget.Limit <= disk.Budget() {
		return ""
	}
	return fmt.Sprintf("the disk budget is %s, but the disk of %s has %s, which holds a budget of %s; the sessions use %s. "+
		"Enlarge the disk, or lower the budget with `baton settings set disk-budget` or --disk-budget",
		formatSize(info.DiskBudget.Limit), data, formatSize(uint64(disk)), formatSize(disk.Budget()), formatSize(info.DiskBudget.Used))
}

// nextStep is a command that the operator runs after "snapshot restore". Words in capitals are placeholders.
type nextStep struct {
	What    string `json:"what"`
	Command string `json:"command"`
}

var plainShellWord = regexp.MustCompile(`^[\w@%+=:,./-]+$`)

// commandLine returns a call of this program, quoted for a shell.
func commandLine(args ...string) string {
	words := append([]string{filepath.Base(os.Args[0])}, args...)
	for i, word := range words {
		if !plainShellWord.MatchString(word) {
			words[i] = "'" + strings.ReplaceAll(word, "'", `'\''`) + "'"
		}
	}
	return strings.Join(words, " ")
}

// nextSteps returns the commands that follow the restore of a cell. sourceOf returns the arguments that name another cell in the
// same backup.
func (c *snapshotRestore) nextSteps(info recovery.SnapshotInfo, sourceOf func(cell string) []string) []nextStep {
	n := c.cluster
	var cell []string
	if info.Cell != "" && info.Cell != firstCell {
		cell = []string{"--cell", info.Cell}
	}
	start := slices.Concat([]string{"start", "--name", n.Name, "--data", n.Data, "--pki", n.PKI, "--mgmt-addr", n.MgmtAddr}, cell)
	switch join := append([]string{n.MgmtAddr}, c.join...); {
	case n.InitPKI:
		start = append(start, "--init")
	case n.ClusterID != "" && len(c.join) == 0:
		start = append(start, "--join", n.MgmtAddr+",NODE_OF_ANOTHER_CELL:PORT")
	default:
		start = append(start, "--join", strings.Join(join, ","))
	}
	steps := []nextStep{{"Start this node, and add your usual flags", commandLine(start...)}}

	// With the CA's key the cluster issues certificates for tokens. Otherwise the operator brings them.
	token, machine := "", []string{"--join", n.MgmtAddr, "--name", "NAME", "--data", "DIR", "--mgmt-addr", "HOST:PORT"}
	if pki.CanSign(n.PKI) {
		token = "BATON_JOIN_TOKEN=TOKEN "
		steps = append(
			steps,
			nextStep{
				"On this machine, create a TOKEN for each further machine",
				commandLine("token", "create", "--role", "join", "--addr", n.MgmtAddr, "--pki", n.PKI),
			},
		)
	} else {
		machine = append(machine, "--pki", n.PKI)
	}
	var logins []string
	if n.Logins != "" {
		logins = []string{"--logins", n.Logins}
	}
	for _, other := range info.Cells {
		if other != info.Cell && n.ClusterID == "" {
			args := slices.Concat(
				[]string{"snapshot", "restore"},
				sourceOf(other),
				c.source.args(),
				[]string{"--cell", other, "--cluster-id", info.ClusterID},
				logins,
				machine,
			)
			steps = append(
				steps,
				nextStep{
					"Restore cell " + other + " on its first machine, and follow the steps that this prints",
					token + commandLine(args...),
				},
			)
		}
	}
	return append(
		steps,
		nextStep{
			"Start each further node with an empty directory",
			token + commandLine(slices.Concat([]string{"start"}, cell, machine)...),
		},
	)
}

// waitingTasksNote tells the operator what the restore means for the tasks that were in a wait.
func waitingTasksNote(count int, countsTime bool) string {
	tasks := fmt.Sprintf("%d tasks wait again", count)
	if count == 1 {
		tasks = "1 task waits again"
	}
	deadline := "Each wait has the time that it had left"
	if countsTime {
		deadline = "A wait whose deadline has passed meanwhile times out at once"
	}
	return tasks + ". " + deadline + ". The answers since the restored moment are lost: " +
		"repeat them, or those workflows time out as if nobody had answered"
}

func printRestored(w io.Writer, r restoredJSON) {
	printSnapshotText(w, r.SnapshotInfo)
	if r.ReachedIndex != 0 {
		fmt.Fprintf(w, "reached      %s, index %d of cluster %s\n", archive.FormatTime(r.ReachedTime), r.ReachedIndex, r.FromCluster)
	}
	printClockNote(w, r.Date, "correct it, empty the data directory, and restore again")
	if r.CountsTime {
		fmt.Fprintln(w, "\nThe time since that state counts, so sessions expire at once if their TTL has passed meanwhile.")
	} else {
		fmt.Fprintln(
			w,
			"\nEach session keeps at least the time that was left of its TTL. To let the time since count, restore with --count-time.",
		)
	}
	if r.WaitingTasks > 0 {
		fmt.Fprintf(w, "\nWarning: %s.\n", waitingTasksNote(r.WaitingTasks, r.CountsTime))
	}
	if r.IsEarlier {
		fmt.Fprintf(w, "\nNote: %s.\n", earlierMomentNote(r.At))
	}
	for _, warning := range r.OtherHistories {
		fmt.Fprintf(w, "\nWarning: %s.\n", warning)
	}
	for _, end := range r.EarlyEnds {
		fmt.Fprintf(w, "\nWarning: %s.\n", earlyEndNote(end.Cell, end.Time))
	}
	if len(r.Withdrawals) > 0 {
		fmt.Fprintln(
			w,
			"\nThe backup has these later revocations. To leave one out, restore again with --without-revocation and its first word:",
		)
	}
	for _, v := range r.Withdrawals {
		fmt.Fprintf(w, "  %q  %s: %s\n", v.Subject, v.Text, v.Outcome)
	}
	if len(r.TakenBack) > 0 {
		fmt.Fprintln(w)
		printTakenBack(w, r.TakenBack)
	}
	if r.BackupTarget != "" && (r.Cell == "" || r.Cell == firstCell) {
		fmt.Fprintf(
			w,
			"\nThe cluster will write its backups to %s. If it is only a copy, restore it with --no-backups instead, or use `baton snapshot verify --restore`.\n",
			r.BackupTarget,
		)
	}
	fmt.Fprintln(
		w,
		"\nIf this replaces a cluster that still runs, stop its nodes first. Clients that reach them would go on writing there.\n"+
			"If you cannot reach its machines, give your backends new API tokens, which only this cluster knows.",
	)
	fmt.Fprintln(w, "\nNext steps; replace the words in capitals:")
	for i, step := range r.Next {
		fmt.Fprintf(w, "\n%d. %s:\n   %s\n", i+1, step.What, step.Command)
	}
	if len(r.Cells) > 1 {
		fmt.Fprintf(w, "\nThis cell serves once all cells run: %s.\n", strings.Join(r.Cells, ", "))
	}
}
