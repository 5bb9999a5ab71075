package cli

import (
	"context"
	"io"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/spf13/pflag"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/server"
	"github.com/baton-cluster/baton/server/backup"
	"github.com/baton-cluster/baton/test/rig"
)

func TestSettings(t *testing.T) {
	t.Parallel()
	m, _ := startForCommands(t, newMachine(t), "--init", "--name=n1", "--set=sleep-after=2m,redis-budget=3GiB")
	m.expect(t, exitOK, "settings", "sleep-after        2m0s\n", "3.0 GiB", "spread             on (not set)", "backup-to          none")

	m.expect(t, exitOK, "settings set handler-timeout=none spread=off identity-sessions=5 address-bytes=6GiB ~a=b*=1MiB backup-retain=3d",
		"handler-timeout    none\n", "spread             off\n", "identity-sessions  5\n", "address-bytes      6.0 GiB\n", "~a=b*", "3d")
	m.expect(t, exitRefused, "settings set spread=on lease=1h", "a lease lasts")
	m.expect(t, exitRefused, "settings set identity-sessions=9 sleep-after=1ms", "from 1s to 24h")
	m.expect(t, exitOK, "settings", "spread             off\n", "identity-sessions  5\n", "sleep-after        2m0s\n")
	m.expect(t, exitRefused, "settings set spread=on backup-interval=1h", "from 1s to 1m", "outside the backup policy were changed")
}

func TestFirstValues(t *testing.T) {
	configOf := func(flags string) (server.Config, error) {
		var s startFlags
		f := &pflag.FlagSet{}
		s.addClusterFlags(f)
		s.addAccessFlags(f)
		rig.Must(t, f.Parse(strings.Fields(flags)))
		if err := s.applyFirstValues(); err != nil {
			return server.Config{}, err
		}
		p := &program{console: console{Stderr: io.Discard, Env: machine{}.lookupEnv}}
		return p.buildConfig(context.Background(), s, nil, slog.New(slog.DiscardHandler))
	}

	c, err := configOf("--set lease=1s,disk-budget=1GiB --set backup-to=/a,b --set backup-retain=forever,user-rate=none")
	rig.Must(t, err)
	if c.Lease != time.Second || c.DiskBudget != 1<<30 || c.Backups.To != backup.Folder("/a,b") || c.Backups.Retain >= 0 ||
		c.Tuning != (admin.Tuning{UserRate: -1}) {
		t.Errorf("%+v", c)
	}

	if !c.TuneGC {
		t.Error("`baton start` does not tune the garbage collector")
	}

	for _, wrong := range []string{"spread", "spread=", "spread=maybe", "patience=1", "erase-within=1h", "AGE-SECRET-KEY-1=x"} {
		if _, err := configOf("--set " + wrong); err == nil || strings.Contains(err.Error(), "SECRET") {
			t.Errorf("--set %s: %v", wrong, err)
		}
	}
}

func TestParseSize(t *testing.T) {
	for text, want := range map[string]uint64{
		"200000": 200_000, "8GiB": 8 << 30, "8 GiB": 8 << 30, "1.5kb": 1500, "18446744073709551615": 1<<64 - 1,
		"": 0, "0": 0, "-1": 0, "GiB": 0, "8 parsecs": 0, "1e400": 0, "NaN": 0, "9999999999TiB": 0,
	} {
		if got, err := parseSize(text); got != want || (err == nil) != (want > 0) {
			t.Errorf("%q: %d, %v; want %d", text, got, err, want)
		}
	}
}
