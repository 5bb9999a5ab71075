MINUTES ?= 20
ENTRIES ?=

# make soak sets MUST_BE_COMPLETE.
.PHONY: search
search: ## all random tests with new seeds, for MINUTES=20; or only ENTRIES='sim|fuzz'
	@$(GO) run ./test/search -minutes $(MINUTES) -only '$(ENTRIES)' $(if $(MUST_BE_COMPLETE),-complete)

.PHONY: fuzz-all
fuzz-all: ## each fuzz target, for ten seconds
	test/search/fuzz.sh

.PHONY: bin/search/sim bin/search/jepsen-lite
bin/search/sim:
	$(GOTEST) -c -o $@ ./test/sim

bin/search/jepsen-lite:
	cd test/jepsen-lite && $(GO) build $(FEWER_GCS) -o ../../bin/search/ . ./node
