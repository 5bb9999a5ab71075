package cli

import (
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/spf13/pflag"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/backup"
	"github.com/baton-cluster/baton/server"
	"github.com/baton-cluster/baton/test/rig"
)

func TestSettings(t *testing.T) {
	t.Parallel()
	m, _ := startForCommands(t, newMachine(t), "--init", "--name=n1", "--set=identity-bytes=7MiB,sleep-after=2m,redis-budget=3GiB")
	m.expect(t, exitOK, "status --wait-healthy 1m --nodes 1")
	m.expect(
		t,
		exitOK,
		"settings",
		"sleep-after        2m0s\n",
		"3.0 GiB",
		"identity-bytes     7.0 MiB",
		"spread             on (not set)",
		"backup-to          none",
	)

	m.expect(
		t,
		exitOK,
		"settings set handler-timeout=none spread=off identity-sessions=5 address-bytes=6GiB ~a=b*=1MiB backup-retain=3d",
		"handler-timeout    none,",
		"spread             off, was on (not set)\n",
		"identity-sessions  5,",
		"6.0 GiB, was none\n",
		"~a=b*",
		"3d",
	)
	m.expect(t, exitOK, "settings set spread=off", "nothing has changed")
	m.expect(t, exitRefused, "settings set spread=on lease=1h", "a lease lasts")
	m.expect(t, exitRefused, "settings set identity-sessions=9 sleep-after=1ms", "from 1s to 24h")
	m.expect(t, exitOK, "settings", "spread             off\n", "identity-sessions  5\n", "sleep-after        2m0s\n")
	m.expect(t, exitRefused, "settings set spread=on backup-interval=1h", "from 1s to 1m", "outside the backup policy were changed")

	m.expect(t, exitOK, "settings set auth-audience=shop", "auth-audience      shop,")
	m.expect(t, exitUsage, "settings set disk-budget=100", "a unit")
	m.expect(t, exitUsage, "settings set disk-budget=100B", "stops writes", "--force")
	m.expect(t, exitOK, "settings set --force session-items=100B sleep-after=3m")
	m.expect(t, exitOK, "status", "not its own --set, for sleep-after:")

	issuer := httptest.NewServer(http.NotFoundHandler())
	defer issuer.Close()
	m.expect(t, exitOK, "settings set auth="+issuer.URL, "users are refused", "404 Not Found")
	m.expect(t, exitOK, "status", "not healthy: n1: it has no keys of the issuer", "n1 cannot fetch the keys that verify users")
}

func TestFirstValues(t *testing.T) {
	configOf := func(flags string) (server.Config, error) {
		var s startFlags
		f := &pflag.FlagSet{}
		s.addClusterFlags(f)
		rig.Must(t, f.Parse(strings.Fields(flags)))
		if err := s.applyFirstValues(); err != nil {
			return server.Config{}, err
		}
		p := &program{console: console{Stderr: io.Discard, Env: machine{}.lookupEnv}}
		return p.buildConfig(s, nil, slog.New(slog.DiscardHandler))
	}

	c, err := configOf("--set lease=1s,disk-budget=1GiB --set backup-to=/a,b --set backup-retain=forever,user-rate=none")
	rig.Must(t, err)
	if c.Lease != time.Second || c.DiskBudget != 1<<30 || c.Backups.To != backup.Folder("/a,b") || c.Backups.Retain >= 0 ||
		c.Tuning != (admin.Tuning{UserRate: -1}) {
		t.Errorf("%+v", c)
	}

	c, err = configOf("--set auth=/deleted.pem,web-origins=https://a.test,https://b.test")
	if err != nil || len(c.Access) != 1 || c.Access["web-origins"] != "https://a.test,https://b.test" {
		t.Errorf("a node that joins without its key file: %v, %v", c.Access, err)
	}
	if !c.TuneGC {
		t.Error("`baton start` does not tune the garbage collector")
	}

	for _, wrong := range []string{"spread", "spread=", "spread=maybe", "patience=1", "erase-within=1h", "AGE-SECRET-KEY-1=x", "auth-audience=", "auth=SECRET --init"} {
		if _, err := configOf("--set " + wrong); err == nil || strings.Contains(err.Error(), "SECRET") {
			t.Errorf("--set %s: %v", wrong, err)
		}
	}
}

func TestParseSize(t *testing.T) {
	for text, want := range map[string]uint64{
		"200000B": 200_000, "8GiB": 8 << 30, "8 GiB": 8 << 30, "1.5kb": 1500,
		"": 0, "0": 0, "100": 0, "-1": 0, "GiB": 0, "8 parsecs": 0, "1e400": 0, "NaN": 0, "9999999999TiB": 0,
	} {
		if got, err := parseSize(text); got != want || (err == nil) != (want > 0) {
			t.Errorf("%q: %d, %v; want %d", text, got, err, want)
		}
	}
}

func TestHarmfulChanges(t *testing.T) {
	var now clusterSettings
	now.DiskBudget.Used, now.DiskBudget.Limit = 5<<30, 10<<30
	now.Keys = []admin.KeyQuota{{Prefix: "shop:", Used: 2 << 20, Limit: 1 << 30}}
	now.Backup = admin.BackupPolicy{Target: "/backups", RetainUS: (7 * 24 * time.Hour).Microseconds()}
	for arg, isHarmful := range map[string]bool{
		"disk-budget=5GiB": true, "disk-budget=6GiB": false, "~shop:*=1MiB": true, "~shop:*=none": false,
		"identity-bytes=100B": true, "identity-bytes=1MiB": false,
		"backup-retain=3m": true, "backup-retain=90d": false, "backup-retain=forever": false,
	} {
		change, err := parseSettings([]string{arg}, now.Limits)
		rig.Must(t, err)
		if err := findHarm(change, now); (err != nil) != isHarmful {
			t.Errorf("%s: %v", arg, err)
		}
	}
}
