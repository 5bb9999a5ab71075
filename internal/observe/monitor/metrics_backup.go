package monitor

var (
	metricBackupLast     = newMetricDesc("backup_last_success_timestamp_seconds", "Time of the cluster's newest backup that this node has seen at the target, 0 if none.")
	metricBackupInterval = newMetricDesc("backup_interval_seconds", "Time between scheduled backups, 0 if this node has no schedule.")
	metricBackupFailures = newMetricDesc("backup_failures_total", "Failed attempts of this node, as leader, to write a backup or to delete old backups.")
)

func (src *Sources) collectBackups(to sink) {
	b := src.Backups()
	to.gauge(metricBackupLast, float64(max(b.Last.Unix(), 0)))
	to.gauge(metricBackupInterval, float64(b.EveryUS)/1e6)
	to.counter(metricBackupFailures, b.Failures)
}
