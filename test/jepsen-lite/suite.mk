CHECK += check-jepsen

DURATION ?= 60s
JEPSEN   ?=

.PHONY: jepsen
jepsen: ## partitions and kills on real nodes; DURATION=60s JEPSEN="--seed 7"
	@$(MAKE) --no-print-directory sdk || echo 'The TypeScript SDK could not be built. The run goes on.'
	cd test/jepsen-lite && $(GO) run . -duration $(DURATION) $(JEPSEN)

.PHONY: check-jepsen
check-jepsen: ## make jepsen for half a minute, with a fixed seed
	$(MAKE) jepsen DURATION=30s JEPSEN='--nodes=4 --seed 1'
