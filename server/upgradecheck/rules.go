package upgradecheck

import (
	"context"

	"github.com/baton-cluster/baton/admin"
)

// Source reads a cluster's settings. *admin.Client implements it. The former release must serve all its methods.
type Source interface {
	Status(context.Context) (admin.Status, error)
	Limits(context.Context) (admin.Limits, error)
	BackupPolicy(context.Context) (admin.BackupPolicy, error)
}

// Settings is what a Source has returned.
type Settings struct {
	Status admin.Status
	Limits admin.Limits
	Backup admin.BackupPolicy
}

// Rule is a stricter default that begins with a feature level, and that some clusters must be set up for.
type Rule struct {
	Level uint32
	// Find returns the settings that would fail under the rule. The remedies must work before the upgrade is final.
	Find func(Settings) []Problem
}

// Rules is a list of rules.
type Rules []Rule

// Check returns the settings that would fail if a cluster rose from the given feature level to that of this build.
func (rules Rules) Check(ctx context.Context, from Source, level uint32) (problems []Problem, err error) {
	var s *Settings
	for _, rule := range rules {
		if rule.Level <= level {
			continue
		}
		if s == nil {
			if s, err = readSettings(ctx, from); err != nil {
				return nil, err
			}
		}
		problems = append(problems, rule.Find(*s)...)
	}
	return problems, nil
}

func readSettings(ctx context.Context, from Source) (_ *Settings, err error) {
	var s Settings
	if s.Status, err = from.Status(ctx); err != nil {
		return nil, err
	}
	if s.Limits, err = from.Limits(ctx); err != nil {
		return nil, err
	}
	s.Backup, err = from.BackupPolicy(ctx)
	return &s, err
}
