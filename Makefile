# Go and make are all that is needed.

GO       ?= go
DURATION ?= 60s
FUZZTIME ?= 10s
BENCH    ?= --op put --clients 64 --duration 10s
PEER     ?=
SESSIONS ?= 1000000
JEPSEN   ?=
MODULES  := . test/jepsen-lite tools
PROTOS   := wire/code.proto wire/log.proto wire/client.proto wire/peer.proto wire/cell.proto wire/gateway.proto
VERSION  ?= dev
LINT     ?= lint
CAPACITY ?=

# With cgo, pebble would compile C. Only the race detector needs it.
export CGO_ENABLED = 0
race race-others: export CGO_ENABLED = 1

.PHONY: help
help: ## show this list
	@echo 'make TARGET'
	@awk -F ':.*## ' '/^[a-z-]+:.*## / { printf "  %-15s %s\n", $$1, $$2 }' $(MAKEFILE_LIST)

.PHONY: build
build: ## build bin/baton
	$(GO) build -ldflags '-X main.version=$(VERSION)' -o bin/baton ./cmd/baton

# A release has the version of the Helm chart, unless VERSION is given.
RELEASE = $(if $(filter dev,$(VERSION)),$(shell sed -n 's/^appVersion: //p' deploy/helm/baton/Chart.yaml),$(VERSION))
# Where targets install the programs that they need.
TOOLS ?= $(CURDIR)/bin/tools

.PHONY: release
release: ## archives, deb, rpm, the npm and Python packages and the Helm chart in dist/, with checksums; installs what it needs
	TOOLS=$(TOOLS) deploy/package/release.sh $(RELEASE)

.PHONY: release-native
release-native: ## only the archive, deb and rpm for this machine
	TOOLS=$(TOOLS) deploy/package/release.sh $(RELEASE) $$($(GO) env GOOS)_$$($(GO) env GOARCH)

.PHONY: demo
demo: build ## three real nodes, live sessions, kills, restarts, and a verdict
	bin/baton demo

.PHONY: example-game
example-game: build sdk ## a multiplayer game in TypeScript on three nodes; needs Node.js
	cd examples/game && npm install --no-fund --no-audit --loglevel=error && ../../bin/baton dev -- node --import tsx main.ts

.PHONY: example-chat chat-page
example-chat: build chat-page ## a chat with the AI SDK's useChat on three nodes, with or without a model; needs Node.js
	cd examples/chat && ../../bin/baton dev -- node --import tsx main.ts

chat-page: sdk
	examples/chat/install.sh

# The limit is for tests that hang. Vet has a target of its own.
GOTEST = $(GO) test -vet=off -timeout 20m

# Packages are tested in the order in which they are named, two at a time: those that take
# longest come first.
LONGEST = ./server ./cluster ./test/sim ./cli ./store

# Packages with goroutines of their own, except those that start whole clusters or take long: see race-others.
CONCURRENT = ./internal/worker ./internal/client ./cluster/group ./internal/gateway/web ./internal/env/gopool ./internal/net/peer ./internal/raft/raftlog ./internal/raft/transport ./membership ./rpcnet/...

# Random tests draw the same in each run here, and something new in make test-long.
test race: export RAPID_SEED = 1

.PHONY: test
test: ## all packages, real clusters included; minutes
	$(GOTEST) -short $(LONGEST) ./...
	cd test/jepsen-lite && $(GOTEST) -short ./...

.PHONY: race
race: export GORACE = suppressions=$(CURDIR)/test/race.supp
race: ## the tests of concurrent packages under the race detector
	$(GOTEST) -short -race $(CONCURRENT)

.PHONY: check
check: build fmt-check vet $(LINT) generate-check test check-web test-sdk race ## what CI runs: also short simulations and fault tests with fixed seeds
	$(MAKE) -j2 -O sim sim-cells GRADE='light whole' SEEDS=1 HOURS_light=0.25 HOURS_whole=0.05
	$(MAKE) jepsen DURATION=30s JEPSEN='--nodes=4 --seed 1'

# Each part also runs alone. A part that fails does not stop the others.
SOAK = mutants test-long test-paths race-others explore sim fuzz-smoke jepsen-long jepsen-cells

