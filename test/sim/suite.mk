CHECK += check-sim
BENCHMARKS += sim-scale

# New seeds each time, unless they are given; each runs for HOURS. Both grades run
# unless one is named: light for 20 hours in all, whole for 1.
ifndef SEEDS
SEEDS := $(shell for i in 1 2 3 4; do od -An -N3 -tu4 /dev/urandom | tr -d ' '; done | paste -sd,)
endif
HOURS_light ?= 5
HOURS_whole ?= 0.25
GRADE       ?= light whole
CELLS       ?= 1,3,10,30

SIMTEST = $(GOTEST) -count=1 -timeout 1h

# The tests that have a target of their own. make sim-others runs the rest.
SIM_RANDOM    = TestSim
SIM_BLOCKAGES = TestServiceDuringEach(Blockage|Impairment)
SIM_STREAMS   = ^TestStreams
SIM_WORKFLOWS = ^Test(Workflows|Waits)
SIM_CELLS     = TestCellsGrowAndShrink$$|TestCellIsRestored
SIM_ARCHIVE   = TestArchiveReplaysToAnyIndex|TestArchiveOutlastsClocksAndLosses
SIM_ZONES     = TestZonesOf
SIM_DAMAGE    = TestDamagedVoter$$

.PHONY: sim
sim: ## clusters in virtual time under faults drawn from SEEDS="1,5-9", HOURS=… each, GRADE=light|whole
	@set -e; for g in $(GRADE); do case $$g in light) h=$(or $(HOURS),$(HOURS_light));; *) h=$(or $(HOURS),$(HOURS_whole));; esac; \
	  echo "make sim GRADE=$$g SEEDS=$(SEEDS) HOURS=$$h"; \
	  BATON_SIM_GRADE=$$g BATON_SIM_SEEDS=$(SEEDS) BATON_SIM_HOURS=$$h $(GOTEST) -count=1 -v -timeout 3h -run '$(SIM_RANDOM)' ./test/sim 2>&1 | \
	    awk '/^FAIL/ || /^ *--- FAIL/ { bad = 1 } !/^ *=== / && !/--- PASS/ { print; fflush() } END { exit bad }'; \
	done

.PHONY: test-blockages
test-blockages: ## nodes and links are blocked, lossy or slow, in each direction, and all sessions must be served; simulated
	BATON_BLOCKAGES=all $(SIMTEST) -v -run '$(SIM_BLOCKAGES)' ./test/sim

.PHONY: sim-streams
sim-streams: ## streams run to their end after each fault of the simulation, which comes together with moves, and after absences and restores; SEEDS=…
	BATON_SIM_SEEDS=$(SEEDS) $(SIMTEST) -v -run '$(SIM_STREAMS)' ./test/sim

.PHONY: sim-workflows
sim-workflows: ## random workflows through each fault of the simulation, handoffs between cells, and restores of sessions and of the cluster; SEEDS=…
	BATON_SIM_SEEDS=$(SEEDS) $(SIMTEST) -v -run '$(SIM_WORKFLOWS)' ./test/sim

.PHONY: sim-cells
sim-cells: ## one cell grows to three and shrinks back in virtual time, with a fault after each step, and a cell is restored; SEEDS=…
	BATON_SIM_SEEDS=$(SEEDS) $(SIMTEST) -v -run '$(SIM_CELLS)' ./test/sim

.PHONY: sim-archive
sim-archive: ## the continuous backup is restored to random moments, after kills, handoffs, steps of the clocks, and a target that fails and loses files; simulated, SEEDS=…
	BATON_SIM_SEEDS=$(SEEDS) $(SIMTEST) -v -run '$(SIM_ARCHIVE)' ./test/sim

.PHONY: test-zones
test-zones: ## five nodes, and two cells, lose each of three zones under load, before and after all machines are replaced; simulated, SEEDS=…
	BATON_SIM_SEEDS=$(SEEDS) $(SIMTEST) -v -run '$(SIM_ZONES)' ./test/sim

.PHONY: sim-damage
sim-damage: ## each kind of file of a voter is damaged in each way while all nodes crash
	BATON_DAMAGE=1 $(SIMTEST) -run '$(SIM_DAMAGE)' ./test/sim

.PHONY: sim-others
sim-others: ## the simulation's remaining tests, at their full length
	$(SIMTEST) ./test/sim \
	  -skip '$(SIM_RANDOM)|$(SIM_BLOCKAGES)|$(SIM_STREAMS)|$(SIM_WORKFLOWS)|$(SIM_CELLS)|$(SIM_ARCHIVE)|$(SIM_ZONES)|$(SIM_DAMAGE)'

.PHONY: sim-scale
sim-scale: ## idle cost and roster traffic of simulated clusters of CELLS=1,3,10,30 cells; minutes
	BATON_SIM_CELLS=$(CELLS) $(SIMTEST) -v -run TestCellsAtScale ./test/sim

.PHONY: check-sim
check-sim: ## make sim and make sim-cells for a short time, with a fixed seed
	$(MAKE) -O sim sim-cells GRADE='light whole' SEEDS=1 HOURS_light=0.15 HOURS_whole=0.05
