package monitor

import "github.com/baton-cluster/baton/store/state"

var (
	metricBackupAge = newMetricDesc(
		"backup_unarchived_age_seconds",
		"Age of the oldest write that the continuous backup cannot restore yet, 0 if none. Take the maximum over the nodes.",
	)
	metricBackupGaps        = newMetricDesc("backup_gaps_total", "Gaps in the continuous backup of this node's cell.")
	metricBackupUnreachable = newMetricDesc(
		"backup_target_unreachable",
		"1 while this node could not write the continuous backup if it were the leader, else 0.",
	)
	metricBackupPaused = newMetricDesc(
		"backup_paused",
		"1 while the continuous backup waits for an operator, after a lock-out, a clone or a rollback, else 0.",
	)
	metricBackupFailures = newMetricDesc(
		"backup_failures_total",
		"Failed attempts of this node, as leader, to write a backup or to delete old backups.",
	)
	metricBackupLast = newMetricDesc(
		"backup_last_success_timestamp_seconds",
		"The newest moment that this node knows to be in a backup, 0 if none.",
	)
)

func (src *Sources) collectBackups(to sink) {
	b := src.Backups()
	to.gauge(metricBackupAge, float64(b.UnarchivedUS)/1e6)
	to.counter(metricBackupGaps, b.Gaps)
	to.gauge(metricBackupUnreachable, float64(len(b.Unreachable)))
	src.View(func(st *state.Reader) {
		to.gauge(metricBackupPaused, asFloat(b.Halted || st.BackupPolicy().GetPause() != nil))
	})
	to.counter(metricBackupFailures, b.Failures)
	to.gauge(metricBackupLast, float64(max(b.Last.Unix(), 0)))
}