.PHONY: soak
soak: ## what takes too long for every change: mutants, long tests, new seeds; prints how long each part took
	@for p in $(SOAK); do \
	  from=$$(date +%s); $(MAKE) $$p && end=passed || { end=FAILED; bad=1; }; \
	  table="$$table$$(printf '%-12s %s after %s min' $$p $$end $$((($$(date +%s) - from + 30) / 60)))\n"; \
	done; printf "\n$$table"; exit $$bad

.PHONY: test-long
test-long: ## make test, with the tests that it skips because they take long
	$(GOTEST) -timeout 1h $(LONGEST) ./...
	cd test/jepsen-lite && $(GOTEST) ./...

# Under the race detector, the real nodes of one test of these packages need the whole of a small machine.
CROWDED = ./server ./test/deploy
# Programs that tests build need no cgo, and are in the build cache without it.
RACETEST = $(GOTEST) -timeout 1h -short -race -exec 'env CGO_ENABLED=0'

.PHONY: race-others
race-others: export GORACE = suppressions=$(CURDIR)/test/race.supp
race-others: ## the race detector on the packages that make race leaves out, if they have goroutines
	$(RACETEST) $$($(GO) list ./... | grep -vxF "$$($(GO) list $(CONCURRENT) $(CROWDED) ./internal/raft/lease ./test/mutants)")
	$(RACETEST) -p 1 -parallel 1 $(CROWDED)
	cd test/jepsen-lite && $(RACETEST) ./...

.PHONY: jepsen-long
jepsen-long: ## make jepsen for five minutes, and for one with a network for each node
	$(MAKE) jepsen DURATION=300s JEPSEN=--nodes=4
	$(MAKE) jepsen DURATION=60s JEPSEN=--namespaces

.PHONY: vet
vet: ## go vet in all modules
	@set -e; for m in $(MODULES); do (cd $$m && $(GO) vet ./...); done

.PHONY: lint
lint: ## staticcheck in all modules, in the version that tools/go.mod pins; go vet for macOS
	GOOS=darwin $(GO) vet ./...
	cd tools && $(GO) build -o ../bin/staticcheck honnef.co/go/tools/cmd/staticcheck
	@set -e; for m in $(MODULES); do (cd $$m && "$(CURDIR)/bin/staticcheck" ./...); done

.PHONY: lint-workflow
lint-workflow: ## actionlint on the GitHub Actions workflow; not part of make check
	$(GO) run github.com/rhysd/actionlint/cmd/actionlint@v1.7.12

.PHONY: fmt-check
fmt-check: ## fail if a file is not formatted
	@out=$$(gofmt -l .); if [ -n "$$out" ]; then echo "run gofmt -w on:"; echo "$$out"; exit 1; fi

.PHONY: generate
generate: ## write the protobuf code again
	cd tools && $(GO) run ./protogen ../internal $(PROTOS)

.PHONY: generate-check
generate-check: generate ## fail if the committed protobuf code is not what generate writes
	git diff --exit-code -- internal/wire

.PHONY: explore
explore: ## every order of events in small clusters, to the end of each scope: the cores that ship, and what workers do
	@BATON_EXPLORE=1 $(GO) test -count=1 -v -timeout 1h ./test/explore/... -run 'TestExplore$$|TestHandoff|TestRules|TestStories|TestScenarios|TestLedger$$' 2>&1 | \
	  awk '/^FAIL/ { bad = 1 } !/^=== / && !/--- PASS/ { print; fflush() } END { exit bad }'

# As large as the memory and the patience that there are.
LIMIT ?= 30000000
MEM   ?= 8GiB

.PHONY: explore-deep
explore-deep: ## the same with more of everything, for LIMIT=30000000 states a scope in about MEM=8GiB
	GOMEMLIMIT=$(MEM) BATON_EXPLORE=deep BATON_EXPLORE_LIMIT=$(LIMIT) $(GO) test -count=1 -v -timeout 0 -run 'TestExplore$$' ./test/explore

.PHONY: matrix
matrix: ## the failure matrix of a move: who fails, how, at which step; prints its table
	@$(GO) test -count=1 -v -run TestMatrix ./test/matrix 2>&1 | \
	  awk '/^FAIL/ { bad = 1 } !/^=== / && !/--- PASS/ { print; fflush() } END { exit bad }'

