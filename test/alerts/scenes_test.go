package alerts

import (
	"context"
	"errors"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/handlers"
	"github.com/baton-cluster/baton/pki"
	"github.com/baton-cluster/baton/server"
	"github.com/baton-cluster/baton/test/rig"
)

var scenes = slices.Concat(nodeScenes, limitScenes, diskScenes, applicationScenes, backupScenes, siteScenes)

var nodeScenes = []scene{
	{
		name: "a follower dies", nodes: 3, alerts: "BatonNodeIsDown BatonVoterIsLost BatonLinkBroken BatonFailover BatonFollowerLags",
		cause: func(s *stage) {
			victim := s.follower()
			session := s.openSession(victim)
			s.Kill(victim)
			for range 5100 {
				s.must(session.Put(s.ctx, "key", nil))
			}
		},
	},
	{
		name: "two nodes die", nodes: 3, cause: func(s *stage) { s.Kill(0, 1) },
		alerts: "BatonNodeIsNotReady BatonHasNoLeader", withCells: "BatonNodeIsNotReady BatonCellHasNoLeader",
	},
	{
		name: "the leader keeps changing", nodes: 3, alerts: "BatonLeaderChanges",
		cause: func(s *stage) {
			for range 9 {
				rig.Await(s.t, "a transfer", func() error { return s.admin.TransferLeader(s.ctx) })
			}
		},
	},
	{
		name: "a cell dies during a handoff", alerts: "BatonCellHasNoLeader BatonHandoffIsStuck", nodes: 3, needsCells: true,
		prepare: func(s *stage) {
			s.must(s.admin.PauseHandoffs(s.ctx, true))
			rig.Await(s.t, "a plan", func() error { return s.admin.BalanceCells(s.ctx) })
		},
		cause: func(s *stage) {
			s.Kill(3, 4, 5)
			s.must(s.admin.PauseHandoffs(s.ctx, false))
		},
	},
	{
		name: "a node returns with another version and a wrong clock", nodes: 3, alerts: "BatonVersionsDiffer BatonClockIsWrong",
		cause: func(s *stage) {
			s.restart(s.follower(), func(cfg *server.Config) { cfg.Version, cfg.Clock = "2", laterClock{ahead: time.Hour} })
		},
	},
	{
		name: "the only node returns after a year", alerts: "BatonTimeJumpWaits",
		cause: func(s *stage) {
			s.Kill(0)
			s.editAgain(func(cfg *server.Config) { cfg.Clock = laterClock{ahead: 365 * 24 * time.Hour} })
			var starting sync.WaitGroup
			starting.Go(func() {
				if node, err := server.Open(s.ctx, s.Config(0)); err == nil { // it waits until the test ends
					_ = node.Close()
				}
			})
			s.t.Cleanup(starting.Wait)
		},
	},
}

var limitScenes = []scene{
	{
		name: "the budgets fill", alerts: "BatonIsFull BatonDiskBudgetIsFull BatonKeysAreFull",
		prepare: func(s *stage) {
			s.must(s.admin.SetLimits(s.ctx, admin.LimitsChange{RedisBudget: 4 << 20, DiskBudget: 4 << 20}))
			s.must(s.admin.SetLimits(s.ctx, admin.LimitsChange{Keys: &admin.KeyQuota{Prefix: "k", Limit: 4 << 20}}))
		},
		cause: func(s *stage) {
			for key := "k"; s.redis("SET", key, strings.Repeat("x", 64<<10)) == "+OK\r\n"; {
				key += "k"
			}
		},
	},
	{
		name: "the memory is too small", alerts: "BatonMemoryIsFull",
		cause: func(s *stage) { s.restart(0, func(cfg *server.Config) { cfg.MemoryLimit = 16 << 20 }) },
	},
	{
		name: "too many connections", alerts: "BatonRefusesClients", alone: true,
		edit: func(_ *stage, cfg *server.Config) { cfg.MemoryLimit = 128 << 20 },
		cause: func(s *stage) {
			for range 1500 {
				for _, addr := range []string{s.User[0], s.Nodes[0].RedisAddr()} {
					if conn, err := net.Dial("tcp", addr); err == nil {
						s.t.Cleanup(func() { _ = conn.Close() })
					}
				}
			}
		},
	},
	{
		name: "the files run out", alerts: "BatonFilesRunOut", alone: true,
		cause: func(s *stage) {
			for range 900 {
				f, err := os.Open(os.DevNull)
				s.must(err)
				s.t.Cleanup(func() { _ = f.Close() })
			}
			var limit syscall.Rlimit
			s.must(syscall.Getrlimit(syscall.RLIMIT_NOFILE, &limit))
			s.must(syscall.Setrlimit(syscall.RLIMIT_NOFILE, &syscall.Rlimit{Cur: 1100, Max: limit.Max}))
			s.t.Cleanup(func() { s.must(syscall.Setrlimit(syscall.RLIMIT_NOFILE, &limit)) })
		},
	},
	{name: "a Redis command is missing", alerts: "BatonRefusesRedisCommands", cause: func(s *stage) { s.redis("BLPOP", "list", "1") }},
}

