package monitor

var (
	metricHTTPRequests = newMetricDesc(
		"http_requests_total",
		"Requests to the HTTP API that have ended, by route and error code.",
		"route",
		"code",
	)
	metricHTTPPending = newMetricDesc("http_requests_pending", "Requests to the HTTP API that run now, without event streams.")
	metricHTTPStreams = newMetricDesc("http_streams", "Event streams of the HTTP API that are open now.")
	metricHTTPGaps    = newMetricDesc(
		"http_stream_gaps_total",
		"Gap events that were sent, because a client was behind the history of pushes.",
	)
)

// collectHTTP reports the HTTP API, if the node has a web port.
func (src *Sources) collectHTTP(to sink) {
	if src.HTTP == nil {
		return
	}
	stats := src.HTTP()
	for outcome, n := range stats.Requests {
		to.counter(metricHTTPRequests, n, outcome.Route, outcome.Code.Label())
	}
	to.gauge(metricHTTPPending, float64(stats.Pending))
	to.gauge(metricHTTPStreams, float64(stats.Streams))
	to.counter(metricHTTPGaps, stats.Gaps)
}
