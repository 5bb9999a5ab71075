CHECK += check-jepsen

DURATION ?= 60s
JEPSEN   ?=

.PHONY: jepsen
jepsen: ## partitions and kills on real nodes; DURATION=60s JEPSEN="--seed 7"
	@$(MAKE) --no-print-directory sdk || echo 'The TypeScript SDK could not be built. The run goes on.'
	cd test/jepsen-lite && $(GO) run . -duration $(DURATION) $(JEPSEN)

.PHONY: jepsen-long
jepsen-long: ## make jepsen for five minutes, and for one with a network for each node
	$(MAKE) jepsen DURATION=300s JEPSEN=--nodes=4
	cd test/jepsen-lite && $(GO) run . -duration 60s --namespaces

.PHONY: jepsen-cells
jepsen-cells: sdk ## the same load while a cluster grows to three cells and shrinks back, with faults aimed at the handoffs
	cd test/jepsen-lite && $(GO) run . -cells 3 $(JEPSEN)

.PHONY: check-jepsen
check-jepsen: sdk ## make jepsen for half a minute, with a fixed seed
	cd test/jepsen-lite && $(GO) run . -duration 30s --nodes=4 --seed 1
