package monitor

var (
	metricApps    = newMetricDesc("apps_connected", "Apps that are connected to this node.")
	metricAppRuns = newMetricDesc(
		"app_runs_total",
		"Runs of handlers and tasks in apps: ok, failed, missed by the app's cache, lost with the app, crashed for good, or postponed because no app was connected.",
		"outcome",
	)
	metricRooms   = newMetricDesc("app_rooms", "Sessions of this node whose memory, ticks or signal handlers an app runs now.")
	metricUnsaved = newMetricDesc(
		"app_rooms_unsaved_total",
		"Planned stops of such sessions at which the app failed to commit its memory.",
	)
	metricMemoryLosses = newMetricDesc("app_memory_losses_total", "Memories of sessions that were lost with unsaved changes.", "reason")
)

// collectApps reports the apps of a node that has a web port.
func (src *Sources) collectApps(to sink) {
	if src.Apps == nil {
		return
	}
	s := src.Apps()
	to.gauge(metricApps, float64(s.Connected))
	to.gauge(metricRooms, float64(s.Rooms))
	to.counter(metricUnsaved, s.Unsaved)
	for reason, n := range s.MemoryLosses {
		to.counter(metricMemoryLosses, n, reason)
	}
	to.counter(metricAppRuns, s.OK, "ok")
	to.counter(metricAppRuns, s.Failed, "failed")
	to.counter(metricAppRuns, s.Missed, "missed")
	to.counter(metricAppRuns, s.Lost, "lost")
	to.counter(metricAppRuns, s.Crashed, "crashed")
	to.counter(metricAppRuns, s.Postponed, "postponed")
}
