package cli

import (
	"errors"
	"fmt"
	"time"

	"github.com/spf13/pflag"

	"github.com/baton-cluster/baton/server"
)

// A retired flag is a flag of the former release that "start" no longer needs. It is still accepted, so that the command
// lines, variables, files and Helm charts of that release start a node. It is hidden, and causes a warning.

// retiredFlags has the warning for each retired flag, which follows the flag's name.
var retiredFlags = []struct{ name, warning string }{
	{"auth-expire", "has no effect, because JSON Web Tokens always expire: remove it"},
	{"backup-every", "only changes the defaults of --backup-interval and --backup-retain: use these instead"},
	{"backup-keep", "only changes the default of --backup-retain: use that instead"},
	{"backup-timeout", "has no effect, because backups are continuous: remove it"},
	{"tune-scheduler", "has no effect: remove it"},
}

func (s *startFlags) addRetiredFlags(f *pflag.FlagSet) {
	f.Bool("auth-expire", false, "")
	f.DurationVar(&s.backup.every, "backup-every", time.Hour, "")
	f.IntVar(&s.backup.keep, "backup-keep", 24, "")
	f.Duration("backup-timeout", 0, "")
	f.Bool("tune-scheduler", false, "")
	for _, flag := range retiredFlags {
		f.Lookup(flag.name).Hidden = true
	}
}

// retiredFlagWarnings returns a warning for each retired flag that was set.
func retiredFlagWarnings(f *pflag.FlagSet) (warnings []string) {
	for _, flag := range retiredFlags {
		if f.Changed(flag.name) {
			warnings = append(warnings, fmt.Sprintf("--%s %s", flag.name, flag.warning))
		}
	}
	return warnings
}

// applyRetired derives an unset interval and an unset retention from --backup-every and --backup-keep, as release 0.3
// does. Ignoring these flags could delete backups earlier than they ask for: "--backup-every 24h --backup-keep 30" means
// 30 days, and the default is seven.
func (b *backupFlags) applyRetired(backups *server.Backups) error {
	switch {
	case b.every < time.Second:
		return errors.New("--backup-every must be at least 1s")
	case b.keep == 0:
		return errors.New("--backup-keep must be at least 1, or negative to keep all backups")
	}
	if backups.Interval == 0 {
		backups.Interval = min(server.BackupIntervalDefault, b.every)
	}
	switch {
	case backups.Retain != 0:
	case b.keep < 0 || time.Duration(b.keep) > server.BackupRetainMax/b.every:
		backups.Retain = -1 // for ever
	default:
		backups.Retain = max(server.BackupRetainDefault, time.Duration(b.keep)*b.every)
	}
	return nil
}
