package alerts

import (
	"bufio"
	"cmp"
	"context"
	"fmt"
	"io"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/backend"
	"github.com/baton-cluster/baton/cluster/raftlog"
	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/server"
	"github.com/baton-cluster/baton/test/rig"
	"github.com/baton-cluster/baton/test/rig/testcluster"
)

// A scene brings nodes into a state in which alerts must fire.
type scene struct {
	name   string
	alerts string // separated by spaces
	nodes  int    // 0: one
	// alone is set if the scene changes the whole process.
	alone bool
	// withCells replaces alerts in a cluster of two cells. needsCells is set if the scene has no sense in one cell.
	withCells  string
	needsCells bool
	// scale has pairs of a text in the rules and its replacement, for thresholds that no test can reach.
	scale []string
	// edit and prepare set up the state in which the alerts must be silent. Both may be nil.
	edit    func(*stage, *server.Config)
	prepare func(*stage)
	cause   func(*stage)
}

// stage has the nodes of a scene.
type stage struct {
	*testcluster.Cluster
	t     *testing.T
	ctx   context.Context
	admin *admin.Client
	http  []string
	disk  faultyDisk
	dir   string // for the scene's files
	token string
}

// newStage starts the nodes of a scene. A second cell has as many, and no sessions. Its nodes are scraped too.
func newStage(t *testing.T, sc scene, hasTwoCells bool) *stage {
	s := &stage{t: t, ctx: t.Context(), dir: t.TempDir()}
	size := cmp.Or(sc.nodes, 1)
	for range 2 * size {
		s.http = append(s.http, rig.FreeAddr(t))
	}
	s.Cluster = testcluster.Start(t, testcluster.Options{Size: size, Edit: func(i int, cfg *server.Config) {
		cfg.HTTPAddr = s.http[i]
		cfg.Web, cfg.Redis.Addr, cfg.Version = &server.Web{}, "127.0.0.1:0", "1"
		if sc.edit != nil && i < size {
			sc.edit(s, cfg)
		}
	}})
	s.admin = s.Admin()
	s.awaitStatus("a healthy cluster", func(st admin.Status) bool { return st.Healthy && len(st.Nodes) == size })
	if hasTwoCells {
		var second []int
		for range size {
			second = append(second, s.Reserve("b"))
		}
		s.must(s.Open(second...))
		s.admin = s.admin.InCell(wire.FirstCellName)
	}
	s.http = s.http[:len(s.Nodes)]
	if sc.prepare != nil {
		sc.prepare(s)
	}
	return s
}

// must ends the test unless the last result of a call is a nil error.
func (s *stage) must(results ...any) {
	s.t.Helper()
	if err, _ := results[len(results)-1].(error); err != nil {
		s.t.Fatal(err)
	}
}

func (s *stage) awaitStatus(what string, ok func(admin.Status) bool) (st admin.Status) {
	s.t.Helper()
	sceneTimeout.Await(s.t, what, func() (err error) {
		if st, err = s.admin.Status(s.ctx); err == nil && !ok(st) {
			err = fmt.Errorf("%+v", st)
		}
		return err
	})
	return st
}

func (s *stage) follower() int {
	st := s.awaitStatus("a leader", func(st admin.Status) bool { return st.Leader != "" })
	return slices.IndexFunc(s.Nodes, func(n *server.Node) bool { return n.Name() != st.Leader })
}

// editAgain adds a change to the configuration of the nodes that are opened from now on.
func (s *stage) editAgain(edit func(*server.Config)) {
	former := s.Edit
	s.Edit = func(i int, cfg *server.Config) {
		former(i, cfg)
		edit(cfg)
	}
}

func (s *stage) restart(i int, edit func(*server.Config)) {
	s.Kill(i)
	s.editAgain(edit)
	s.must(s.Open(i))
}

func (s *stage) openSession(node int) *baton.Session {
	session, err := s.Client().Open(s.ctx, baton.OpenOptions{Node: s.Name(node)})
	s.must(err)
	return session
}

