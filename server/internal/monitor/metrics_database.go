package monitor

var (
	metricDatabase = newMetricDesc("database_bytes", "Size of the database's files.")
	metricDebt     = newMetricDesc("database_compaction_debt_bytes", "Estimate of the bytes that compactions have yet to rewrite.")
	metricCache    = newMetricDesc(
		"database_cache_bytes",
		"Memory of the cached blocks of the database's files, and its limit.",
		"what",
	)
	metricCacheLookups = newMetricDesc(
		"database_cache_lookups_total",
		"Lookups of blocks in the cache, by outcome: hit or miss.",
		"outcome",
	)
	metricSummaries = newMetricDesc(
		"login_summary_bytes",
		"Memory of the summaries by which the node replaces logins without reading them, and its limit.",
		"what",
	)
	metricSummaryLookups = newMetricDesc(
		"login_summary_lookups_total",
		"Saves that replace a login's value, by outcome: hit, or miss if the login had to be read.",
		"outcome",
	)
	metricWriteBacks = newMetricDesc("database_write_backs_total", "Batches of changed rows that were written to the database's files.")
	metricStalls     = newMetricDesc(
		"database_stalls_total",
		"How often the node had to wait with the next entry, because write-backs or compactions lagged.",
	)
	metricSnapshot = newMetricDesc(
		"snapshot_bytes",
		"Size of the newest snapshot, which a node that is far behind fetches. It shares its files with the database.",
	)
	metricBacklog = newMetricDesc(
		"snapshot_backlog_bytes",
		"Log that was applied since the newest snapshot, and that a restart would apply again.",
	)
	metricScrubs    = newMetricDesc("scrub_passes_total", "Complete checks of the database's files.")
	metricRepairs   = newMetricDesc("scrub_repairs_total", "How often damaged files of the database were replaced.")
	metricDamage    = newMetricDesc("scrub_damage", "1 while the database has damage that could not be repaired, else 0.")
	metricDiskState = newMetricDesc(
		"disk_state",
		"0 while the disk has room, 1 while it is below the node's reserve, and 2 while it is so full that the node stores and serves nothing.",
	)
	metricReclaims = newMetricDesc(
		"database_reclaims_total",
		"Compactions of the whole database that the node has run to free its disk, or for an erasure.",
	)
	metricErasureLate = newMetricDesc(
		"erasure_overdue",
		"1 while the node's files may hold data that was deleted before the cluster's deadline, else 0.",
	)
)

func (src *Sources) collectDatabase(to sink) {
	db := src.Database()
	to.gauge(metricDatabase, float64(db.DiskBytes))
	to.gauge(metricDebt, float64(db.CompactionDebtBytes))
	to.gauge(metricCache, float64(db.CacheBytes), "used")
	to.gauge(metricCache, float64(db.CacheBytesMax), "limit")
	to.counter(metricCacheLookups, db.CacheHits, "hit")
	to.counter(metricCacheLookups, db.CacheMisses, "miss")
	to.gauge(metricSummaries, float64(db.Summaries.Bytes), "used")
	to.gauge(metricSummaries, float64(db.Summaries.BytesMax), "limit")
	to.counter(metricSummaryLookups, db.Summaries.Hits, "hit")
	to.counter(metricSummaryLookups, db.Summaries.Misses, "miss")
	to.counter(metricWriteBacks, db.WriteBacks)
	to.counter(metricStalls, db.Stalls)
	to.gauge(metricSnapshot, float64(db.Backlog.Snapshot))
	to.gauge(metricBacklog, float64(db.Backlog.Bytes))
	to.counter(metricScrubs, db.Scrub.Passes)
	to.counter(metricRepairs, db.Scrub.Repairs)
	to.gauge(metricDamage, asFloat(db.Scrub.Problem != ""))
	to.gauge(metricDiskState, float64(src.DiskState()))
	to.counter(metricReclaims, db.Reclaim.Compactions)
	to.gauge(metricErasureLate, asFloat(db.Reclaim.Overdue))
}
