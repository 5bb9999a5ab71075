package monitor

import (
	"maps"
	"time"
)

// RedisSource has the counters of a Redis port.
type RedisSource interface {
	ClientCount() int
	ClientsRefused() uint64
	CommandCounts() (all, failed uint64)
	Refusals(since time.Time) map[string]uint64
	TotalPacingDelay() time.Duration
}

var (
	metricRedisMany        = newMetricDesc("redis_refused_total", "Redis connections that were refused because there were too many.")
	metricRedisUnsupported = newMetricDesc(
		"redis_unsupported_total",
		"Commands that Redis would run, but the node or an agent has refused, by the missing command or function, or the limit.",
		"name",
	)
	metricRedisPaced = newMetricDesc(
		"redis_paced_seconds_total",
		"How long Redis requests were delayed, because their user was ahead of its share while others wrote.",
	)
	metricRedisCommands = newMetricDesc("redis_commands_total", "Commands of Redis clients.")
	metricRedisFailed   = newMetricDesc(
		"redis_failures_total",
		"Commands of Redis clients that the node or the cluster refused, or whose outcome is unknown.",
	)
)

func (src *Sources) collectRedis(to sink) {
	if src.Redis == nil {
		return
	}
	to.counter(metricRedisMany, src.Redis.ClientsRefused())
	refusals := map[string]uint64{"limit:work": 0} // so that the metric exists before the first refusal
	maps.Copy(refusals, src.Redis.Refusals(time.Time{}))
	for name, count := range refusals {
		to.counter(metricRedisUnsupported, count, name)
	}
	to.counter(metricRedisPaced, uint64(src.Redis.TotalPacingDelay().Seconds()))
	all, failed := src.Redis.CommandCounts()
	to.gauge(metricGatewayConns, float64(src.Redis.ClientCount()), "redis")
	to.counter(metricRedisCommands, all)
	to.counter(metricRedisFailed, failed)
}