// site returns the logins of a site, whose token has the name shop.
func (s *stage) site(limits admin.TokenLimits) *backend.Logins {
	if s.token == "" {
		token, _, err := s.admin.CreateAPIToken(s.ctx, admin.APITokenRequest{Name: "shop", Prefix: "login:shop:", Limits: limits})
		s.must(err)
		s.token = token
	}
	client, err := backend.New(backend.Config{Nodes: []string{"http://" + s.User[0]}, Token: s.token})
	s.must(err)
	s.t.Cleanup(func() { client.Close() })
	logins, err := client.Logins("shop")
	s.must(err)
	return logins
}

func (s *stage) logIn(site *backend.Logins, user int) error {
	_, _, err := site.Save(s.ctx, backend.Save{NewCookie: fmt.Sprint(user), User: fmt.Sprint(user), Value: []byte("1")})
	return err
}

// redis sends a command to the first node, and returns the first line of the reply.
func (s *stage) redis(args ...string) string {
	conn, err := net.Dial("tcp", s.Nodes[0].RedisAddr())
	s.must(err)
	defer conn.Close()
	fmt.Fprintf(conn, "*%d\r\n", len(args))
	for _, arg := range args {
		fmt.Fprintf(conn, "$%d\r\n%s\r\n", len(arg), arg)
	}
	line, err := bufio.NewReader(conn).ReadString('\n')
	s.must(err)
	return line
}

// fillDatabase makes each node write its rows to the files of its database.
func (s *stage) fillDatabase() {
	s.must(s.openSession(0).Put(s.ctx, "key", []byte("value")))
	s.must(s.admin.Erase(s.ctx, func([]admin.ErasureProgress) {}))
}

// damageFiles changes a byte in each file of a node that has the given extension.
func (s *stage) damageFiles(node int, extension string) {
	s.must(filepath.WalkDir(filepath.Join(s.Dir, s.Name(node)), func(path string, _ fs.DirEntry, err error) error {
		if err != nil || filepath.Ext(path) != extension {
			return err
		}
		f, err := os.OpenFile(path, os.O_WRONLY, 0)
		if err != nil {
			return err
		}
		defer f.Close()
		_, err = f.WriteAt([]byte("damage"), 8)
		return err
	}))
}

// backUp turns the continuous backup on, and returns its directory.
func (s *stage) backUp() string {
	target, interval := filepath.Join(s.dir, "backups"), time.Second.Microseconds()
	s.must(os.Mkdir(target, 0o700))
	s.must(s.admin.SetBackupPolicy(s.ctx, admin.BackupPolicyChange{Target: &target, EncryptTo: &[]string{}, IntervalUS: &interval}))
	s.awaitStatus("a base", func(st admin.Status) bool { return st.Backup.Continuous && !st.Backup.AwaitsBase })
	return target
}

// faultyDisk is the real disk, which a scene can slow down or declare nearly full.
type faultyDisk struct {
	delay atomic.Int64
	isLow atomic.Bool
}

func (d *faultyDisk) Open(dir string) (raft.LogStore, raft.StableStore, raft.SnapshotStore, io.Closer, error) {
	logs, stable, snaps, closer, err := raftlog.WALDisk{}.Open(dir)
	return slowLog{logs, d}, stable, snaps, closer, err
}

func (d *faultyDisk) Measure() (size, free uint64) {
	if d.isLow.Load() {
		return 100 << 30, 900 << 20
	}
	return 100 << 30, 50 << 30
}

type slowLog struct {
	raft.LogStore
	disk *faultyDisk
}

func (l slowLog) IsMonotonic() bool { return true }

func (l slowLog) StoreLogs(logs []*raft.Log) error {
	time.Sleep(time.Duration(l.disk.delay.Load()))
	return l.LogStore.StoreLogs(logs)
}

// laterClock shows a date that is ahead.
type laterClock struct {
	env.OSClock
	ahead time.Duration
}

func (c laterClock) Wall() time.Time { return c.OSClock.Wall().Add(c.ahead) }

// visit creates anonymous logins.
func (s *stage) visit(site *backend.Logins, visitors int) {
	for i := range visitors {
		s.must(site.Save(s.ctx, backend.Save{NewCookie: fmt.Sprint("visitor", i), Value: []byte("1")}))
	}
}