# New seeds each time, unless they are given; each runs for HOURS. Both grades run
# unless one is named: light for 20 hours in all, whole for 1.
ifndef SEEDS
SEEDS := $(shell for i in 1 2 3 4; do od -An -N3 -tu4 /dev/urandom | tr -d ' '; done | paste -sd,)
endif
HOURS_light ?= 5
HOURS_whole ?= 0.25
GRADE       ?= light whole
CELLS       ?= 1,3,10,30

.PHONY: sim-cells
sim-cells: ## one cell grows to three and shrinks back in virtual time, with a fault after each step, and a cell is restored; SEEDS=…
	BATON_SIM_SEEDS=$(SEEDS) $(GO) test -count=1 -v -timeout 1h -run 'TestCellsGrowAndShrink$$|TestCellIsRestored' ./test/sim

.PHONY: sim-scale
sim-scale: ## idle cost and roster traffic of simulated clusters of CELLS=1,3,10,30 cells; minutes
	BATON_SIM_CELLS=$(CELLS) $(GO) test -count=1 -v -timeout 1h -run TestCellsAtScale ./test/sim

.PHONY: sim
sim: ## clusters in virtual time under faults drawn from SEEDS="1,5-9", HOURS=… each, GRADE=light|whole
	@set -e; for g in $(GRADE); do case $$g in light) h=$(or $(HOURS),$(HOURS_light));; *) h=$(or $(HOURS),$(HOURS_whole));; esac; \
	  echo "make sim GRADE=$$g SEEDS=$(SEEDS) HOURS=$$h"; \
	  BATON_SIM_GRADE=$$g BATON_SIM_SEEDS=$(SEEDS) BATON_SIM_HOURS=$$h $(GO) test -count=1 -v -timeout 3h -run TestSim ./test/sim 2>&1 | \
	    awk '/^FAIL/ || /^ *--- FAIL/ { bad = 1 } !/^ *=== / && !/--- PASS/ { print; fflush() } END { exit bad }'; \
	done

.PHONY: sdk
sdk: ## build the TypeScript SDK, if Node.js 20 or later is installed
	@if node -e 'process.exit(process.versions.node.split(".")[0] < 20 ? 1 : 0)' 2>/dev/null; \
	then cd sdk/typescript && npm install --prefer-offline --no-fund --no-audit --loglevel=error && npm run --silent build; fi

.PHONY: jsclient
jsclient: sdk ## write the client that nodes serve as /baton.js again, after a change of sdk/typescript; needs Node.js
	cd sdk/typescript && npm run --silent minify -- --outfile=../../internal/gateway/web/jsclient/baton.mjs

.PHONY: jepsen
jepsen: sdk ## processes, faults, recorded histories, checkers, for DURATION=60s; flags in JEPSEN="--seed 7 --report r.html --namespaces"
	cd test/jepsen-lite && $(GO) run . -duration $(DURATION) $(JEPSEN)

.PHONY: jepsen-cells
jepsen-cells: sdk ## the same load while a cluster grows to three cells and shrinks back, with faults aimed at the handoffs
	cd test/jepsen-lite && $(GO) run . -cells 3 $(JEPSEN)

.PHONY: test-web
test-web: build ## Chromium, Firefox and Node.js against three nodes, through moves, drains and kills; the dashboard; installs what it needs
	test/web/setup.sh
	node test/web/run.mjs
	node test/web/dashboard.mjs

.PHONY: test-game
test-game: build sdk ## four players of examples/game in Chromium, through a deploy, a drain and kills; installs what it needs
	test/web/setup.sh chromium
	cd examples/game && npm install --no-fund --no-audit --loglevel=error
	node test/web/game.mjs

.PHONY: test-chat
test-chat: build chat-page ## 200 turns of examples/chat in two tabs of Chromium, through reloads, a deploy and kills; installs what it needs
	test/web/setup.sh chromium
	cd examples/chat && node --import tsx ../../test/web/chat.mjs

.PHONY: test-yjs
test-yjs: build sdk ## CodeMirror and Tiptap in Chromium edit Yjs documents through a deploy and kills; their limits, log bytes and a restore; installs what it needs
	test/web/setup.sh chromium
	cd test/web/yjs && rm -rf node_modules/baton-sdk && npm install --install-links --no-fund --no-audit --loglevel=error # a copy, so there is one Yjs
	node test/web/yjs/editors.mjs
	node test/web/yjs/limits.mjs

