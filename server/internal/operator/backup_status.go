package operator

import (
	"cmp"
	"maps"
	"slices"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/internal/wire"
)

// mergeBackupStatus combines the nodes' views of their cell's backups, which are in reports by node id. Only the leader knows
// of the writes that wait. It returns the zero value if there are no backups.
func mergeBackupStatus(reports map[string]nodeReport, leader string) (out admin.BackupStatus) {
	var failures uint64
	var unreachable []admin.TargetProblem
	var copies []string
	for _, id := range slices.Sorted(maps.Keys(reports)) {
		b := reports[id].Backup
		if b.Continuous && (!out.Continuous || id == leader) {
			out = b
		}
		failures += b.Failures
		unreachable = append(unreachable, b.Unreachable...)
		copies = append(copies, b.Copies...)
	}
	if !out.Continuous {
		return admin.BackupStatus{}
	}
	out.Failures, out.Unreachable, out.Chains = failures, unreachable, reports[leader].Backup.Chains
	out.Copies = copies
	return out
}

// addBackupTrouble makes a cell unhealthy if a lock-out has paused its backups, or if they have not worked for long.
func addBackupTrouble(st *admin.Status, policy *wire.BackupPolicy) {
	if pause := describeBackupPause(policy); pause != nil {
		st.Backup = admin.BackupStatus{Paused: pause}
	}
	st.Healthy = st.Healthy && st.Backup.Trouble() == ""
}

// addBackupStatus adds the backups of a cell to those of other cells. The result describes the cell that is worst off.
func addBackupStatus(sum, cell admin.BackupStatus) admin.BackupStatus {
	if pause := cmp.Or(sum.Paused, cell.Paused); pause != nil {
		return admin.BackupStatus{Paused: pause}
	}
	if !cell.Continuous {
		return sum
	}
	if !sum.Continuous {
		return cell
	}
	if cell.Last.Before(sum.Last) {
		sum.Last = cell.Last
	}
	if cell.First.IsZero() || !sum.First.IsZero() && cell.First.After(sum.First) {
		sum.First = cell.First
	}
	if cell.LastGap.After(sum.LastGap) {
		sum.LastGap = cell.LastGap
	}
	if cell.Halted && !sum.Halted {
		sum.Halted, sum.Error = true, cell.Error
	}
	sum.Error = cmp.Or(sum.Error, cell.Error)
	sum.Encrypted = sum.Encrypted && cell.Encrypted
	sum.AwaitsBase = sum.AwaitsBase || cell.AwaitsBase
	sum.UnarchivedUS = max(sum.UnarchivedUS, cell.UnarchivedUS)
	sum.FailingUS = max(sum.FailingUS, cell.FailingUS)
	sum.ClockStepUS = cmp.Or(sum.ClockStepUS, cell.ClockStepUS)
	sum.Bytes += cell.Bytes
	sum.Losses = slices.Concat(sum.Losses, cell.Losses)
	sum.Failures += cell.Failures
	sum.Gaps += cell.Gaps
	sum.Chains = slices.Concat(sum.Chains, cell.Chains)
	sum.Former = slices.Concat(sum.Former, cell.Former)
	sum.Copies = slices.Concat(sum.Copies, cell.Copies)
	sum.Unreachable = slices.Concat(sum.Unreachable, cell.Unreachable)
	return sum
}
