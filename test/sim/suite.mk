CHECK += check-sim check-seeds
BENCHMARKS += sim-scale

CELLS ?= 1,3,10,30

SIMTEST = $(GOTEST) -count=1 -timeout 2h

# Tests that have nothing but their seeds. make search runs them.
SIM_RANDOM = ^Test(Sim|CellsGrowAndShrink|CellIsRestored|(Streams|Workflows)ThroughEachFault|ZonesOf.*)$$
SIM_TABLES = ^Test(ServiceDuringEach.*|DamagedVoter)$$

.PHONY: sim-scenes
sim-scenes: ## the simulation's fixed tests at their full length
	$(SIMTEST) -skip '$(SIM_RANDOM)|$(SIM_TABLES)' ./test/sim

.PHONY: sim-rows
sim-rows: ## the fixed rows of the simulation's tables
	$(SIMTEST) -run '$(SIM_TABLES)' ./test/sim

.PHONY: sim-tables
sim-tables: ## all rows of the simulation's tables: blocked, lossy and slow links, and damaged files
	BATON_SIM_ALL_ROWS=1 $(SIMTEST) -v -run '$(SIM_TABLES)' ./test/sim

.PHONY: sim-scale
sim-scale: ## idle cost and roster traffic of simulated clusters of CELLS=1,3,10,30 cells; minutes
	BATON_SIM_CELLS=$(CELLS) $(SIMTEST) -v -run TestCellsAtScale ./test/sim

.PHONY: check-seeds
check-seeds: export BATON_SIM_SEEDS = 1
check-seeds: ## one fixed seed of the simulation's random faults, and of a cell's restore
	BATON_SIM_GRADE=light BATON_SIM_HOURS=0.1 $(SIMTEST) -run '^Test(Seed|CellIsRestored)$$' ./test/sim
	BATON_SIM_GRADE=whole BATON_SIM_HOURS=0.025 $(SIMTEST) -run '^TestSeed$$' ./test/sim

.PHONY: check-sim
check-sim: ## the simulation's short tests
	BATON_SIM_SEEDS= $(SIMTEST) -short -skip '$(SIM_TABLES)' ./test/sim
