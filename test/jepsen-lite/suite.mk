CHECK += check-jepsen
SOAK += jepsen-long jepsen-cells

DURATION ?= 60s
JEPSEN   ?=

.PHONY: jepsen
jepsen: ## partitions, kills and other faults on real nodes, and a verdict, for DURATION=60s; flags in JEPSEN="--seed 7 --namespaces"
	@$(MAKE) --no-print-directory sdk || echo 'The TypeScript SDK could not be built. The run goes on.'
	cd test/jepsen-lite && $(GO) run . -duration $(DURATION) $(JEPSEN)

.PHONY: jepsen-long
jepsen-long: ## make jepsen for five minutes, and for one with a network for each node
	$(MAKE) jepsen DURATION=300s JEPSEN=--nodes=4
	$(MAKE) jepsen DURATION=60s JEPSEN=--namespaces

.PHONY: jepsen-cells
jepsen-cells: sdk ## the same load while a cluster grows to three cells and shrinks back, with faults aimed at the handoffs
	cd test/jepsen-lite && $(GO) run . -cells 3 $(JEPSEN)

.PHONY: check-jepsen
check-jepsen: ## make jepsen for half a minute, with a fixed seed
	$(MAKE) jepsen DURATION=30s JEPSEN='--nodes=4 --seed 1'
