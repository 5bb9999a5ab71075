# Go and make are all that is needed.

GO       ?= go
MODULES  := . $(patsubst %/go.mod,%,$(wildcard tools/go.mod test/*/go.mod test/*/*/go.mod))
PROTOS   := wire/code.proto wire/log.proto wire/client.proto wire/peer.proto wire/cell.proto wire/gateway.proto wire/keys.proto
VERSION  ?=
APART    ?= cross check-seeds

# With cgo, pebble would compile C. Only the race detector needs it.
export CGO_ENABLED = 0
race race-others: export CGO_ENABLED = 1

# With fewer garbage collections, the compiler needs a third less time.
FEWER_GCS = -toolexec 'env GOGC=400'

.DEFAULT_GOAL := help

# Tests are in four tiers: make test, check, soak and extended. A folder of tests defines its targets in a file suite.mk.
# Each target is in CHECK, or in a list of test/soak.mk.
CHECK      := test-all race
BENCHMARKS :=

EVERYDAY = build demo jepsen example-workers example-chat example-game test check search soak extended fmt lint generate jsclient bench release help-more

.PHONY: help
help:
	@awk -f test/help.awk -v only='$(EVERYDAY)' $(MAKEFILE_LIST)

.PHONY: help-more
help-more: ## list the other targets: the parts of each tier, and benchmarks
	@awk -f test/help.awk -v except='$(EVERYDAY)' \
	  -v check='$(CHECK)' -v soak='$(SOAK)' -v extended='$(EXTENDED)' -v benchmarks='$(BENCHMARKS)' $(MAKEFILE_LIST)

.PHONY: build
build: ## build bin/baton; seconds, or four minutes with empty caches
	$(GO) build $(FEWER_GCS) -ldflags '-X main.version=$(VERSION)' -o bin/baton ./cmd/baton

# A release has the version of the Helm chart, unless VERSION is given.
RELEASE = $(or $(VERSION),$(shell sed -n 's/^appVersion: //p' deploy/helm/baton/Chart.yaml))
# Where targets install the programs that they need.
TOOLS ?= $(CURDIR)/bin/tools

.PHONY: release
release: ## archives, packages, the clients and the Helm chart in dist/, with checksums
	TOOLS=$(TOOLS) deploy/package/release.sh $(RELEASE)

.PHONY: release-native
release-native: ## only the archive, deb and rpm for this machine
	TOOLS=$(TOOLS) deploy/package/release.sh $(RELEASE) $$($(GO) env GOOS)_$$($(GO) env GOARCH)

.PHONY: demo
demo: build ## three real nodes, faults, and a verdict; one minute, five with empty caches
	bin/baton demo

.PHONY: example-workers
example-workers: ## a stream through a drain, a partition and a kill, on six nodes of cmd/node
	$(GO) build $(FEWER_GCS) -o bin/example/ ./cmd/node ./examples/workers
	bin/example/workers bin/example/node

.PHONY: example-game
example-game: build sdk ## a multiplayer game in TypeScript on three nodes; needs Node.js
	cd examples/game && npm install --no-fund --no-audit --loglevel=error && ../../bin/baton dev -- node main.ts

.PHONY: example-chat chat-page
example-chat: build chat-page ## a chat with the AI SDK's useChat on three nodes; needs Node.js
	cd examples/chat && ../../bin/baton dev -- node main.ts

chat-page: sdk
	examples/chat/install.sh

# The limit is for tests that hang. Vet has a target of its own.
GOTEST = $(GO) test $(FEWER_GCS) -vet=off -timeout 20m

# Packages are tested in the order in which they are named: those that take longest come first.
LONGEST = ./server ./cluster ./cli ./store
# Tests with real nodes wait for much of their time, so it takes three packages to keep two processors busy.
PACKAGES_AT_ONCE ?= 3
# This package runs web servers in three languages. Beside other packages, its nodes get too little time to keep a leader.
ALONE = ./test/logins

# Packages whose tests start nodes. Of these, make test runs only QUICK_CLUSTER_TESTS.
NODE_PACKAGES = ./server ./cluster ./cli ./test/application ./backend ./examples/agent ./test/logins ./gateway/httpapi ./test/alerts ./test/backup ./test/bench/scenario ./test/damage ./test/deploy ./test/disk ./test/erasure ./test/install ./test/matrix ./test/lines ./test/paths ./test/recorded ./test/sim ./test/traces ./test/tutorials ./test/upgrade
QUICK_CLUSTER_TESTS = ^Test(ThreeNodesFormOneCluster|ProposeFromEveryNode|LeaderKilledMidLoad|RestartOfAllWithData)$$

MODULE = github.com/baton-cluster/baton
TESTED = $(patsubst $(MODULE)%,.%,$(shell $(GO) list -f '{{if or .TestGoFiles .XTestGoFiles}}{{.ImportPath}}{{end}}' ./...))

# Random tests draw the same in each run here, and something new in make test-long.
test test-all race check-computing: export RAPID_SEED = 1

.PHONY: test
test: ## quick Go tests; 90 s after a small change, 4 minutes, or 7 with empty caches
	@GOGC=400 $(GOTEST) -short ./store $(filter-out $(NODE_PACKAGES),$(TESTED))
	@$(GOTEST) -short -run '$(QUICK_CLUSTER_TESTS)' ./cluster

.PHONY: test-all
test-all: GOTEST += -p $(PACKAGES_AT_ONCE)
test-all: test ## make test, and then the Go packages that start nodes
	$(GOTEST) -short $(filter-out ./test/sim $(ALONE),$(filter $(NODE_PACKAGES),$(LONGEST)) $(NODE_PACKAGES))
	$(GOTEST) -short $(ALONE)
	cd test/jepsen-lite && $(GOTEST) -short ./...

