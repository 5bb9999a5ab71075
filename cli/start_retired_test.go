package cli

import (
	"strings"
	"testing"
	"time"

	"github.com/spf13/pflag"

	"github.com/baton-cluster/baton/test/rig"
)

// The retired flags ask for the same backup policy as in release 0.3, and each of them causes a warning.
func TestRetiredFlags(t *testing.T) {
	const day = 24 * time.Hour
	for flags, want := range map[string]struct {
		interval, retain time.Duration
		warnings         int
	}{
		"":                                                   {10 * time.Second, 7 * day, 1},
		"--backup-every=1h --backup-keep=24":                 {10 * time.Second, 7 * day, 3},
		"--backup-every=24h --backup-keep=30":                {10 * time.Second, 30 * day, 3},
		"--backup-every=2s --backup-keep=-1":                 {2 * time.Second, -1, 3},
		"--backup-keep=-1 --backup-retain=3d":                {10 * time.Second, 3 * day, 3},
		"--backup-every=2s --backup-interval=5s":             {5 * time.Second, 7 * day, 3},
		"--backup-timeout=1m --tune-scheduler --auth-expire": {10 * time.Second, 7 * day, 4},
	} {
		var s startFlags
		f := &pflag.FlagSet{}
		s.addRetiredFlags(f)
		rig.Must(t, f.Parse(strings.Fields("--backup-to=d "+flags)))
		got, err := s.backup.config()
		rig.Must(t, err)
		warnings := retiredFlagWarnings(f)
		if got.Interval != want.interval || got.Retain != want.retain || len(warnings) != want.warnings {
			t.Errorf("%q: %+v with the warnings %q, want %+v", flags, got, warnings, want)
		}
	}
}
