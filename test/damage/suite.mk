SOAK += test-damage

.PHONY: test-damage
test-damage: ## each kind of file of a voter is damaged in each way while all nodes crash: in the simulation, then on real processes
	BATON_DAMAGE=1 $(GOTEST) -count=1 -run 'TestDamagedVoter$$' ./test/sim
	$(GOTEST) -count=1 -v ./test/damage
