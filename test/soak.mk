# The suites of make soak. The parts of a suite share one rig, which make builds and installs once for all of them.
# A new scenario joins a suite.
#
# NAME.minutes is a suite's time limit. The limits of SOAK add up to at most two and a half hours. That is too little for two
# cores of 2 GHz, on which the suites need about ten hours of processor time; SLOWDOWN=6 multiplies the limits.
# NAME.needs lists what a suite cannot install; see test/soak.sh.

SOAK      := soak-go race-others soak-sim mutants soak-jepsen soak-sdk soak-web soak-operations test-disk soak-install
LONG_RUNS := test-capacity test-replies test-endurance

.PHONY: soak
soak: ## before a release: the long suites, for hours; on two cores, add SLOWDOWN=6
	@MAKE='$(MAKE)' test/soak.sh $(foreach suite,$(SOAK),'$(suite) $(or $($(suite).minutes),0) $($(suite).needs)')

.PHONY: list-weekly
list-weekly:
	@echo $(SOAK) $(LONG_RUNS)

.PHONY: soak-go
soak-go.minutes = 17
soak-go: test-long fuzz-smoke ## the long Go tests, and fuzzing

race-others.minutes = 12
race-others.needs = cc

# These parts have no deadlines in real time, and most use one processor, so two run at a time.
.PHONY: soak-sim
soak-sim.minutes = 18
soak-sim: ## all that runs in virtual time: the simulation, the explorer and the matrix
	$(MAKE) -j2 -O SEEDS=$(SEEDS) test-blockages sim-others sim-streams sim-workflows sim-cells sim-archive sim-damage test-zones matrix sim explore

mutants.minutes = 15

.PHONY: soak-jepsen
soak-jepsen.minutes = 18
soak-jepsen.needs = node npm
soak-jepsen: jepsen-long jepsen-cells mutants-jepsen ## jepsen-lite on one cell, on three, and on planted faults

.PHONY: soak-sdk
soak-sdk.minutes = 18
soak-sdk.needs = node npm python3 curl
soak-sdk: test-paths test-tutorials ## both SDKs, their adapters and the tutorials, on real nodes
soak-sdk: test-sdk-slow test-sdk-streams test-page-histories test-ai-differential test-yjs-scripts
soak-sdk: test-python test-python-streams test-langgraph-long

.PHONY: soak-web
soak-web.minutes = 12
soak-web.needs = node npm
soak-web: test-web test-web-streams test-game test-chat test-yjs test-react test-proxies ## pages in real browsers

.PHONY: soak-operations
soak-operations.minutes = 15
soak-operations.needs = git node npm python3
soak-operations: test-upgrade test-backup test-export test-erasure ## upgrades, backups, erasure, monitoring, Redis clients and quotas
soak-operations: test-prometheus test-traces test-redis test-quotas

test-disk.minutes = 18
test-disk.needs = mounts

.PHONY: soak-install
soak-install.minutes = 7
soak-install.needs = root ip apt-get node npm
soak-install: test-install test-helm test-lines ## what needs root: the release's packages, its Helm chart, and clients on bad lines

test-capacity.minutes = 120
test-capacity.needs = linux

test-replies.minutes = 20
test-replies.needs = linux

test-endurance.minutes = 100
test-endurance.needs = linux node npm
