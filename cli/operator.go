package cli

import (
	"io"
	"strings"
	"time"

	"github.com/baton-cluster/baton/admin"
)

func printOperatorChange(con *console, c admin.OperatorChange) {
	con.print(c, func(io.Writer) { printOperators(con, c.Credentials) })
	if len(c.Unreachable) > 0 {
		con.logf(
			"not confirmed by %s: a node applies the change as soon as it reaches the cluster again",
			strings.Join(c.Unreachable, ", "),
		)
	}
}

// printOperators prints a table, or with --json one object per line.
func printOperators(con *console, list []admin.OperatorInfo) {
	printList(con, list, printTable, "NAME ROLE STATE EXPIRES BY ID", func(o admin.OperatorInfo) []string {
		expires := ""
		if !o.Expires.IsZero() {
			expires = o.Expires.Local().Format(time.DateTime)
		}
		return []string{o.Name, string(o.Role), o.State, expires, o.By, o.ID}
	})
}
