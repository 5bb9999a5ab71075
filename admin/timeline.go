package admin

// TopStepsMax bounds TopRequest.Steps.
const TopStepsMax = 120

// LoadStep describes the handlers of all methods in one part of Top's window. The figures are
// estimates: the runs of a node's interval of 10 seconds are spread evenly over that interval.
type LoadStep struct {
	CallsPerS    float64 `json:"calls_per_s"`
	ErrorsPerS   float64 `json:"errors_per_s"`
	RefusalsPerS float64 `json:"refusals_per_s"` // see Top.Refusals
	// LatencyUS is as in MethodStats. It leaves out tasks, which are meant to be slow.
	LatencyUS Quantiles `json:"latency_us"`
}