.PHONY: test-proxies
test-proxies: build ## pages get 10,000 pushes behind nginx, HAProxy, Caddy and Traefik, while nodes and proxies restart and die; installs what it needs
	test/web/setup.sh chromium
	test/web/setup-proxies.sh
	node test/web/proxies.mjs

.PHONY: check-web
check-web: build ## half a minute of test-web, with the browsers that are installed
	@if node -e 'process.exit(process.versions.node.split(".")[0] < 20 ? 1 : 0)' 2>/dev/null; \
	then node test/web/run.mjs short; \
	else echo 'SKIPPED: the tests of the JavaScript client, which need Node.js 20 or later'; fi

.PHONY: test-sdk
test-sdk: build ## the TypeScript SDK and its examples, also from its package against three nodes; installs what it needs
	@if node -e 'process.exit(process.versions.node.split(".")[0] < 20 ? 1 : 0)' 2>/dev/null; \
	then sdk/typescript/test/run.sh; \
	else echo 'SKIPPED: the tests of the TypeScript SDK, which need Node.js 20 or later'; fi

.PHONY: test-python
test-python: build ## the Python package, installed with pip: client, handlers, LangGraph and examples/fastapi against three nodes; installs what it needs
	sdk/python/tests/setup.sh
	bin/python-env/bin/mypy --strict --cache-dir bin/mypy-cache sdk/python/src/baton sdk/python/tests/typing_checks.py examples/fastapi/main.py
	bin/python-env/bin/pytest -q sdk/python

.PHONY: test-tutorials
test-tutorials: build sdk ## each tutorial from baton new to a room that survives a kill, and the code of the guides; needs Node.js and curl, and installs Python
	sdk/python/tests/setup.sh
	BATON_TUTORIALS=1 $(GOTEST) -count=1 -v ./test/tutorials

.PHONY: test-redis
test-redis: build ## Express, Django, PHP, scs, ioredis and go-redis against three nodes that are killed and restarted, and the same random commands to a Redis; installs what it needs
	test/redis/setup.sh
	cd test/redis && PATH=$$PWD/.redis/bin:$$PATH $(GO) test -count=1 -v -timeout 15m .

.PHONY: test-paths
test-paths: sdk ## each promise with each client and kind of handler, through the owner, another node and another cell; needs Node.js, and installs Python
	sdk/python/tests/setup.sh
	BATON_PATHS=1 $(GO) test -count=1 -timeout 20m ./test/paths

.PHONY: test-damage
test-damage: ## each kind of file of a voter is damaged in each way while all nodes crash: in the simulation, then on real processes
	BATON_DAMAGE=1 $(GOTEST) -count=1 -run 'TestDamagedVoter$$' ./test/sim
	$(GOTEST) -count=1 -v ./test/damage

.PHONY: test-disk
test-disk: ## clients fill, overwrite and empty three nodes on small volumes of their own; needs Linux with mount namespaces, and 4 GiB of memory
	BATON_DISK=1 $(GO) test -count=1 -v -timeout 30m -exec 'unshare --map-root-user --mount' ./test/disk

.PHONY: test-erasure
test-erasure: ## each route stores and deletes a marker, which then leaves all files of real nodes: after baton erase, and after the deadline
	BATON_ERASURE=1 $(GOTEST) -count=1 -v ./test/erasure

.PHONY: test-zones
test-zones: ## five nodes, and two cells, lose each of three zones under load, before and after all machines are replaced; simulated, SEEDS=…
	BATON_SIM_SEEDS=$(SEEDS) $(GOTEST) -count=1 -v -run TestZonesOf ./test/sim

.PHONY: test-capacity
test-capacity: ## three nodes of 512 MiB hold 2 million sessions and ten of 100 MB, through kills, a new node and a restore; Linux, up to 45 minutes and 50 GB
	$(GO) run ./test/capacity $(CAPACITY)

.PHONY: test-endurance
test-endurance: sdk ## 90 minutes of mixed load with a fault every minute: nothing is lost, and no node grows; needs Linux and Node.js
	$(GO) run ./test/endurance

# In a mount namespace of its own, the test can give its nodes small volumes.
UPGRADE_MOUNTS = $(shell unshare -rm true 2>/dev/null && echo "-exec 'unshare -rm env BATON_MOUNTS=1'")

