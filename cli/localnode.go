package cli

import (
	"cmp"
	"encoding/json"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/baton-cluster/baton/cluster/datadir"
	"github.com/baton-cluster/baton/internal/input"
	"github.com/baton-cluster/baton/server"
)

// localNodeFile is the file in a data directory that holds a localNode.
const localNodeFile = "local.json"

// systemDataDir is the data directory of the systemd unit, and the default for root. Only tests change it.
var systemDataDir = "/var/lib/baton"

// localNode tells the commands on a node's machine how to reach that node's cluster. "start"
// writes it.
type localNode struct {
	Name  string   `json:"name"`
	Data  string   `json:"data"`  // absolute path
	PKI   string   `json:"pki"`   // absolute path
	Addrs []string `json:"addrs"` // management addresses, the node's first
	// IsDev is set for a node of "dev".
	IsDev bool `json:"dev,omitempty"`
}

func readLocalNode(dir string) (n localNode, err error) {
	data, err := os.ReadFile(filepath.Join(dir, localNodeFile))
	if err == nil {
		err = json.Unmarshal(data, &n)
	}
	return n, err
}

func hasNodeData(dir string) bool {
	record, _, _ := datadir.ReadRecord(dir)
	return record.ClusterID != ""
}

// write replaces the file in dir atomically.
func (n localNode) write(dir string) error {
	data, err := json.Marshal(n)
	if err != nil {
		return err
	}
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	path := filepath.Join(dir, localNodeFile)
	if err := os.WriteFile(path+".new", append(data, '\n'), 0o600); err != nil {
		return err
	}
	return os.Rename(path+".new", path)
}

// defaultDataDir returns the data directory of a node without --data, or "" if the user has no
// home directory. It follows the XDG Base Directory Specification.
func defaultDataDir(con *console) string {
	if state, _ := con.Env("XDG_STATE_HOME"); filepath.IsAbs(state) {
		return filepath.Join(state, "baton")
	}
	if os.Geteuid() == 0 {
		return systemDataDir
	}
	if home, _ := con.Env("HOME"); home != "" {
		return filepath.Join(home, ".local", "state", "baton")
	}
	return ""
}

// applyDefaults fills in the flags whose defaults depend on the machine or on other flags.
// Release 0.7 read a value such as 010 in the configuration file as 8. A node that has run under such a name or cell keeps it.
func (s *startFlags) applyDefaults(con *console, values map[string]configured) {
	s.data = cmp.Or(s.data, defaultDataDir(con))
	if n, err := readLocalNode(s.data); err == nil && n.Name == values["name"].former {
		s.name = n.Name
	}
	if record, _, _ := datadir.ReadRecord(s.data); record.Cell != "" && record.Cell == values["cell"].former {
		s.cell = record.Cell
	}
	if s.name == "" {
		s.name = defaultName(s.data)
	}
	if s.pki == "" {
		s.pki = s.ownPKI()
		if !s.init && !server.Enrolled(s.pki, s.name) && server.Enrolled(defaultPKI, s.name) {
			s.pki = defaultPKI
		}
	}
	if len(s.voterNames) > 0 && !slices.Contains(s.voterNames, s.name) {
		s.roles, s.expect = []string{"worker"}, 0
	}
}

// ownPKI returns the directory for certificates that the node obtains by itself.
func (s *startFlags) ownPKI() string { return filepath.Join(s.data, "pki") }

// defaultName returns the name under which a node last ran in the data directory, because a
// machine's host name may change. For a new node it returns the first label of the host name.
func defaultName(data string) string {
	if n, err := readLocalNode(data); err == nil && server.Enrolled(filepath.Join(data, "pki"), n.Name) {
		return n.Name
	}
	host, _ := os.Hostname()
	name, _, _ := strings.Cut(host, ".")
	return name
}

// recordLocalNode tells the commands on this machine about a node that has started.
func recordLocalNode(con *console, s startFlags, node *server.Node, log *slog.Logger) {
	data, dataErr := filepath.Abs(s.data)
	pki, pkiErr := filepath.Abs(s.pki)
	n := localNode{Name: s.name, Data: data, PKI: pki, Addrs: append([]string{node.MgmtAddr()}, s.join...), IsDev: s.devNames}
	err := cmp.Or(dataErr, pkiErr)
	if err == nil {
		err = n.record(con)
	}
	if err != nil {
		log.Warn("commands on this machine need --addr and --pki", "err", err)
	}
}

// record writes the file to the node's data directory, and adds that directory to the index of this machine's nodes. It
// ignores an index that is read-only, as in a container, where BATON_DATA is set.
func (n localNode) record(con *console) error {
	if err := n.write(n.Data); err != nil {
		return err
	}
	_ = indexDataDir(con, n.Data)
	return nil
}

// namedDataDir returns the data directory that the environment or else the configuration file names, or "".
func namedDataDir(con *console, configuredData string) string {
	data, _ := con.Env(envName("data"))
	return cmp.Or(input.Trim(data), configuredData)
}

// findLocalData returns the data directory of a node of this machine, or "".
func findLocalData(con *console) string {
	if dir := namedDataDir(con, ""); dir != "" {
		n, _ := readLocalNode(dir)
		return n.Data
	}
	for _, c := range findLocalClusters(con) {
		if !c.nodes[0].IsDev {
			return c.nodes[0].Data
		}
	}
	return ""
}
