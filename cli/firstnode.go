package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/internal/pki"
	"github.com/baton-cluster/baton/server"
	"github.com/baton-cluster/baton/server/recovery"
)

// defaultVoters is the number of voters until the setting target-voters has a value.
const defaultVoters = 3

// checkFounding calls recovery.CheckFounding.
func (s *startFlags) checkFounding(ctx context.Context, con *console) error {
	node := recovery.FoundingConfig{Data: s.data, PKI: s.pki, MgmtAddr: s.mgmtAddr, Join: s.join}
	if s.backups != nil {
		node.Backups = s.backups.To
	}
	return recovery.CheckFounding(ctx, node, func(d time.Duration) {
		con.logf("the data directory is empty: listening for %v, in case this machine belongs to a cluster already", d)
	})
}

// obtainCertificate gives a node its certificate at its first start: from a new authority with
// --init, and otherwise with a join token, if there is one.
func obtainCertificate(ctx context.Context, con *console, s startFlags, log *slog.Logger) error {
	if !s.init {
		return enrolNode(ctx, con, s, log)
	}
	if err := s.checkAuthority(); err != nil {
		return err
	}
	return pki.InitShared(s.pki, s.name, s.certificateHost())
}

// checkAuthority fails if --init would make a new authority for existing data, whose keys only the former one can open.
func (s *startFlags) checkAuthority() error {
	if _, err := os.Stat(filepath.Join(s.pki, "ca.crt")); s.init && errors.Is(err, fs.ErrNotExist) && hasNodeData(s.data) {
		return fmt.Errorf("%s has a cluster's data, but %s lacks its certificates: copy them there, or correct --pki", s.data, s.pki)
	}
	return nil
}

// joinCommandJSON is the output of the first "start --init", if the cluster lacks nodes.
type joinCommandJSON struct {
	createdTokenJSON
	JoinCommand string `json:"join_command"`
}

// printJoinCommand prints the command with which further machines join, if the cluster has fewer
// nodes than it should have voters. The command's token admits exactly the missing nodes. Without a terminal it creates no token.
func printJoinCommand(ctx context.Context, con *console, s startFlags, node *server.Node) {
	cluster := clusterFlags{addrs: []string{node.MgmtAddr()}, pki: s.pki, timeout: defaultTimeout}
	err := cluster.callAdmin(ctx, func(ctx context.Context, a *admin.Client) error {
		limits, err := a.Limits(ctx)
		if err != nil {
			return err
		}
		st, err := a.Status(ctx)
		// A restored cluster still lists the nodes of its predecessor.
		st.Nodes = slices.DeleteFunc(st.Nodes, func(n admin.NodeStatus) bool { return n.State == "fenced" && !n.Voter })
		missing := min(cmp.Or(int(limits.Tuning.TargetVoters), defaultVoters)-len(st.Nodes), admin.JoinTokenNodesMax)
		if err != nil || missing <= 0 {
			return err
		}
		if !con.isWatched { // many people may read a log
			con.logf("to add further nodes, run `baton token create --role join --nodes %d` on this machine", missing)
			return nil
		}
		t, err := createJoinToken(ctx, a, admin.JoinTokenRequest{Nodes: missing, By: "start of " + s.name})
		if err != nil {
			return err
		}
		command := fmt.Sprintf("BATON_JOIN_TOKEN=%s %s start --join %s", t.Token, filepath.Base(os.Args[0]), node.MgmtAddr())
		if s.profile != defaultProfile {
			command += " --profile " + s.profile
		}
		if s.zone != "" {
			command += ` --zone "${ZONE:?the zone of this machine}"`
		}
		con.print(joinCommandJSON{t, command}, func(w io.Writer) {
			fmt.Fprintf(w, "\nRun this on each other machine. It is good for %s; handle it like a password.\n\n  %s\n\n"+
				"Add the other flags that this node has, such as those for the web port and the audit log.\n", t.describeValidity(), command)
		})
		return nil
	})
	if err != nil && ctx.Err() == nil {
		con.logf("cannot create a token for further nodes (%v): run `baton token create --role join`", err)
	}
}
