# The benchmarks. The Makefile includes this file, so paths begin at the root of the repository.

.PHONY: bench
bench: build ## a simple bench on three nodes of its own
	bin/baton bench --self $(BENCH)

.PHONY: bench-smoke
bench-smoke: ## every stage of a write runs a few times and counts right; no figure is judged
	$(GO) test -run '^$$' -bench Stage -benchtime 20x ./rpcnet ./internal/worker ./cluster/... ./fsm
	BATON_SCALE=2000 $(GO) test -run '^$$' -bench Scale -benchtime 256x ./fsm

.PHONY: bench-scale
bench-scale: ## SESSIONS=1000000 and a tenth of them in one state: heap a session, cost of a write, stalls, restore
	BATON_SCALE=$(SESSIONS) $(GO) test -run '^$$' -bench Scale -benchtime 300000x -timeout 1h ./fsm

.PHONY: bench-web
bench-web: build ## Baton beside Socket.IO and centrifuge: a client while servers restart, 10,000 WebSockets, and 10,000 listeners; installs what it needs
	cd test/bench/web && $(GO) build -o ../../../bin/bench-web .
	cd test/bench/web && npm install --no-fund --no-audit --loglevel=error && node restart.mjs && node clients.mjs && node listeners.mjs

.PHONY: bench-rooms
bench-rooms: build sdk ## processor time of signals beside Socket.IO's, and of a game with ticks beside one with alarms; installs what it needs
	cd test/bench/web && npm install --no-fund --no-audit --loglevel=error && node rooms.mjs

.PHONY: bench-python
bench-python: build sdk ## processor time of a durable call of a Python handler beside that of a TypeScript one; installs what it needs
	sdk/python/tests/setup.sh
	node test/bench/languages/calls.mjs

.PHONY: bench-restate
bench-restate: build ## HTTP calls of a TypeScript handler beside Restate's, with flags in PEER="-systems baton -parts speed -duration 5s"; installs what it needs
	test/bench/restate/setup.sh
	cd test/bench/restate && PATH="$(CURDIR)/bin/node-env/bin:$$PATH" $(GO) run . $(PEER)

# Older commits have the program in cmd/node. Many short turns cancel out a noisy machine.
COMMIT ?= HEAD

.PHONY: bench-against
bench-against: build ## processor time of a write beside that of the build of COMMIT=HEAD, for one client and for 64
	rm -rf bin/against && mkdir bin/against && git archive $(COMMIT) | tar -x -C bin/against
	cd bin/against && $(GO) build -o ../baton-against $$(test -d cmd/baton && echo ./cmd/baton || echo ./cmd/node)
	rm -rf bin/against
	cd test/bench/etcd && $(GO) run . -baton ../../../bin/baton -against ../../../bin/baton-against -ops put1,put -turns 25 -duration 600ms -warm-up 100ms -limit 3m -q $(PEER)

# Not among MODULES, because its peer is large to compile.
.PHONY: bench-etcd
bench-etcd: build ## figures beside etcd's (-ops echo: grpc-go's) in one run, with flags in PEER="-clients 512 -conns 16"
	cd test/bench/etcd && $(GO) run . -baton ../../../bin/baton $(PEER)