.PHONY: test-upgrade
test-upgrade: ## a live cluster from the commit in RELEASE to this build, back, forward, finalized, and to two cells; also with a low disk and an exhausted budget
	BATON_UPGRADE=1 $(GO) test -count=1 -v -timeout 20m $(UPGRADE_MOUNTS) ./test/upgrade

.PHONY: test-traces
test-traces: ## a real OpenTelemetry Collector, which this builds, receives a whole trace from three nodes
	cd test/traces/collector && $(GO) build -o ../../../bin/otelcol .
	BATON_COLLECTOR="$(CURDIR)/bin/otelcol" $(GO) test -count=1 -v -timeout 5m ./test/traces

.PHONY: test-prometheus
test-prometheus: ## a Prometheus scrapes three nodes, and evaluates the alerts and the Grafana dashboard; installs what it needs
	test/deploy/setup.sh
	PATH=$$PWD/test/deploy/.prometheus/bin:$$PATH BATON_PROMETHEUS=1 $(GOTEST) -count=1 -v -run 'TestDeploy$$|TestAlerts$$' ./test/deploy

# These tests run in namespaces of their own, so no process, mount or address outlives them.
ISOLATED = PATH="$(TOOLS)/kubernetes/bin:$$PATH" BATON_DIST=$(CURDIR)/dist $(GO) test -count=1 -v -timeout 20m \
  -exec 'unshare --net --uts --mount --pid --fork --kill-child --mount-proc' ./test/install

.PHONY: test-install
test-install: release-native ## a first cluster from the release's archive, on three machines that are network namespaces; needs root and iproute2
	$(ISOLATED) -run 'TestFirstCluster|TestDebianPackage'

.PHONY: test-helm
test-helm: release-native ## the chart in a real Kubernetes under load: install, scale, upgrade, roll back, add and remove a cell; needs root on Debian, installs what it needs
	TOOLS=$(TOOLS) test/install/setup.sh
	CGO_ENABLED=0 $(GO) build -trimpath -ldflags '-s -w -X main.version=next' -o dist/next ./cmd/baton
	$(TOOLS)/kubernetes/bin/docker-compose -f deploy/compose.yaml config -q
	$(ISOLATED) -run 'TestHelm$$'
	$(ISOLATED) -run TestHelmCells

.PHONY: test-backup
test-backup: build ## scheduled backups to SeaweedFS, restores of the cluster and of one session from there, and Prometheus's alert when the store is down; installs what it needs
	test/backup/setup.sh
	PATH=$(CURDIR)/test/backup/.tools/bin:$$PATH BATON_BACKUP=1 $(GO) test -count=1 -v -timeout 10m ./test/backup

.PHONY: mutants mutants-listed mutants-checkers
mutants: mutants-listed mutants-checkers ## the tests on the product with one rule taken out at a time: some layer must notice

mutants-listed: sdk ## the mutants of test/mutants; PIECE=2/3 runs the second of three pieces
	sdk/python/tests/setup.sh
	BATON_MUTANTS=1 BATON_MUTANTS_PIECE=$(PIECE) $(GOTEST) -count=1 -parallel 4 -timeout 8h -run 'TestCaught(OnEveryPath)?$$' -v ./test/mutants

mutants-checkers: sdk ## the mutants that the checkers of the explorer, the demo and jepsen-lite must notice
	BATON_MUTANTS=1 $(GOTEST) -count=1 -timeout 1h -run TestLedgerMutants -v ./test/explore
	BATON_MUTANTS=1 $(GOTEST) -count=1 -timeout 1h -run TestDemoFindsMutants -v ./internal/lab/demo
	cd test/jepsen-lite && BATON_MUTANTS=1 $(GOTEST) -count=1 -timeout 1h -run 'Test(Cell)?Mutants' -v .

.PHONY: fuzz-smoke
fuzz-smoke: ## run every fuzz target for FUZZTIME=10s
	@set -e; for f in $$(grep -rl --include='*_test.go' '^func Fuzz' . | sort); do \
	  d=$$(dirname $$f); \
	  for t in $$(sed -n 's/^func \(Fuzz[A-Za-z0-9_]*\)(.*/\1/p' $$f); do \
	    echo "== $$d $$t"; (cd $$d && $(GOTEST) -run '^$$' -fuzz "^$$t\$$" -fuzztime $(FUZZTIME) .); \
	  done; \
	done

include test/bench/suite.mk
