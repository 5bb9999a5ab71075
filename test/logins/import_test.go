package logins

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"net"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"golang.org/x/sync/errgroup"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/backend"
	"github.com/baton-cluster/baton/test/rig"
)

// crowdSize returns the number of logins that a test imports or watches.
func crowdSize() int {
	if testing.Short() {
		return 30
	}
	return 10_000
}

func forEach(t *testing.T, n int, do func(i int) error) {
	t.Helper()
	var all errgroup.Group
	all.SetLimit(8)
	for i := range n {
		all.Go(func() error { return do(i) })
	}
	rig.Must(t, all.Wait())
}

// logInAll returns the browsers of the users "user0", "user1" and so on, who have also run the given steps.
func (s *site) logInAll(t *testing.T, n int, steps ...string) []browser {
	browsers := make([]browser, n)
	forEach(t, n, func(i int) error {
		browsers[i] = browser{t: t, site: s}
		r := browsers[i].fetch(append([]string{"renew", fmt.Sprint("put user user", i), "put tab 1"}, steps...)...)
		if r.err == nil {
			browsers[i].accept(r)
		}
		return r.err
	})
	return browsers
}

// startRedis returns the address of a new server.
func startRedis(t *testing.T) string {
	program, err := exec.LookPath("../redis/.redis/bin/redis-server")
	if err != nil {
		program, err = exec.LookPath("redis-server")
	}
	if testing.Short() || err != nil {
		t.Skip("make test-logins installs Redis, and runs this test")
	}
	addr := rig.FreeAddr(t)
	host, port, _ := net.SplitHostPort(addr)
	server := exec.Command(program, "--bind", host, "--port", port, "--save", "")
	rig.Must(t, server.Start())
	t.Cleanup(func() { // after the end of the sites, which fail if they lose their Redis
		_ = server.Process.Kill()
		_ = server.Wait()
	})
	awaitListener(t, addr)
	return addr
}

func TestImport(t *testing.T) {
	t.Parallel()
	c := startCluster(t)
	addCell(t, c)
	client, cfg := newClient(t, c, admin.APITokenRequest{Name: "site", Prefix: "login:"})
	t.Run("after an interruption", func(t *testing.T) { testInterruptedImport(t, client) })
	t.Run("the options of scs", func(t *testing.T) { testSCSSource(t, client) })
	t.Run("the decodings of scs", func(t *testing.T) { testSCSDecoding(t, client) })
	for name, setSource := range map[string]func(*testing.T, *settings){
		"scs-memory":      func(*testing.T, *settings) {},
		"express-memory":  func(*testing.T, *settings) {},
		"express-redis":   func(t *testing.T, s *settings) { s.Redis = startRedis(t) },
		"django-database": func(t *testing.T, s *settings) { s.Database = filepath.Join(t.TempDir(), "sessions") },
		"django-redis":    func(t *testing.T, s *settings) { s.Redis = startRedis(t) },
		"django-cached": func(t *testing.T, s *settings) {
			s.Redis = startRedis(t)
			s.Database = filepath.Join(t.TempDir(), "sessions")
		},
		"django-django-redis": func(t *testing.T, s *settings) {
			s.Redis = startRedis(t)
			s.UsesDjangoRedis = true
		},
	} {
		library, _, _ := strings.Cut(name, "-")
		if start := availableLibraries()[library]; start != nil {
			t.Run(name, func(t *testing.T) {
				cfg := cfg
				cfg.Site = name
				setSource(t, &cfg)
				size := min(crowdSize(), 600) // several groups of logins
				if slices.Contains([]string{"scs-memory", "express-redis", "django-redis"}, name) {
					size = crowdSize()
				}
				m := startMove(t, c, start, cfg, size)
				m.moveIn(t)
				m.moveBack(t)
			})
		}
	}
}

func testInterruptedImport(t *testing.T, client *backend.Client) {
	const count = 600
	logins, err := client.Logins("interrupted")
	rig.Must(t, err)
	errSource := errors.New("the source has failed")
	importUpTo := func(end int) (int, error) {
		return logins.Import(rig.Context(t), func(yield func(backend.ImportedLogin, error) bool) {
			for i := range end {
				if !yield(backend.ImportedLogin{CookieHash: sha256.Sum256(fmt.Append(nil, i)), User: "ada", Value: []byte("1")}, nil) {
					return
				}
			}
			if end < count && end > 0 {
				yield(backend.ImportedLogin{}, errSource)
			}
		})
	}
	if _, err := importUpTo(count / 2); !errors.Is(err, errSource) {
		t.Fatalf("an import from a source that fails: %v", err)
	}
	imported, err := importUpTo(count)
	rig.Must(t, err)
	if _, err := importUpTo(0); baton.CodeOf(err) != baton.CodeBadRequest {
		t.Errorf("an import from an empty source: %v", err)
	}
	if ended, err := logins.EndAll(rig.Context(t), "ada", ""); ended != count || imported != count {
		t.Errorf("%d logins were imported, and %d were stored: %v", imported, ended, err)
	}
}
