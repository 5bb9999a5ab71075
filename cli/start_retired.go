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

// retiredFlags has the warning for each retired flag, which follows the flag's name. The flags in firstValueNames are
// retired too, and keep their effect.
var retiredFlags = []struct{ name, warning string }{
	{"auth-expire", "has no effect, because JSON Web Tokens always expire: remove it"},
	{"backup-every", "only changes the defaults of the settings backup-interval and backup-retain: use these instead"},
	{"backup-keep", "only changes the default of the setting backup-retain: use that instead"},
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

	f.Var((*sizeFlag)(&s.byteBudget), "byte-budget", "")
	f.Var((*sizeFlag)(&s.diskBudget), "disk-budget", "")
	f.DurationVar(&s.lease, "lease", 0, "")
	f.IntVar(&s.targetVoters, "target-voters", 0, "")
	f.DurationVar(&s.replaceAfter, "replace-dead-after", 0, "")
	f.BoolVar(&s.spread, "spread", true, "")
	f.DurationVar(&s.sleepAfter, "sleep-after", server.SleepAfterDefault, "")
	f.DurationVar(&s.handlerTimeout, "handler-timeout", server.HandlerTimeoutDefault, "")
	f.Var(&s.userRate, "user-rate", "")
	f.BoolVar(&s.confirmedReads, "confirmed-reads", false, "")
	f.StringVar(&s.backup.to, "backup-to", "", "")
	f.StringVar(&s.backup.endpoint, "backup-endpoint", "", "")
	f.StringSliceVar(&s.backup.encryptTo, "backup-encrypt-to", nil, "")
	f.DurationVar(&s.backup.interval, "backup-interval", 0, "")
	f.Var(&s.backup.retain, "backup-retain", "")
	for _, name := range firstValueNames {
		f.Lookup(name).Hidden = true
	}
}

// retiredFlagWarnings returns a warning for each retired flag that was set.
func retiredFlagWarnings(f *pflag.FlagSet) (warnings []string) {
	for _, flag := range retiredFlags {
		if f.Changed(flag.name) {
			warnings = append(warnings, fmt.Sprintf("--%s %s", flag.name, flag.warning))
		}
	}
	for _, name := range firstValueNames {
		if f.Changed(name) {
			warnings = append(warnings, fmt.Sprintf(
				"--%s is retired, because it is a setting of the cluster: replace it with --set %[1]s=VALUE, and see `baton settings`",
				name,
			))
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