func withFaultyDisk(s *stage, cfg *server.Config) { cfg.Disk = &s.disk }

var diskScenes = []scene{
	{name: "the disk is low", alerts: "BatonDiskIsLow", edit: withFaultyDisk, cause: func(s *stage) { s.disk.isLow.Store(true) }},
	{
		name: "the disk is slow under load", alerts: "BatonIsSlow BatonDiskIsSlow BatonSiteIsSlow BatonIsOverloaded", edit: withFaultyDisk,
		cause: func(s *stage) {
			site := s.site(admin.TokenLimits{})
			s.disk.delay.Store(int64(600 * time.Millisecond))
			var load sync.WaitGroup
			for client := range 600 {
				load.Go(func() {
					for user := client; s.ctx.Err() == nil; user += 600 {
						_ = s.logIn(site, user)
					}
				})
			}
			s.t.Cleanup(load.Wait)
		},
	},
	{
		// These states need gigabytes. So the scene shows only that the rules select real series, and can combine them.
		name: "thresholds of gigabytes", alerts: "BatonDiskIsFull BatonCompactionsLag BatonCacheMisses BatonSnapshotsFail",
		scale: []string{
			"< 1.5e9", "< 1e18",
			"> 4e9", ">= 0",
			"> 10000", ">= 0",
			"> ignoring (outcome) rate", ">= ignoring (outcome) 0 * rate",
			"> 1e9", "> 1e5",
		},
		cause: func(s *stage) { s.must(s.openSession(0).Put(s.ctx, "key", make([]byte, 200_000))) },
	},
	{
		name: "an erasure fails", alerts: "BatonErasureIsOverdue",
		cause: func(s *stage) {
			s.must(os.Mkdir(filepath.Join(s.Dir, s.Name(0), "history.erased"), 0o700))
			s.must(s.openSession(0).Destroy(s.ctx))
			s.must(s.admin.SetLimits(s.ctx, admin.LimitsChange{EraseWithinUS: 30e6}))
		},
	},
	{name: "the only database is damaged", alerts: "BatonDatabaseIsDamaged", prepare: (*stage).fillDatabase, cause: damageDatabase},
	{name: "one of three is damaged", nodes: 3, alerts: "BatonDatabaseWasRepaired", prepare: (*stage).fillDatabase, cause: damageDatabase},
	{
		name: "a node returns with damaged files", nodes: 3, alerts: "BatonDiskWasDamaged", prepare: (*stage).fillDatabase,
		cause: func(s *stage) {
			victim := s.follower()
			s.Kill(victim)
			s.damageFiles(victim, ".wal")
			s.must(s.Open(victim))
		},
	},
}

func damageDatabase(s *stage) {
	s.damageFiles(0, ".sst")
	s.must(s.admin.Audit(s.ctx, func([]admin.NodeAudit) {}))
}

