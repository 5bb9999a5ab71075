.PHONY: test-traces
test-traces: ## a real OpenTelemetry Collector, which this builds, receives a whole trace from three nodes
	cd test/traces/collector && $(GO) build -o ../../../bin/otelcol .
	BATON_COLLECTOR="$(CURDIR)/bin/otelcol" $(GO) test -count=1 -v -timeout 5m ./test/traces
