CHECK += check-jepsen
SOAK += jepsen-long jepsen-cells

DURATION ?= 60s
JEPSEN   ?=

.PHONY: jepsen
jepsen: sdk ## processes, faults, recorded histories, checkers, for DURATION=60s; flags in JEPSEN="--seed 7 --report r.html --namespaces"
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
