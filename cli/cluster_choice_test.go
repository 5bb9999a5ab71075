package cli

import (
	"encoding/json"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/spf13/cobra"

	"github.com/baton-cluster/baton/cluster/datadir"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/test/rig"
)

// leaveNode writes what a node of a cluster leaves in its data directory. The cluster's id repeats the given digit.
func leaveNode(t *testing.T, dir, cluster, addr string) localNode {
	n := localNode{Name: "n1", Data: dir, PKI: filepath.Join(dir, "pki"), Addrs: []string{addr}}
	rig.Must(t, n.write(dir))
	rig.Must(t, datadir.WriteRecord(dir, datadir.RecordData{ClusterID: strings.Repeat(cluster, 2*wire.IDBytes)}))
	return n
}

func TestChoiceAmongLocalNodes(t *testing.T) {
	m := machine{"XDG_STATE_HOME": t.TempDir()}
	con := &console{Env: m.lookupEnv}
	start := func(cluster, addr string, edit func(*localNode)) localNode {
		n := leaveNode(t, t.TempDir(), cluster, addr)
		edit(&n)
		rig.Must(t, n.record(con))
		return n
	}
	asIs := func(*localNode) {}
	want := func(why string, parts ...string) {
		t.Helper()
		var r clusterFlags
		cmd := &cobra.Command{}
		r.addFlags(cmd)
		cmd.SetContext(t.Context())
		if addr, ok := m["BATON_ADDR"]; ok {
			rig.Must(t, cmd.Flags().Set("addr", addr))
		}
		rig.Must(t, chooseCluster(con, cmd, ""))
		got := "uses " + strings.Join(r.addrs, ",") + " " + r.pki
		if refusal := clusterChoiceOf(cmd.Context()).refusal; refusal != nil {
			got = refusal.Error()
		}
		if !(result{stdout: got}).hasAll(parts) {
			t.Errorf("%s: want %q in: %s", why, parts, got)
		}
	}

	real := start("a", "127.0.0.1:1", asIs)
	want("one node", "uses 127.0.0.1:1 "+real.PKI)

	other := leaveNode(t, defaultDataDir(con), "b", "127.0.0.1:2")
	rig.Must(t, other.record(con))
	want("a second cluster", "2 clusters", "--addr 127.0.0.1:1 --pki "+real.PKI+" for cluster aaaa", "--addr 127.0.0.1:2")
	m["BATON_ADDR"] = "127.0.0.1:1"
	want("an address", "uses 127.0.0.1:1 "+real.PKI)
	delete(m, "BATON_ADDR")
	m["BATON_DATA"] = other.Data
	want("a data directory", "uses 127.0.0.1:2 "+other.PKI)
	m["BATON_DATA"] = t.TempDir()
	want("a data directory without a node", m["BATON_DATA"], "no node has started there")
	delete(m, "BATON_DATA")
	rig.Must(t, os.RemoveAll(other.Data))
	want("a removed cluster", "uses 127.0.0.1:1 "+real.PKI)

	start("a", "127.0.0.1:3", asIs)
	want("two nodes of one cluster", "uses", "127.0.0.1:1", "127.0.0.1:3")

	port, err := net.Listen("tcp", "127.0.0.1:0")
	rig.Must(t, err)
	start("c", port.Addr().String(), func(n *localNode) { n.IsDev = true })
	want("dev runs", "2 clusters")
	rig.Must(t, port.Close())
	want("dev has ended", "uses")

	start("d", "127.0.0.1:4", func(n *localNode) { n.PKI = "/etc/baton/pki" })
	want("certificates that were issued by hand", "2 clusters", "--pki /etc/baton/pki")
}

func TestCommandsKnowTheirCluster(t *testing.T) {
	t.Chdir(t.TempDir())
	node := newMachine(t)
	out, _ := node.start(t, "--init", "--name", "n1", "--data", "real")
	addr := nextField(t, out, "mgmt_addr")
	m := machine{"XDG_STATE_HOME": node["XDG_STATE_HOME"], "BATON_TIMEOUT": "1m"}
	var status struct {
		ClusterID string `json:"cluster_id"`
	}
	rig.Must(t, json.Unmarshal([]byte(m.expect(t, exitOK, "status --json").stdout), &status))
	for _, c := range []struct {
		line  string
		names int
	}{
		{"token create shop", 1},
		{"session open --id cart", 1},
		{"session put cart name Lovelace", 1},
		{"session get cart name", 0},
		{"token list", 0},
		{"token create quiet -q", 0},
		{"token create script --json", 0},
	} {
		if r := m.expect(t, exitOK, c.line); strings.Count(r.stderr, "cluster "+status.ClusterID+" at "+addr) != c.names {
			t.Errorf("%s: %+v", c.line, r)
		}
	}
	m.expect(t, exitOK, "snapshot save b.snap")

	out, _ = node.start(t, "--init", "--name", "n1", "--data", "other")
	nextField(t, out, "mgmt_addr")
	m.expect(t, exitUsage, "token revoke shop", "2 clusters", "\n  --addr "+addr, status.ClusterID)
	m.expect(t, exitUsage, "session put cart name Babbage", "2 clusters")
	m.expect(t, exitUsage, "session close cart", "2 clusters")
	m.expect(t, exitUsage, "session open --secret-file -", "2 clusters")
	m.expect(t, exitOK, "export --session cart --from b.snap", "Lovelace") // it needs no cluster
	m["BATON_ADDR"] = strings.Replace(addr, "127.0.0.1", "localhost", 1)
	m.expect(t, exitOK, "token revoke shop", status.ClusterID)
}