var applicationScenes = []scene{
	{
		name:   "the handlers have bugs",
		alerts: "BatonHandlerPanics BatonMethodFails BatonMethodIsSlow BatonApplicationLosesWork BatonHasFailedWork",
		edit: func(_ *stage, cfg *server.Config) {
			cfg.HandlerTimeout = 2 * time.Second
			cfg.Mux.Handle("panic", func(*handlers.Tx, []byte) ([]byte, error) { panic("a bug") })
			cfg.Mux.Handle("hang", func(tx *handlers.Tx, _ []byte) ([]byte, error) {
				<-tx.Context().Done()
				return nil, context.Cause(tx.Context())
			})
			cfg.Mux.Handle("remind", func(tx *handlers.Tx, _ []byte) ([]byte, error) { return nil, tx.SetAlarm("now", time.Now(), nil) })
			cfg.Mux.OnAlarm(func(*handlers.Tx, string, []byte) error { return errors.New("a bug") })
		},
		cause: func(s *stage) {
			session := s.openSession(0)
			for _, method := range []string{"panic", "hang", "remind"} {
				_, _ = session.Call(s.ctx, method, nil)
			}
		},
	},
	{
		name: "a rollback meets newer sessions", alerts: "BatonSessionsUnreadable",
		edit: func(_ *stage, cfg *server.Config) {
			cfg.Mux.SetStateVersion(2, func(*handlers.Tx, uint32) error { return nil })
		},
		cause: func(s *stage) {
			s.must(s.openSession(0).Put(s.ctx, "key", nil))
			s.restart(0, func(cfg *server.Config) { cfg.Mux = handlers.KV() })
		},
	},
}

var backupScenes = []scene{
	{
		name: "the target is unmounted", alerts: "BatonBackupIsBehind BatonBackupTargetIsUnreachable", nodes: 3,
		prepare: func(s *stage) { s.backUp() },
		cause: func(s *stage) {
			s.must(os.Rename(filepath.Join(s.dir, "backups"), filepath.Join(s.dir, "unmounted")))
			s.must(s.openSession(0).Put(s.ctx, "key", nil))
		},
	},
	{
		name: "files of the backup are lost", alerts: "BatonBackupHasGap", prepare: func(s *stage) { s.backUp() },
		cause: func(s *stage) {
			files, err := filepath.Glob(filepath.Join(s.dir, "backups", "baton-chain.*"))
			s.must(err)
			for _, file := range files {
				s.must(os.Remove(file))
			}
			s.restart(0, func(*server.Config) {}) // a new leader checks the files
		},
	},
	{
		name: "the data directory is copied", alerts: "BatonBackupIsPaused", prepare: func(s *stage) { s.backUp() },
		cause: func(s *stage) {
			s.Kill(0)
			clone := filepath.Join(s.Dir, "clone")
			s.must(os.CopyFS(clone, os.DirFS(filepath.Join(s.Dir, s.Name(0)))))
			s.restart(0, func(cfg *server.Config) { cfg.Data = clone })
		},
	},
}

const week = 7 * 24 * time.Hour

var siteScenes = []scene{
	{
		name: "the token is revoked", alerts: "BatonSiteIsRefused",
		prepare: func(s *stage) { s.must(s.logIn(s.site(admin.TokenLimits{}), 1)) },
		cause: func(s *stage) {
			site := s.site(admin.TokenLimits{})
			s.must(site.Load(s.ctx, "1"))
			s.must(s.admin.RevokeAPIToken(s.ctx, "shop"))
			for range 10 {
				_, _ = site.Load(s.ctx, "1")
			}
		},
	},
	{
		name: "users fill the quota", alerts: "BatonTokenQuotaIsFull",
		prepare: func(s *stage) { s.visit(s.site(admin.TokenLimits{Sessions: 10}), 10) },
		cause: func(s *stage) {
			site := s.site(admin.TokenLimits{})
			for user := range 9 {
				s.must(s.logIn(site, user))
			}
		},
	},
	{
		name: "the ends are near", alerts: "BatonCertificateEnds BatonTokenEnds BatonOperatorEnds",
		edit: func(s *stage, cfg *server.Config) {
			cfg.Web.CertFile, cfg.Web.KeyFile = rig.WriteCertificate(s.t, s.dir, time.Now().Add(10*week))
		},
		cause: func(s *stage) {
			rig.WriteCertificate(s.t, s.dir, time.Now().Add(week))
			s.must(s.admin.CreateAPIToken(s.ctx, admin.APITokenRequest{Name: "shop", Life: week}))
			s.must(s.admin.CreateOperator(s.ctx, admin.OperatorRequest{Name: "ada", Role: pki.RoleAdmin, Life: week, Out: s.t.TempDir()}))
		},
	},
}
