// Package structure checks what each package may import.
package structure

import (
	"go/parser"
	"go/token"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"
)

const (
	module = "github.com/baton-cluster/baton"
	root   = "../.."
)

// importTable lists which packages of this module each package may import. So store,
// migrate and lease cannot do IO, clients link no server code, and the commands use only
// what other programs can use.
var importTable = map[string]string{
	"internal/wire":              "",
	"internal/lease":             "internal/wire",
	"internal/tracing":           "",
	"internal/env":               "",
	"internal/gopool":            "",
	"internal/gctune":            "",
	"internal/steady":            "",
	"internal/supervise":         "",
	"internal/bytestream":        "internal/wire",
	"internal/kv":                "internal/wire",
	"internal/worker":            "internal/bytestream internal/env internal/meter internal/gopool internal/topic internal/tracing internal/wire migrate store",
	"internal/backend":           "internal/env internal/gopool internal/tracing internal/wire internal/worker",
	"internal/topic":             "",
	"internal/codec":             "internal/wire",
	"internal/task":              "internal/env internal/meter internal/topic internal/tracing internal/wire internal/worker store",
	"internal/app":               "internal/kv internal/task internal/topic internal/tracing internal/wire internal/worker store",
	"internal/memnet":            "rpcnet",
	"internal/muxparts":          "internal/task internal/worker",
	"batontest":                  "internal/backend internal/director internal/env internal/lease internal/memnet internal/muxparts internal/task internal/wire internal/worker migrate rpcnet server store",
	"internal/keyspace":          "internal/wire",
	"internal/gateway/redis/lua": "",
	"internal/livefile":          "",
	"internal/connlimit":         "",
	"internal/httppace":          "",
	"internal/httphost":          "",
	"pki":                        "internal/wire",
	"store":                      "internal/keyspace internal/wire",
	"fsm":                        "internal/wire store",
	"membership":                 "internal/env internal/wire",
	"internal/client":            "internal/bytestream internal/env internal/tracing internal/wire rpcnet",
	"rpcnet":                     "internal/bytestream internal/connlimit internal/env internal/wire",
	"internal/peer":              "internal/connlimit internal/env internal/gopool internal/wire rpcnet",
	"internal/pkitest":           "pki",
	"migrate":                    "internal/bytestream internal/wire",
	"internal/cells":             "internal/env internal/peer internal/wire migrate store",
	"internal/director":          "internal/env internal/meter internal/lease internal/wire migrate store",
	"internal/raftlog":           "internal/env internal/wire",
	"internal/transport":         "internal/env internal/wire",
	"cluster/group":              "internal/env internal/gopool internal/lease internal/peer internal/raftlog internal/transport internal/wire",
	"internal/keyspace/service":  "cluster/group internal/env internal/peer internal/wire store",
	"cluster":                    "cluster/group internal/keyspace/service internal/raftlog internal/transport fsm internal/env internal/lease internal/wire rpcnet internal/peer store",
	"":                           "internal/client internal/codec internal/topic internal/env internal/kv internal/wire pki",
	"internal/gateway/web":       "internal/httphost internal/httppace internal/livefile js rpcnet",
	"internal/gateway/httpapi":   "internal/backend internal/cells internal/kv internal/topic internal/tracing internal/wire internal/worker store",
	"js":                         "",
	"admin":                      "internal/env internal/peer internal/wire pki rpcnet",
	"internal/dashboard":         "admin internal/httppace internal/peer internal/wire",
	"internal/roster":            "cluster internal/peer internal/wire store",
	"internal/meter":             "internal/wire",
	"internal/journal":           "admin internal/env internal/meter internal/peer internal/roster internal/wire store",
	"internal/keyring":           "admin internal/cells internal/env internal/peer internal/roster internal/wire internal/worker migrate pki store",
	"internal/incarnation":       "cluster internal/env internal/lease internal/peer internal/roster internal/supervise internal/wire membership store",
	"internal/monitor":           "admin cluster internal/app internal/cells internal/gateway/httpapi internal/task internal/worker internal/connlimit internal/director internal/env internal/journal internal/meter internal/httphost internal/httppace internal/raftlog internal/wire rpcnet store",
	"internal/operator":          "admin cluster internal/backend internal/cells internal/director internal/env internal/journal internal/lease internal/peer internal/raftlog internal/roster internal/wire internal/worker membership migrate rpcnet store server/backup",
	"server":                     "admin internal/cells internal/dashboard cluster fsm internal/gctune internal/livefile internal/app internal/backend internal/codec internal/task internal/topic internal/gateway/httpapi internal/gateway/redis internal/gateway/web internal/director internal/env internal/journal internal/meter internal/gopool internal/httphost internal/incarnation internal/keyring internal/keyspace/service internal/kv internal/lease internal/monitor internal/muxparts internal/operator internal/peer internal/raftlog internal/roster internal/steady internal/supervise internal/tracing internal/wire internal/worker membership pki rpcnet store internal/autobackup server/backup",
	"internal/gateway/redis":     "internal/keyspace internal/gateway/redis/lua internal/wire",
	"server/backup":              "internal/wire",
	"server/backup/s3":           "server/backup",
	"internal/autobackup":        "admin internal/env server/backup internal/wire",
	"server/auth":                "internal/livefile internal/wire server",
	"internal/lab/checker":       "admin",
	"internal/lab/localcluster":  "admin internal/lab/pages internal/httphost js pki",
	"internal/lab/pages":         "",
	"internal/lab/workload":      "internal/lab/checker internal/lab/localcluster",
	"cmd/baton":                  "cli",
	"cmd/node":                   "cli",
	"internal/demo":              "admin internal/lab/checker internal/lab/localcluster internal/lab/workload",
	"cli":                        "admin internal/dashboard internal/demo server/auth internal/lab/checker internal/lab/localcluster internal/lab/workload internal/gateway/redis internal/httphost internal/livefile internal/steady internal/supervise pki server server/backup server/backup/s3",
	"examples/tour":              "admin cli internal/lab/checker internal/lab/localcluster internal/wire migrate store",
	"examples":                   "cli js pki server",
}

