package cli

import (
	"context"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/baton-cluster/baton/admin"
)

// sessionsShown is how many of a connection's sessions the table lists.
const sessionsShown = 3

func printConnections(con *console, list []admin.ConnectionInfo) {
	printList(
		con,
		list,
		printTable,
		"NODE ID REMOTE HANDSHAKE AGE SESSIONS RTT RECEIVED SENT LOST WHICH WHO",
		func(c admin.ConnectionInfo) []string {
			how := "full"
			switch {
			case c.Relay:
				how = "relay"
			case c.ZeroRTT:
				how = "0-rtt"
			case c.Resumed:
				how = "resumed"
			}
			shown := strings.Join(c.Sessions[:min(len(c.Sessions), sessionsShown)], ",")
			if n := len(c.Sessions) - sessionsShown; n > 0 {
				shown += fmt.Sprintf(" and %d more", n)
			}
			return []string{
				c.Node,
				formatInt(c.ID),
				c.Remote,
				how,
				(time.Duration(c.AgeUS) * time.Microsecond).Round(time.Second).String(),
				formatInt(
					len(c.Sessions),
				),
				formatMicros(int64(c.RTTUS)),
				formatInt(c.BytesReceived),
				formatInt(c.BytesSent),
				formatInt(c.PacketsLost),
				shown,
				strings.Join(c.Identities[:min(len(c.Identities), sessionsShown)], ","),
			}
		},
	)
}

// migrateConnection moves each session of a node's connection, and prints the result of each.
func migrateConnection(ctx context.Context, con *console, a *admin.Client, node string, id uint64, req admin.MigrateRequest) error {
	list, err := a.MigrateConnection(ctx, node, id, req)
	if err != nil && len(list) == 0 {
		return err
	}
	failed := 0
	for _, m := range list {
		if m.Code != "" {
			failed++
		}
		con.print(m, func(w io.Writer) { fmt.Fprintf(w, "%s  %s -> %s  %s  %s\n", m.Session, m.From, m.To, m.State, m.Why) })
	}
	if failed > 0 {
		return printedError{localError{fmt.Errorf("%d of %d sessions did not move, or have an unknown outcome", failed, len(list))}}
	}
	return nil
}
