package operator

import (
	"maps"
	"slices"
	"time"

	"github.com/baton-cluster/baton/admin"
)

// At feature level 1, each leader writes full backups as its own settings say.

// addScheduleStatus is addBackupStatus for such backups.
func addScheduleStatus(sum, cell admin.BackupStatus) admin.BackupStatus {
	if cell.Target != "" && sum.Error == "" && (sum.Target == "" || cell.Error != "" || cell.Last.Before(sum.Last)) {
		return cell
	}
	return sum
}

// mergeScheduleStatus combines the nodes' views of the scheduled backups, which are in reports by
// node id. It returns the zero value if no node has a schedule.
func mergeScheduleStatus(reports map[string]nodeReport, leader string) (out admin.BackupStatus) {
	var last time.Time
	var failures uint64
	var encrypted, plain bool
	for _, id := range slices.Sorted(maps.Keys(reports)) {
		b := reports[id].Backup
		if b.Target != "" && (out.Target == "" || id == leader) {
			out = b
		}
		if b.Last.After(last) {
			last = b.Last
		}
		failures += b.Failures
		encrypted, plain = encrypted || b.Encrypted, plain || b.Target != "" && !b.Encrypted
	}
	led, responded := reports[leader]
	out.Last, out.Failures, out.Error = last, failures, led.Backup.Error
	out.Encrypted = encrypted && !plain
	if encrypted && plain && out.Error == "" {
		out.Error = "only some nodes encrypt: start every node with --backup-encrypt-to"
	}
	if responded && out.Target != "" && led.Backup.Target == "" {
		out.Error = "the leader has no schedule: start every node with --backup-to"
	}
	return out
}