// thirdParty lists packages outside of this module that a package must not import.
var thirdParty = map[string]string{
	"internal/lease":      "net os sync math/rand math/rand/v2 crypto/rand log log/slog github.com/hashicorp/raft github.com/quic-go/quic-go",
	"internal/keyspace":   "net os sync math/rand math/rand/v2 crypto/rand log log/slog github.com/hashicorp/raft github.com/quic-go/quic-go",
	"store":               "net os math/rand math/rand/v2 crypto/rand sync log log/slog github.com/hashicorp/raft github.com/quic-go/quic-go",
	"fsm":                 "net os math/rand math/rand/v2 crypto/rand github.com/quic-go/quic-go",
	"internal/wire":       "net os github.com/hashicorp/raft github.com/quic-go/quic-go",
	"internal/bytestream": "net os sync context github.com/quic-go/quic-go",
	"internal/worker":     "net os github.com/hashicorp/raft github.com/quic-go/quic-go",
	"migrate":             "net os sync math/rand math/rand/v2 log log/slog github.com/hashicorp/raft github.com/quic-go/quic-go",
	"internal/director":   "net os github.com/hashicorp/raft github.com/quic-go/quic-go",
}

// excused are single files: store's look-ups borrow memory, and lock nothing.
var excused = map[string]string{"store/lookup.go": "sync"}

func TestImportTable(t *testing.T) {
	t.Chdir(root)
	seen := map[string]bool{}
	err := filepath.WalkDir(".", func(path string, d fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		if d.IsDir() && (path == "test" || path == "tools" || path != "." && strings.HasPrefix(d.Name(), ".")) {
			return filepath.SkipDir
		}
		if d.IsDir() || !strings.HasSuffix(path, ".go") || strings.HasSuffix(path, "_test.go") {
			return nil
		}
		pkg := filepath.ToSlash(filepath.Dir(path))
		switch {
		case pkg == ".":
			pkg = ""
		case strings.HasPrefix(pkg, "examples/") && pkg != "examples/tour":
			pkg = "examples"
		}
		seen[pkg] = true
		checkImports(t, pkg, path)
		return nil
	})
	must(t, err)
	for pkg := range importTable {
		if !seen[pkg] {
			t.Errorf("the table has a package %q that does not exist", pkg)
		}
	}
}

func checkImports(t *testing.T, pkg, path string) {
	allowed, known := importTable[pkg]
	if !known {
		t.Errorf("%s: package %q is not in the import table", path, pkg)
		return
	}
	f, err := parser.ParseFile(token.NewFileSet(), path, nil, parser.ImportsOnly)
	must(t, err)
	for _, spec := range f.Imports {
		name, err := strconv.Unquote(spec.Path.Value)
		must(t, err)
		if contains(thirdParty[pkg], name) && !contains(excused[path], name) {
			t.Errorf("%s imports %s, which package %q must not", path, name, pkg)
		}
		inner, ours := strings.CutPrefix(name, module)
		if !ours {
			continue
		}
		inner = strings.TrimPrefix(inner, "/")
		if inner == "" {
			continue // the client: free to all above it
		}
		if !contains(allowed, inner) {
			t.Errorf("%s imports %s: package %q may import %q", path, name, pkg, allowed)
		}
	}
}

// TestNoClockOfItsOwn: these packages run in virtual time in tests, so they take the time
// from their caller.
func TestNoClockOfItsOwn(t *testing.T) {
	t.Chdir(root)
	for _, pkg := range []string{"internal/bytestream", "store", "internal/keyspace", "internal/lease", "migrate", "internal/director", "internal/worker", "internal/meter", "internal/journal"} {
		files, err := filepath.Glob(filepath.Join(pkg, "*.go"))
		must(t, err)
		for _, path := range files {
			if strings.HasSuffix(path, "_test.go") {
				continue
			}
			src, err := os.ReadFile(path)
			must(t, err)
			if call := ownClock.Find(src); call != nil {
				t.Errorf("%s calls %s…: take env.Clock, or the time as an argument", path, call)
			}
		}
	}
}

var ownClock = regexp.MustCompile(`\btime\.(Now|Since|Until|After|AfterFunc|NewTimer|NewTicker|Tick|Sleep)\(`)

func contains(list, name string) bool {
	for f := range strings.FieldsSeq(list) {
		if f == name {
			return true
		}
	}
	return false
}