.PHONY: race
race: export GORACE = suppressions=$(CURDIR)/test/race.supp
race: ## the worker under the race detector
	BATON_ONE_PASS=1 $(GOTEST) -short -race ./worker

# These suites often leave a processor idle. They run one at a time.
WAITING = test-python-quick test-sdk check-web test-all race
# These have no deadlines in real time. They run beside WAITING at a low priority.
COMPUTING = vet fmt-check lint $(APART) check-sim

# run_parts runs targets one after another, and prints a table of their results and times.
run_parts = MAKE='$(MAKE)' test/parts.sh $(foreach part,$(1),'$(part) $($(part).needs)')

.PHONY: check
check: generate-check ## before a change lands: also real nodes, simulations, races, SDKs; 16 minutes
	$(MAKE) --no-print-directory -j2 build sdk python-tools-if-possible
	$(MAKE) --no-print-directory -j2 check-waiting check-computing
	@+$(call run_parts,$(filter-out $(WAITING) $(COMPUTING) check-seeds,$(CHECK)))

.PHONY: check-waiting check-computing
check-waiting:
	@+$(call run_parts,$(WAITING))

check-computing:
	@+nice env $(call run_parts,$(COMPUTING))

# Other targets run all tests of these packages.
TESTED_APART = ./cluster/lease ./test/sim ./test/explore% ./test/matrix ./test/deploy ./test/paths ./test/tutorials

.PHONY: test-long
test-long: ## the Go tests with new seeds, and with those that make check skips because they take long
	$(GOTEST) -timeout 1h $(filter-out $(TESTED_APART) $(ALONE),$(LONGEST) $(TESTED))
	$(GOTEST) -timeout 1h $(ALONE)
	cd test/jepsen-lite && $(GOTEST) ./...

# Under the race detector, the real nodes of one test of these packages need the whole of a small machine.
CROWDED = ./server ./test/deploy ./test/logins
# Programs that tests build need no cgo, and are in the build cache without it.
RACETEST = $(GOTEST) -timeout 1h -short -race -exec 'env CGO_ENABLED=0'

.PHONY: race-others
race-others: export GORACE = suppressions=$(CURDIR)/test/race.supp
race-others: ## the race detector on the packages that make race leaves out, if they have goroutines, and on both passes of the worker's tests
	$(RACETEST) $$($(GO) list ./... | grep -vxF "$$($(GO) list $(CROWDED) ./cluster/lease ./test/mutants)")
	$(RACETEST) -p 1 -parallel 1 $(CROWDED)
	cd test/jepsen-lite && $(RACETEST) ./...

.PHONY: vet
vet: ## go vet in all modules
	@set -e; for m in $(MODULES); do (cd $$m && $(GO) vet $(FEWER_GCS) ./...); done

.PHONY: lint
lint: sdk python-types ## staticcheck in all modules, the types of both SDKs, oxlint and ruff
	TOOLS=$(TOOLS) tools/lint.sh
	cd tools && $(GO) build -o ../bin/staticcheck honnef.co/go/tools/cmd/staticcheck
	@set -e; for m in $(MODULES); do (cd $$m && GOGC=400 "$(CURDIR)/bin/staticcheck" ./...); done

.PHONY: cross
cross: ## go vet for macOS, and the Go clients for Windows
	GOOS=windows $(GO) build $(FEWER_GCS) . ./admin ./backend
	GOOS=darwin $(GO) vet ./...

.PHONY: lint-workflow
lint-workflow: ## actionlint on the GitHub Actions workflow; not part of make check
	$(GO) run github.com/rhysd/actionlint/cmd/actionlint@v1.7.12

.PHONY: fmt
fmt: ## format all code, or only LANGUAGES="go javascript python"
	TOOLS=$(TOOLS) tools/format.sh

.PHONY: fmt-check
fmt-check: ## fail if a file is not formatted
	TOOLS=$(TOOLS) tools/format.sh check

.PHONY: generate
generate: generate-code ## write the protobuf code, the error codes and the reference again
	WRITE_GOLDEN=1 $(GO) test -count=1 -run '^TestReferenceHasEach' ./cli ./gateway/redis ./test/application ./test/reference

# Tests fail on a stale reference, so generate-check need not link them.
.PHONY: generate-code
generate-code:
	cd tools && $(GO) run ./codegen .. && $(GO) run ./protogen ../internal $(PROTOS)

.PHONY: generate-check
generate-check: generate-code ## fail if the committed code is not what generate writes
	git diff --exit-code -- $$(git grep -l '^.\{0,5\}Code generated .*\(protoc-gen-go\|codes.yaml\)') docs/protocol.json

.PHONY: sdk
sdk: sdk/typescript/dist/client.js ## build the TypeScript SDK, if Node.js 26 or later is installed

.DELETE_ON_ERROR:
sdk/typescript/dist/client.js: sdk/typescript/package.json sdk/typescript/tsconfig.json $(shell find sdk/typescript/src)
	@if node -e 'process.exit(process.versions.node.split(".")[0] < 26 ? 1 : 0)' 2>/dev/null; \
	then cd sdk/typescript && npm install --prefer-offline --no-fund --no-audit --loglevel=error && npm run --silent build; fi

.PHONY: jsclient
jsclient: sdk ## write /baton.js again, after a change of the client in sdk/typescript
	cd sdk/typescript && npm run --silent minify -- --outfile=../../gateway/web/jsclient/baton.mjs

include test/soak.mk $(wildcard sdk/*/suite.mk test/*/suite.mk)
