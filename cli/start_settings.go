package cli

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/baton-cluster/baton/admin"
)

const firstValuesHelp = "give a new cluster a setting, as `NAME=VALUE` of baton settings set; may be repeated. An existing cluster\ntakes only backups, if it has none"

// firstValueNames are the settings that a node's configuration can carry, beside the access rules.
var firstValueNames = []string{
	"redis-budget", "disk-budget", "lease", "identity-sessions", "identity-bytes", "address-bytes",
	"target-voters", "replace-dead-after", "spread", "sleep-after", "handler-timeout", "user-rate", "confirmed-reads",
	"backup-to", "backup-endpoint", "backup-encrypt-to", "backup-interval", "backup-retain",
}

// applyFirstValues copies the values of --set to the fields of s.
func (s *startFlags) applyFirstValues() error {
	args := splitSettings(s.firstValues)
	c, err := parseSettings(args, admin.Limits{})
	if err != nil {
		return err
	}
	for _, arg := range args {
		switch name, _ := cutSetting(arg); {
		case name == "identity-sessions":
			s.quotas.IdentitySessions = &c.limits.Identity.Sessions
		case name == "identity-bytes":
			s.quotas.IdentityBytes = &c.limits.Identity.Bytes
		case name == "address-bytes":
			s.quotas.AddressBytes = c.limits.AddressBytes
		case !slices.Contains(firstValueNames, name) && c.limits.Access[name] == "":
			return fmt.Errorf("%s can only be set while the cluster runs: use `baton settings set`", name)
		}
	}
	s.access, err = loadAccess(c.limits.Access)
	if errors.Is(err, errNoKeyFile) && !s.mayFoundCluster() {
		s.warnings = append(s.warnings, "the key file of --set auth cannot be read; the node follows the cluster's setting")
		delete(c.limits.Access, "auth")
		s.access, err = loadAccess(c.limits.Access)
	}
	if err != nil {
		return err
	}
	s.tuning = c.limits.Tuning
	s.redisBudget = c.limits.RedisBudget
	s.diskBudget = c.limits.DiskBudget
	s.lease = time.Duration(c.limits.LeaseUS) * time.Microsecond
	return s.setFirstBackups(c.backup)
}

// mayFoundCluster reports whether this start may begin a new cluster.
func (s *startFlags) mayFoundCluster() bool {
	return !hasNodeData(s.data) && (s.init || s.expect > 0) && cmp.Or(s.cell, "first") == "first"
}
