package cli

import (
	"io"
	"strings"

	"github.com/spf13/cobra"
)

// A retired command is a command of the former release that another command has replaced. It is hidden, and still takes
// its former arguments and prints its former JSON fields, so that the scripts of that release work.

// newLimitsCmd returns "limits" and "limits set NAME VALUE".
func newLimitsCmd(con *console) *cobra.Command {
	set := newSettingsSetCmd(con, printSettings)
	set.Use = "set NAME VALUE"
	set.Args = cobra.ExactArgs(2)
	convertArgs(set, func(args []string) []string { return []string{strings.Join(args, "=")} })
	return retire(bindSettings(con, &cobra.Command{Use: "limits"}, set, printSettings), "baton settings")
}

// newSnapshotPolicyCmd returns "snapshot policy" and "snapshot policy set", whose names lack backupPrefix.
func newSnapshotPolicyCmd(con *console) *cobra.Command {
	show := func(con *console, s clusterSettings) {
		con.print(s.Backup, func(w io.Writer) { printBackupPolicy(w, s.Backup) })
	}
	set := newSettingsSetCmd(con, show)
	convertArgs(set, func(args []string) (converted []string) {
		for _, arg := range args {
			converted = append(converted, backupPrefix+arg)
		}
		return converted
	})
	return retire(bindSettings(con, &cobra.Command{Use: "policy"}, set, show), "baton settings")
}

func newRaftPeersCmd(con *console) *cobra.Command {
	cmd := newMembersCmd(con)
	cmd.Use = "peers"
	return retire(cmd, "baton members")
}

// retire hides cmd, and makes its help name its successor.
func retire(cmd *cobra.Command, successor string) *cobra.Command {
	cmd.Hidden = true
	for _, c := range append([]*cobra.Command{cmd}, cmd.Commands()...) {
		c.Short = "Retired: use " + successor
		c.Long = ""
		c.Example = "  " + successor + " --help"
	}
	return cmd
}

func convertArgs(cmd *cobra.Command, convert func([]string) []string) {
	run := cmd.RunE
	cmd.RunE = func(cmd *cobra.Command, args []string) error { return run(cmd, convert(args)) }
}
