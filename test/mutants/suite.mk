SOAK += mutants
mutants.needs = node npm python3

.PHONY: mutants mutants-listed mutants-checkers
mutants: mutants-listed mutants-checkers ## the tests on the product with one rule taken out at a time: some layer must notice

mutants-listed: sdk ## the mutants of test/mutants; PIECE=2/3 runs the second of three pieces
	sdk/python/tests/setup.sh
	BATON_MUTANTS=1 BATON_MUTANTS_PIECE=$(PIECE) $(GOTEST) -count=1 -parallel 4 -timeout 8h -run 'TestCaught(OnEveryPath)?$$' -v ./test/mutants

mutants-checkers: sdk ## the mutants that the checkers of the explorer, the demo and jepsen-lite must notice
	BATON_MUTANTS=1 $(GOTEST) -count=1 -timeout 1h -run TestLedgerMutants -v ./test/explore
	BATON_MUTANTS=1 $(GOTEST) -count=1 -timeout 1h -run TestDemoFindsMutants -v ./internal/lab/demo
	cd test/jepsen-lite && BATON_MUTANTS=1 $(GOTEST) -count=1 -timeout 1h -run 'Test(Cell)?Mutants' -v .
