MUTANTS ?= 1
# With OFF=1, each checker runs without its fault, and must pass.
mutants mutants-jepsen: export BATON_MUTANTS_OFF = $(OFF)

.PHONY: mutants
mutants: ## the explorer and the simulation must find each planted fault, or those in MUTANTS=dedup,unsynced
	BATON_MUTANTS=$(MUTANTS) $(GOTEST) -count=1 -timeout 2h -run TestCaught -v ./test/mutants

.PHONY: mutants-jepsen
mutants-jepsen: sdk ## jepsen-lite and the demo must find the planted faults too
	BATON_MUTANTS=$(MUTANTS) $(GOTEST) -count=1 -timeout 1h -run TestDemoFindsMutants -v ./lab/demo
	cd test/jepsen-lite && BATON_MUTANTS=$(MUTANTS) $(GOTEST) -count=1 -timeout 1h -run TestMutants -v .
