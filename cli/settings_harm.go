package cli

import (
	"context"
	"errors"
	"fmt"

	"github.com/baton-cluster/baton/admin"
)

// Below these sizes, a budget and a limit for one user or session leave no room for ordinary writes.
const (
	usableBudgetMin = 1 << 20
	usableQuotaMin  = 16 << 10
)

// checkHarmless returns a usageError if a change of the settings now would stop writes or delete backups at once.
func checkHarmless(ctx context.Context, a *admin.Client, c settingsChange, now clusterSettings) error {
	if c.limits.DiskBudget != 0 || c.limits.RedisBudget != 0 { // a budget applies to each cell
		st, err := a.Status(ctx)
		if err != nil {
			return err
		}
		now.RedisBudget.Used = st.RedisBudget.Used
		for _, cell := range st.Cells {
			now.DiskBudget.Used = max(now.DiskBudget.Used, cell.DiskBudget.Used)
		}
	}
	harm := findHarm(c, now)
	if changesUserClaim(c.limits.Access, now.Access) {
		revocations, err := a.Revocations(ctx, admin.RevocationKey{})
		if err != nil {
			return err
		}
		if len(revocations) > 0 {
			harm = errors.Join(harm, errors.New("auth-user-claim renames all users, which voids their revocations"))
		}
	}
	if harm != nil {
		return usageError{fmt.Errorf("nothing was changed, because %w: add --force if you mean it", harm), "baton settings set"}
	}
	return nil
}

func changesUserClaim(change, now admin.AccessRules) bool {
	claimOf := func(rules admin.AccessRules) string {
		if claim := rules["auth-user-claim"]; claim != "" && claim != "none" {
			return claim
		}
		return "sub"
	}
	return change["auth-user-claim"] != "" && claimOf(change) != claimOf(now)
}

func findHarm(c settingsChange, now clusterSettings) error {
	var errs []error
	check := func(name string, next, limit, needed uint64) { // a limit of 0 is none
		if next != 0 && next < needed && (next < limit || limit == 0) {
			errs = append(errs, fmt.Errorf("%s below %s stops writes", name, formatSize(needed)))
		}
	}
	l := c.limits
	check("disk-budget", l.DiskBudget, now.DiskBudget.Limit, max(now.DiskBudget.Used/9*10, usableBudgetMin))
	check("redis-budget", l.RedisBudget, now.RedisBudget.Limit, max(now.RedisBudget.Used/9*10, usableBudgetMin))
	check("session-items", l.SessionItems, now.SessionItems, usableQuotaMin)
	if l.Identity != nil {
		check("identity-bytes", l.Identity.Bytes, now.Identity.Bytes, usableQuotaMin)
		check("address-bytes", *l.AddressBytes, now.AddressBytes, usableQuotaMin)
	}
	for _, q := range now.Keys {
		if l.Keys != nil && l.Keys.Prefix == q.Prefix {
			check("~"+q.Prefix+"*", l.Keys.Limit, q.Limit, q.Used)
		}
	}
	hasBackups := now.Backup.Target != "" || now.Backup.Paused != nil
	if us, old := c.backup.RetainUS, now.Backup.RetainUS; hasBackups && us != nil && *us != 0 && (*us < old || old == 0) {
		errs = append(errs, fmt.Errorf("backup-retain deletes the backups that are older than %s", formatRetention(*us)))
	}
	return errors.Join(errs...)
}
